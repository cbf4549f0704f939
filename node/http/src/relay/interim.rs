//! Interim responses (RFC 9110 15.2) on their way from a pod to the client, and what else a request tells its client's
//! connection before the response.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use http::{HeaderMap, StatusCode};
use meshgate_core::sanitize;
use parking_lot::{Mutex, MutexGuard};

use super::MAX_INTERIM;

/// The queue of a request's interim responses. The task that fills it also writes them to the client, so no waker is
/// needed. Clones share the queue.
#[derive(Clone, Debug, Default)]
pub struct Interim(Arc<Slot>);

#[derive(Debug, Default)]
struct Slot {
    waiting: AtomicUsize,
    is_held: AtomicBool,
    ends_with_input: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<(StatusCode, HeaderMap)>,
    /// Interim responses of this request so far, including those already written.
    count: usize,
    keeps_end_to_end_headers: bool,
    continue_source: ContinueSource,
}

/// Who sends `100 Continue` to a client that expects it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ContinueSource {
    /// The code that reads the client's body.
    #[default]
    BodyReader,
    Pod,
    /// Nobody, because the pod's has been queued.
    Done,
}

impl Interim {
    /// Queues an interim response. Those beyond [`MAX_INTERIM`] per request are dropped, as is 101. So is 100, except
    /// for the first after [`Interim::relay_continue`].
    pub fn put(&self, status: StatusCode, mut headers: HeaderMap) {
        if !status.is_informational() || status == StatusCode::SWITCHING_PROTOCOLS {
            return;
        }
        // Remove hop-by-hop and framing headers.
        sanitize::interim(&mut headers);
        let mut state = self.lock();
        if status == StatusCode::CONTINUE {
            if state.continue_source != ContinueSource::Pod {
                return;
            }
            state.continue_source = ContinueSource::Done;
        }
        if !state.keeps_end_to_end_headers {
            sanitize::trailers(&mut headers);
        }
        if state.count < MAX_INTERIM {
            state.count += 1;
            state.queue.push_back((status, headers));
            self.0.waiting.store(state.queue.len(), Ordering::Relaxed);
        }
    }

    /// Lets the current request's interim responses keep the headers that belong in a final one, such as `Set-Cookie`.
    pub fn keep_end_to_end_headers(&self) {
        self.lock().keeps_end_to_end_headers = true;
    }

    /// Leaves the current request's `100 Continue` to the pod. Code that removes `Expect` afterwards must queue a
    /// `100 Continue`.
    pub fn relay_continue(&self) {
        self.lock().continue_source = ContinueSource::Pod;
    }

    /// Returns whether the current request's `100 Continue` is left to the pod.
    pub fn relays_continue(&self) -> bool {
        self.lock().continue_source != ContinueSource::BodyReader
    }

    /// Runs a wait during which nothing reads the request's body. The connection meanwhile watches for a client that leaves.
    pub async fn holding<T>(&self, wait: impl Future<Output = T>) -> T {
        self.0.is_held.store(true, Ordering::Relaxed);
        let result = wait.await;
        self.0.is_held.store(false, Ordering::Relaxed);
        result
    }

    /// Whether the request is in [`Interim::holding`].
    pub(crate) fn is_held(&self) -> bool {
        self.0.is_held.load(Ordering::Relaxed)
    }

    /// Takes an HTTP/1 client that closes its sending side for gone at once, because its request is costly to serve.
    pub fn cancel_on_half_close(&self) {
        self.0.ends_with_input.store(true, Ordering::Relaxed);
    }

    /// Whether [`Interim::cancel_on_half_close`] applies to the request.
    pub(crate) fn cancels_on_half_close(&self) -> bool {
        self.0.ends_with_input.load(Ordering::Relaxed)
    }

    /// Resets the queue for a new request.
    pub fn begin(&self) {
        let mut state = self.lock();
        state.count = 0;
        state.keeps_end_to_end_headers = false;
        state.continue_source = ContinueSource::BodyReader;
        state.queue.clear();
        self.0.is_held.store(false, Ordering::Relaxed);
        self.0.ends_with_input.store(false, Ordering::Relaxed);
        self.0.waiting.store(0, Ordering::Relaxed);
    }

    /// Takes the next interim response.
    pub fn take(&self) -> Option<(StatusCode, HeaderMap)> {
        if self.0.waiting.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let mut state = self.lock();
        let next = state.queue.pop_front();
        self.0.waiting.store(state.queue.len(), Ordering::Relaxed);
        next
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}
