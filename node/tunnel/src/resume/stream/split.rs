//! Splits a resumable stream into halves for the frames of a request. A task keeps the protocol running while neither is polled.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;
use meshgate_core::resume::{Ending, Stop};
use meshgate_http::relay::{Loss, Multiplexed as _};
use parking_lot::Mutex;
use quinn::VarInt;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

use super::{ResumableStream, Role};
use crate::protocol::frame::{ACCESS_REVOKED, CLIENT_GONE, ReceiveHalf, SendHalf, SplitStream};

struct Split<R> {
    inner: Mutex<Inner<R>>,
    tasks: Arc<Tasks>,
    /// Wakes all `tasks`, because whichever polls the stream first handles the events of the others too.
    waker: Waker,
}

struct Inner<R> {
    stream: ResumableStream<R>,
    /// How the sending half has ended.
    ending: Option<Ending>,
    is_reading: bool,
    has_read: bool,
}

/// The tasks that wait for a stream.
#[derive(Default)]
struct Tasks {
    reader: AtomicWaker,
    writer: AtomicWaker,
    acknowledged: AtomicWaker,
    driver: AtomicWaker,
}

impl Wake for Tasks {
    fn wake(self: Arc<Self>) {
        [&self.reader, &self.writer, &self.acknowledged, &self.driver].into_iter().for_each(AtomicWaker::wake);
    }
}

impl<R: Role + Send + 'static> ResumableStream<R> {
    /// `held` is dropped once both halves have ended, and the output has arrived or is lost.
    pub(crate) fn split(self, held: impl Send + 'static) -> (SendHalf, ReceiveHalf) {
        let tasks = Arc::new(Tasks::default());
        let inner = Mutex::new(Inner { stream: self, ending: None, is_reading: true, has_read: false });
        let split = Arc::new(Split { inner, waker: Arc::clone(&tasks).into(), tasks });
        let halves: Arc<dyn SplitStream> = split.clone();
        tokio::spawn(async move {
            poll_fn(|cx| split.poll(&split.tasks.driver, cx, Inner::poll_ended)).await;
            split.waker.wake_by_ref();
            drop(held);
        });
        (SendHalf::Resumable(Arc::clone(&halves)), ReceiveHalf::Resumable(halves))
    }
}

impl<R> Split<R> {
    fn poll<T>(
        &self,
        task: &AtomicWaker,
        cx: &Context<'_>,
        poll: impl FnOnce(&mut Inner<R>, &mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        task.register(cx.waker());
        poll(&mut self.inner.lock(), &mut Context::from_waker(&self.waker))
    }
}

impl<R: Role> Inner<R> {
    fn poll_ended(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // A request that is cancelled during an outage must not be delivered afterwards.
        if !self.is_reading && (!self.has_read || self.ending == Some(Ending::Reset)) {
            self.stream.close(CLIENT_GONE);
            return Poll::Ready(());
        }
        if self.poll_acknowledged(cx).is_pending() || self.is_reading || self.ending.is_none() {
            return Poll::Pending;
        }
        self.stream.finish();
        Poll::Ready(())
    }

    fn poll_acknowledged(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Loss>> {
        self.stream.drive(cx);
        match self.stream.state.stopped() {
            _ if self.stream.state.has_arrived() => Poll::Ready(Ok(())),
            Some(Stop::Left) => Poll::Ready(Err(Loss::Silent)),
            Some(_) => Poll::Ready(Err(Loss::Reset)),
            None => Poll::Pending,
        }
    }

    fn end(&mut self, ending: Ending) {
        self.ending = Some(ending);
        self.stream.state.end(ending);
    }
}

impl<R: Role + Send> SplitStream for Split<R> {
    fn poll_read(&self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll(&self.tasks.reader, cx, |inner, cx| {
            let read = Pin::new(&mut inner.stream).poll_read(cx, into);
            inner.has_read |= read.is_ready();
            read
        })
    }

    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(&self.tasks.writer, cx, |inner, cx| Pin::new(&mut inner.stream).poll_write(cx, bytes))
    }

    fn poll_acknowledged(&self, cx: &mut Context<'_>) -> Poll<Result<(), Loss>> {
        self.poll(&self.tasks.acknowledged, cx, Inner::poll_acknowledged)
    }

    fn finish(&self) {
        let mut inner = self.inner.lock();
        inner.end(Ending::Close);
        // The end then shares a packet with the last bytes.
        inner.stream.drive(&mut Context::from_waker(&self.waker));
        self.tasks.driver.wake();
    }

    fn reset(&self, code: VarInt) {
        let mut inner = self.inner.lock();
        inner.end(Ending::Reset);
        if code == ACCESS_REVOKED {
            inner.stream.revoke();
        }
        drop(inner);
        self.waker.wake_by_ref();
    }

    fn stop(&self, loss: Loss) {
        let mut inner = self.inner.lock();
        inner.is_reading = false;
        inner.stream.stop_reading(loss);
        self.tasks.driver.wake();
    }
}
