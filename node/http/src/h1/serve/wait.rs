//! Waits for a request head, drains unread request bodies, and closes the connection.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio_util::sync::WaitForCancellationFuture;

use super::{Head, Server, Service};
use crate::h1::head::{self, Scan};
use crate::h1::shared::READ_HEAD;
use crate::h1::{Socket, buffer_pool, refused};

/// Maximum bytes of an unread request body that are discarded to keep the connection reusable.
pub(super) const DRAINED: u64 = 64 * 1024;

/// Timeout for discarding them, and the idle timeout of a lingering close.
const DRAIN: Duration = Duration::from_secs(1);

/// Maximum duration of a lingering close. It is long because backends often respond before a large upload ends.
const LINGER: Duration = Duration::from_secs(30);

impl<S, V> Server<'_, S, V>
where
    S: Socket,
    V: Service,
{
    /// Waits for the next request head.
    pub(super) async fn head(&mut self, mut closing: Pin<&mut WaitForCancellationFuture<'_>>) -> io::Result<Head> {
        let mut scan = Scan::default();
        let mut phase = Phase::Idle;
        if self.served {
            self.deadline.push(self.settings.idle_timeout);
        }
        poll_fn(|cx| self.poll_head(&mut scan, &mut phase, closing.as_mut(), cx)).await
    }

    fn poll_head(
        &mut self,
        scan: &mut Scan,
        phase: &mut Phase,
        closing: Pin<&mut WaitForCancellationFuture<'_>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Head>> {
        let mut inner = self.shared.lock();
        loop {
            // Only the first bytes are tried, so that a head that arrives slowly is not parsed again and again.
            if *phase != Phase::Begun
                && scan.is_new()
                && let Some(request) = self.indexing.take_request(&mut inner.input, self.service)
            {
                return Poll::Ready(Ok(Head::Indexed(request)));
            }
            let allows_many = || self.service.allows_many_fields();
            match head::take_request(
                scan,
                &mut inner.input,
                self.settings.max_head,
                self.settings.keep_case,
                &allows_many,
            ) {
                Ok(Some(parts)) => return Poll::Ready(Ok(Head::Request(parts))),
                Ok(None) => {}
                Err(refused) => return Poll::Ready(Ok(Head::Refused(refused))),
            }
            if inner.ended {
                return Poll::Ready(Ok(Head::End));
            }
            match inner.poll_fill(READ_HEAD, cx) {
                Poll::Ready(Ok(_)) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => break,
            }
        }
        let idle = inner.input.is_empty();
        if idle {
            // Release the buffers while the client is idle, so that one buffer serves many connections.
            buffer_pool::give(&mut inner.input);
            inner.out.release();
        }
        drop(inner);
        if !idle && *phase != Phase::Begun {
            // Without a first-byte timeout, the first head's timeout has been running since the connection began.
            if self.served || *phase == Phase::Closing || self.service.first_byte_timeout().is_some() {
                self.deadline.push(self.settings.header_timeout);
            }
            *phase = Phase::Begun;
        }
        if *phase == Phase::Closing && self.served {
            return Poll::Ready(Ok(Head::End));
        }
        if idle && *phase == Phase::Idle && self.closes(closing, cx) {
            *phase = Phase::Closing;
            if self.served {
                // A request may have arrived that the runtime has not noticed yet, and closing would reset it. A task that
                // yields runs again after the runtime has polled its sockets.
                return pin!(tokio::task::yield_now()).poll(cx).map(|()| Ok(Head::End));
            }
            self.deadline.push(self.settings.last_words);
        }
        Pin::new(&mut self.deadline).poll(cx).map(|()| {
            let late = *phase == Phase::Begun;
            Ok(if late { Head::Refused(refused::HEAD_LATE) } else { Head::End })
        })
    }

    /// Returns whether the listener has closed. The first call registers this task to be woken when it does.
    fn closes(&mut self, closing: Pin<&mut WaitForCancellationFuture<'_>>, cx: &mut Context<'_>) -> bool {
        if self.settings.closing.is_closed() {
            return true;
        }
        !std::mem::replace(&mut self.watches, true) && closing.poll(cx).is_ready()
    }

    /// Discards the rest of a request body. Returns whether its end was reached.
    pub(super) async fn drain(&mut self) -> bool {
        self.deadline.push(DRAIN);
        let mut left = DRAINED;
        poll_fn(|cx| {
            let mut inner = self.shared.lock();
            loop {
                match inner.poll_body(cx) {
                    Poll::Ready(None) => return Poll::Ready(true),
                    Poll::Ready(Some(Err(_))) => return Poll::Ready(false),
                    Poll::Ready(Some(Ok(frame))) => {
                        let length = frame.data_ref().map_or(0, |data| data.len() as u64);
                        match left.checked_sub(length) {
                            Some(rest) => left = rest,
                            None => return Poll::Ready(false),
                        }
                    }
                    Poll::Pending => break,
                }
            }
            drop(inner);
            Pin::new(&mut self.deadline).poll(cx).map(|()| false)
        })
        .await
    }

    /// Closes the connection. With `linger`, input is discarded for a while first: closing a socket with unread bytes
    /// resets it, and a reset destroys a response in flight (RFC 9112 9.6).
    pub(super) async fn end(&mut self, linger: bool) -> io::Result<()> {
        self.deadline.push(DRAIN);
        let shut = poll_fn(|cx| {
            let shut = Pin::new(&mut self.shared.lock().stream).poll_shutdown(cx);
            if shut.is_ready() {
                return shut;
            }
            Pin::new(&mut self.deadline).poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
        });
        shut.await?;
        if !linger {
            return Ok(());
        }
        let give_up = Instant::now() + LINGER;
        poll_fn(|cx| {
            let mut inner = self.shared.lock();
            while !inner.ended && Instant::now() < give_up {
                inner.input.clear();
                match inner.poll_fill(READ_HEAD, cx) {
                    Poll::Ready(Ok(_)) => self.deadline.push(DRAIN),
                    Poll::Ready(Err(_)) => return Poll::Ready(()),
                    Poll::Pending => {
                        drop(inner);
                        return Pin::new(&mut self.deadline).poll(cx);
                    }
                }
            }
            Poll::Ready(())
        })
        .await;
        Ok(())
    }
}

/// The progress of the wait for a request head.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No byte of the head has arrived.
    Idle,
    /// The listener has closed. The first request has a grace period to begin, and a later one must have begun.
    Closing,
    /// Part of the head has arrived.
    Begun,
}
