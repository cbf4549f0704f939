//! Sizes the flow-control windows of clients' HTTP/2 and HTTP/3 connections.
//!
//! A client can upload one stream window in each round trip, and the connection window is what the peer may have to
//! buffer. So connections start small, and those that upload get a larger window from a budget for the whole process.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::Context;
use std::time::Duration;

use meshgate_runtime::shares::{Owner, Share, Shares};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Sleep, sleep};

use super::streams::Streams;

/// The connection window at the start.
pub(super) const CONNECTION_WINDOW: u32 = 1024 * 1024;

/// The connection window of an uploading client, while the budget lasts.
const LARGE_CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;

/// The sum of all large connection windows.
const BUDGET: u32 = 256 * 1024 * 1024;

/// After it has grown, an HTTP/2 stream's window is this fraction of the connection's.
const STREAMS_IN_WINDOW: u32 = 4;

/// The stream window of HTTP/3. It cannot change after the handshake, so only the connection window grows. It is below
/// [`CONNECTION_WINDOW`], so that one stalled upload does not block other requests.
pub(super) const HTTP3_STREAM_WINDOW: u32 = 896 * 1024;

/// The part of an HTTP/3 connection's window that a stalled upload needs. quinn announces no capacity until an eighth of the
/// window is free.
const HTTP3_STALLED_UPLOAD: u32 = HTTP3_STREAM_WINDOW / 7 * 8;

/// An HTTP/2 client with a shorter round-trip time is fast enough with the initial windows, and keeps them. That leaves
/// the budget to distant clients, rather than to long-lived gRPC connections within the cluster.
pub(super) const DISTANT: Duration = Duration::from_millis(2);

/// The unread data of all uploads that may wait outside their connections' windows.
const STALLED_BUDGET: u32 = 128 * 1024 * 1024;

/// The bytes of [`STALLED_BUDGET`] that a connection takes at a time.
const STALLED_UNIT: u32 = 128 * 1024;

/// The time after which a connection asks again for a part of [`STALLED_BUDGET`] that it was refused, and
/// after which HTTP/3 looks for stalled uploads again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

static STALLED_UPLOADS: LazyLock<Arc<Shares>> = LazyLock::new(|| Shares::new((STALLED_BUDGET / STALLED_UNIT) as usize));

static LARGE_WINDOWS: Semaphore = Semaphore::const_new((BUDGET / LARGE_CONNECTION_WINDOW) as usize);

