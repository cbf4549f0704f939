//! Requests to a pod, over a connection that many share.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use h2::client::{ResponseFuture, SendRequest};
use http::header::CONTENT_LENGTH;
use http::{Method, Request, Response};
use http_body::Body;
use http_body_util::BodyExt;
use meshgate_runtime::timer::within;
use tokio::sync::{Mutex, oneshot};

use super::{BodyError, Outgoing, Received, strip_connection_fields};
use crate::relay::{Interim, MAX_INTERIM_READ};

/// Behind its whole answer a request's body may stand still for so long; it ends between one and two times later.
const LINGER: Duration = Duration::from_secs(3);

/// What opens streams on a connection. Clones are the same.
#[derive(Clone, Debug)]
pub struct Client(Arc<Handles>);

#[derive(Debug)]
struct Handles {
    /// Once the pod has all streams that it allows, requests wait for this lock and not in the codec, which would
    /// keep those whose clients have left, and send them later.
    opener: Mutex<SendRequest<Bytes>>,
    /// Only asked.
    state: SendRequest<Bytes>,
    streams: AtomicUsize,
}

/// Counts in a connection's [`Client::streams`] while it lives.
#[derive(Debug)]
pub struct Stream(Client);

impl Stream {
    /// Whose it is.
    pub fn client(&self) -> &Client {
        &self.0
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.0.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A request that got no answer.
#[derive(Debug)]
pub struct Failure {
    /// It was not sent, or the pod says that it did not look at it (RFC 9113 6.8 and 8.7): a retry is safe.
    pub unsent: bool,
    /// What happened.
    pub error: BodyError,
}

impl From<h2::Error> for Failure {
    fn from(error: h2::Error) -> Self {
        let left = error.is_go_away() && error.reason() == Some(Reason::NO_ERROR);
        let unsent = error.is_remote() && (left || error.reason() == Some(Reason::REFUSED_STREAM));
        Failure { unsent, error: error.into() }
    }
}

impl Client {
    /// Of a connection that somebody else keeps going.
    pub fn new(sender: SendRequest<Bytes>) -> Self {
        Client(Arc::new(Handles { opener: Mutex::new(sender.clone()), state: sender, streams: AtomicUsize::new(0) }))
    }

    /// Takes a place for a request, to be held until the end of its answer.
    pub fn stream(&self) -> Stream {
        self.0.streams.fetch_add(1, Ordering::Relaxed);
        Stream(self.clone())
    }

    /// How many places are taken, also by requests that go on behind their answers.
    pub fn streams(&self) -> usize {
        self.0.streams.load(Ordering::Relaxed)
    }

    /// The connection has ended, or takes no new streams.
    pub fn is_closed(&self) -> bool {
        matches!(self.0.state.clone().poll_ready(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
    }

    /// How many streams the pod allows at a time, as it said last.
    pub fn max_streams(&self) -> usize {
        self.0.state.current_max_send_streams()
    }

    /// Sends a request; its body goes on behind an early answer. Dropped before the answer, the stream is reset.
    ///
    /// # Errors
    /// There was no answer.
    pub async fn send<B>(
        &self,
        mut head: Request<()>,
        body: B,
        interim: Option<&Interim>,
    ) -> Result<Response<Received>, Failure>
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + Unpin + 'static,
    {
        // RFC 9110 8.6: no length of zero where no content is expected.
        let is_expected = matches!(*head.method(), Method::POST | Method::PUT | Method::PATCH);
        if let Some(length) = body.size_hint().exact().filter(|length| *length > 0 || is_expected) {
            head.headers_mut().entry(CONTENT_LENGTH).or_insert_with(|| length.into());
        }
        let (response, outgoing) = self.open(head, body.is_end_stream()).await?;
        if outgoing.ended {
            return answer(response, interim).await;
        }
        let (whole, answered) = oneshot::channel();
        tokio::spawn(self.clone().upload(outgoing, body, answered));
        let mut response = answer(response, interim).await?;
        response.body_mut().whole = Some(whole);
        Ok(response)
    }

    /// Sends a request's body, until nobody wants the answer, or that is whole and the body stands still. An early end
    /// resets the stream, which whoever reads the answer sees.
    async fn upload<B>(self, mut outgoing: Outgoing, body: B, answered: oneshot::Receiver<()>)
    where
        B: Body<Data = Bytes, Error = BodyError> + Unpin,
    {
        let moved = AtomicBool::new(false);
        let body = body.inspect_frame(|_| moved.store(true, Ordering::Relaxed));
        let mut sending = pin!(outgoing.send(body, None));
        let is_whole = tokio::select! {
            biased;
            whole = answered => whole.is_ok(),
            _ = &mut sending => return,
        };
        if is_whole {
            // A pod need not reset it (RFC 9113 8.1), and counts it against those that it allows.
            let _stream = self.stream();
            while within(LINGER, &mut sending).await.is_none() && moved.swap(false, Ordering::Relaxed) {}
        }
    }

    /// Sends a CONNECT; returns the answer, and the half of the stream that stays open.
    ///
    /// # Errors
    /// There was no answer.
    pub async fn connect(&self, head: Request<()>) -> Result<(Response<Received>, Outgoing), Failure> {
        let (response, outgoing) = self.open(head, false).await?;
        Ok((answer(response, None).await?, outgoing))
    }

    /// Waits while the pod has all streams that it allows.
    async fn open(&self, mut head: Request<()>, ends: bool) -> Result<(ResponseFuture, Outgoing), Failure> {
        strip_connection_fields(head.headers_mut());
        let unsent = |error: h2::Error| Failure { unsent: true, error: error.into() };
        let mut opener = self.0.opener.lock().await;
        poll_fn(|cx| opener.poll_ready(cx)).await.map_err(unsent)?;
        let (response, stream) = opener.send_request(head, ends).map_err(unsent)?;
        let mut outgoing = Outgoing::new(stream);
        // An error here is about further streams: what becomes of this one, its answer says.
        if poll_fn(|cx| opener.poll_ready(cx)).await.is_err() {
            // The handle would hold on to the stream, which then nobody could cancel.
            *opener = self.0.state.clone();
        }
        outgoing.ended = ends;
        Ok((response, outgoing))
    }
}

/// The final answer; those before it go to `interim`.
async fn answer(mut response: ResponseFuture, interim: Option<&Interim>) -> Result<Response<Received>, Failure> {
    for _ in 0..=MAX_INTERIM_READ {
        let Some(early) = poll_fn(|cx| response.poll_informational(cx)).await else {
            let (head, stream) = response.await?.into_parts();
            let body = Received::new(stream, &head.headers);
            return Ok(Response::from_parts(head, body));
        };
        let (head, ()) = early?.into_parts();
        if let Some(interim) = interim {
            interim.put(head.status, head.headers);
        }
    }
    Err(Failure { unsent: false, error: "too many interim responses".into() })
}
