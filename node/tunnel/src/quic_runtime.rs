//! quinn's interface to tokio, with a cheaper timer.
//!
//! Each request moves its connection's deadline forward to the keep-alive and back to the loss timeout. tokio makes a
//! system call whenever its earliest deadline moves back. So the timer stays at the earlier deadline, and is only moved
//! when that has passed.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::time::Sleep;

use super::udp::BatchingSocket;

#[derive(Debug)]
pub(super) struct QuicRuntime;

impl Runtime for QuicRuntime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        if crate::udp::off(4) {
            return TokioRuntime.new_timer(deadline);
        }
        Box::pin(LazyTimer { sleep: Box::pin(tokio::time::sleep_until(deadline.into())), deadline: deadline.into() })
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        TokioRuntime.spawn(future);
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(BatchingSocket::new(socket)?)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

#[derive(Debug)]
struct LazyTimer {
    /// Ends at the deadline or before.
    sleep: Pin<Box<Sleep>>,
    deadline: tokio::time::Instant,
}

impl AsyncTimer for LazyTimer {
    fn reset(self: Pin<&mut Self>, deadline: Instant) {
        let timer = self.get_mut();
        timer.deadline = deadline.into();
        if timer.deadline < timer.sleep.deadline() {
            Sleep::reset(timer.sleep.as_mut(), timer.deadline);
        }
    }

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let timer = self.get_mut();
        loop {
            ready!(Future::poll(timer.sleep.as_mut(), cx));
            if timer.sleep.deadline() >= timer.deadline {
                return Poll::Ready(());
            }
            Sleep::reset(timer.sleep.as_mut(), timer.deadline);
        }
    }
}