/// The windows of a connection that uploads. Keep it until the connection ends, because a window that was announced
/// cannot be taken back.
pub(super) struct UploadWindows(Option<SemaphorePermit<'static>>);

impl UploadWindows {
    /// Takes a large window from the budget, if one is left.
    pub(super) fn take() -> Self {
        UploadWindows::from(&LARGE_WINDOWS)
    }

    fn from(budget: &'static Semaphore) -> Self {
        UploadWindows(budget.try_acquire().ok())
    }

    pub(super) fn connection(&self) -> u32 {
        if self.0.is_some() { LARGE_CONNECTION_WINDOW } else { CONNECTION_WINDOW }
    }

    /// The window of an HTTP/2 stream.
    pub(super) fn stream(&self) -> u32 {
        self.connection() / STREAMS_IN_WINDOW
    }
}

/// The window of an HTTP/2 connection. It is extended by the data that waits for slow pods, so that stalled uploads do
/// not block the other streams. The extension only covers data that has arrived, so it can be taken back.
pub(super) struct ConnectionWindow {
    client: IpAddr,
    base: u32,
    /// Each is one [`STALLED_UNIT`].
    shares: Vec<Share>,
    /// Wakes the connection after a refusal. Its client may be unable to send anything that would.
    retry: Option<Pin<Box<Sleep>>>,
}

impl ConnectionWindow {
    pub(super) fn new(client: IpAddr) -> Self {
        ConnectionWindow { client, base: CONNECTION_WINDOW, shares: Vec::new(), retry: None }
    }

    /// Changes to the window of an uploading client, and returns the new size.
    pub(super) fn grow(&mut self, windows: &UploadWindows) -> u32 {
        self.base = windows.connection();
        self.size()
    }

    /// Fits the extension to the `unread` bytes, as far as the client's share allows. Returns the size if it has changed.
    pub(super) fn cover(&mut self, unread: usize, cx: &mut Context<'_>) -> Option<u32> {
        let before = self.shares.len();
        let wanted = unread / STALLED_UNIT as usize;
        if wanted == before {
            return None;
        }
        self.shares.truncate(wanted);
        self.extend_to(wanted);
        while self.shares.len() < wanted
            && self.retry.get_or_insert_with(|| Box::pin(sleep(RETRY_INTERVAL))).as_mut().poll(cx).is_ready()
        {
            self.retry = None;
        }
        (self.shares.len() != before).then(|| self.size())
    }

    fn extend_to(&mut self, units: usize) {
        let client = self.client;
        let missing = self.shares.len()..units;
        self.shares.extend(missing.map_while(|_| STALLED_UPLOADS.take(1, 0, || vec![Owner::new(client, 1)])));
    }

    fn size(&self) -> u32 {
        self.base + self.shares.len() as u32 * STALLED_UNIT
    }
}

/// The window of an HTTP/3 connection. quinn does not reveal how much data is unread, so the window covers all that the
/// stalled uploads can hold. That capacity is announced, so it stays until the connection ends.
pub(super) struct Http3Window {
    window: ConnectionWindow,
    uploads: Option<UploadWindows>,
}

impl Http3Window {
    pub(super) fn new(client: IpAddr) -> Self {
        Http3Window { window: ConnectionWindow::new(client), uploads: None }
    }

    /// Waits until the window grows, and returns its size. It is cancel-safe.
    pub(super) async fn grown(&mut self, streams: &Streams) -> u32 {
        if self.uploads.is_none() {
            streams.uploading.notified().await;
            return self.window.grow(self.uploads.insert(UploadWindows::take()));
        }
        let before = self.window.size();
        while self.window.size() == before {
            sleep(RETRY_INTERVAL).await;
            // The connection's own reference leaves room for one more upload.
            let needed = Arc::strong_count(&streams.waiting_uploads) * HTTP3_STALLED_UPLOAD as usize;
            self.window.extend_to(needed.saturating_sub(self.window.base as usize) / STALLED_UNIT as usize);
        }
        self.window.size()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::{Poll, Waker};

    use super::*;

    #[tokio::test]
    async fn stalled_uploads_of_one_client_leave_room_for_another() {
        let cx = &mut Context::from_waker(Waker::noop());
        let [mut first, mut same_client, mut other] =
            [1_u8, 1, 2].map(|host| ConnectionWindow::new([10, 0, 0, host].into()));
        assert!(first.cover(usize::MAX, cx).is_some_and(|size| size < STALLED_BUDGET));
        assert_eq!(other.cover(1 << 20, cx), Some(2 << 20));
        let refused =
            tokio::spawn(poll_fn(move |cx| same_client.cover(1 << 20, cx).map_or(Poll::Pending, Poll::Ready)));
        sleep(2 * RETRY_INTERVAL).await;
        assert!(!refused.is_finished());
        assert_eq!(first.cover(0, cx), Some(CONNECTION_WINDOW));
        let size = tokio::time::timeout(Duration::from_secs(30), refused).await.expect("the connection is not woken");
        assert_eq!(size.ok(), Some(2 << 20));
    }

    #[test]
    fn beyond_the_budget_only_the_stream_window_grows() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let (first, second) = (UploadWindows::from(&ONE), UploadWindows::from(&ONE));
        assert_eq!((first.stream(), first.connection()), (2 << 20, 8 << 20));
        assert_eq!((second.stream(), second.connection()), (256 << 10, CONNECTION_WINDOW));
        drop(first);
        assert_eq!(UploadWindows::from(&ONE).connection(), LARGE_CONNECTION_WINDOW);
    }
}
