//! Sends requests to a pod over a shared HTTP/2 connection.

use std::borrow::BorrowMut;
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
use tokio::sync::{Mutex, oneshot, watch};

use super::unsent::UnsentChunks;
use super::{Backlog, BodyError, Outgoing, ReceivedBody, strip_connection_fields};
use crate::relay::{Interim, MAX_INTERIM_READ};

/// How long a request body may stall after its response is complete. It is cancelled after one to two such periods.
const LINGER: Duration = Duration::from_secs(3);

/// A handle that opens streams on a connection. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client(Arc<Handles>);

#[derive(Debug)]
struct Handles {
    /// At the pod's stream limit, requests wait for this lock. If they waited in the codec, it would keep those whose
    /// clients have disconnected, and send them later.
    opener: Mutex<SendRequest<Bytes>>,
    /// Used only to query the connection's state.
    state: SendRequest<Bytes>,
    streams: AtomicUsize,
    unsent: UnsentChunks,
    backlog: Option<Backlog>,
    uploads: Option<OpenUploads>,
}

/// The request bodies that are being sent on a connection. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct OpenUploads(watch::Sender<bool>);

impl OpenUploads {
    /// Drops a connection so that its complete responses stay readable. The codec fails every stream that is open in
    /// either direction, so the uploads are ended first. The pod never sees that end: the connection is not polled again.
    pub async fn abandon<S>(self, connection: h2::client::Connection<S>) {
        self.0.send_replace(true);
        self.0.closed().await;
        drop(connection);
    }
}

/// Counts in a connection's [`Client::streams`] until dropped.
#[derive(Debug)]
pub struct Stream(Client);

impl Stream {
    /// Returns the connection that the stream belongs to.
    pub fn client(&self) -> &Client {
        &self.0
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.0.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A request that got no response.
#[derive(Debug)]
pub struct StreamFailure {
    /// The request was not sent, or the pod reports that it was not processed (RFC 9113 6.8 and 8.7). A retry is safe.
    pub unsent: bool,
    /// The cause.
    pub error: BodyError,
}

impl From<h2::Error> for StreamFailure {
    fn from(error: h2::Error) -> Self {
        let left = error.is_go_away() && error.reason() == Some(Reason::NO_ERROR);
        let unsent = error.is_remote() && (left || error.reason() == Some(Reason::REFUSED_STREAM));
        // The codec reports a malformed response as a protocol error of its own.
        let faults = [Reason::PROTOCOL_ERROR, Reason::FRAME_SIZE_ERROR, Reason::COMPRESSION_ERROR];
        let invalid = error.is_library() && error.reason().is_some_and(|reason| faults.contains(&reason));
        StreamFailure {
            unsent,
            error: if invalid { crate::InvalidResponse(error.into()).into() } else { error.into() },
        }
    }
}

impl Client {
    /// Wraps the sender of a connection that another task drives.
    pub fn new(sender: SendRequest<Bytes>) -> Self {
        Client::build(sender, None, None)
    }

    /// Like [`Client::new`], for a connection with a backlog. With `uploads`, it may end by [`OpenUploads::abandon`].
    pub fn with_backlog(sender: SendRequest<Bytes>, backlog: Backlog, uploads: Option<OpenUploads>) -> Self {
        Client::build(sender, Some(backlog), uploads)
    }

    fn build(sender: SendRequest<Bytes>, backlog: Option<Backlog>, uploads: Option<OpenUploads>) -> Self {
        let opener = Mutex::new(sender.clone());
        let unsent = UnsentChunks::default();
        Client(Arc::new(Handles { opener, state: sender, streams: AtomicUsize::new(0), unsent, backlog, uploads }))
    }

    /// Counts a request. Hold the result until the response ends.
    pub fn stream(&self) -> Stream {
        self.0.streams.fetch_add(1, Ordering::Relaxed);
        Stream(self.clone())
    }

    /// Returns the number of streams in use, including uploads that continue after their response.
    pub fn streams(&self) -> usize {
        self.0.streams.load(Ordering::Relaxed)
    }

    /// Returns whether the connection has ended or accepts no new streams.
    pub fn is_closed(&self) -> bool {
        matches!(self.0.state.clone().poll_ready(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
    }

    /// Returns whether the pod has stopped taking a request body. Its window for the whole connection may then be full.
    #[inline]
    pub fn has_stalled_upload(&self) -> bool {
        self.0.unsent.is_stalled()
    }

    /// Returns the pod's current limit of concurrent streams.
    pub fn max_streams(&self) -> usize {
        self.0.state.current_max_send_streams()
    }

    /// Sends a request. Its body continues after an early response. Dropping the future resets the stream.
    ///
    /// # Errors
    /// No response was received.
    pub async fn send<B>(
        &self,
        mut head: Request<()>,
        body: B,
        interim: Option<&Interim>,
    ) -> Result<Response<ReceivedBody>, StreamFailure>
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + Unpin + 'static,
    {
        // RFC 9110 8.6: no length of zero where no content is expected.
        let is_expected = matches!(*head.method(), Method::POST | Method::PUT | Method::PATCH);
        if let Some(length) = body.size_hint().exact().filter(|length| *length > 0 || is_expected) {
            head.headers_mut().entry(CONTENT_LENGTH).or_insert_with(|| length.into());
        }
        let (response, mut outgoing) = self.open(head, body.is_end_stream()).await?;
        if outgoing.ended {
            return final_response(response, self.0.backlog.as_ref(), interim).await;
        }
        let (whole, answered) = oneshot::channel();
        let client = self.clone();
        match self.0.uploads.as_ref().map(|uploads| uploads.0.subscribe()) {
            None => tokio::spawn(client.upload(outgoing, body, answered)),
            Some(mut abandoned) => tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = client.upload(&mut outgoing, body, answered) => {}
                    true = async { abandoned.wait_for(|abandoned| *abandoned).await.is_ok() } => outgoing.end(),
                }
            }),
        };
        let mut response = final_response(response, self.0.backlog.as_ref(), interim).await?;
        response.body_mut().whole = Some(whole);
        Ok(response)
    }

    /// Sends a request body. Stops early if the response is dropped, or if the response is complete and the body
    /// stalls. Stopping early resets the stream, which the reader of the response sees.
    async fn upload<B>(self, mut outgoing: impl BorrowMut<Outgoing>, body: B, answered: oneshot::Receiver<()>)
    where
        B: Body<Data = Bytes, Error = BodyError> + Unpin,
    {
        let moved = AtomicBool::new(false);
        let body = body.map_frame(|frame| {
            moved.store(true, Ordering::Relaxed);
            frame.map_data(|data| self.0.unsent.track(data))
        });
        let mut sending = pin!(Outgoing::send(outgoing.borrow_mut(), body, None));
        let is_whole = tokio::select! {
            biased;
            whole = answered => whole.is_ok(),
            _ = &mut sending => return,
        };
        if is_whole {
            // The pod need not reset the stream (RFC 9113 8.1), and still counts it against its limit.
            let _stream = self.stream();
            while within(LINGER, &mut sending).await.is_none() && moved.swap(false, Ordering::Relaxed) {}
        }
    }

    /// Sends a CONNECT. Returns the response and the sending half of the stream.
    ///
    /// # Errors
    /// No response was received.
    pub async fn connect(&self, head: Request<()>) -> Result<(Response<ReceivedBody>, Outgoing), StreamFailure> {
        let (response, outgoing) = self.open(head, false).await?;
        Ok((final_response(response, self.0.backlog.as_ref(), None).await?, outgoing))
    }

    /// Opens a stream, waiting while the pod's stream limit is reached.
    async fn open(&self, mut head: Request<()>, ends: bool) -> Result<(ResponseFuture, Outgoing), StreamFailure> {
        strip_connection_fields(head.headers_mut());
        let unsent = |error: h2::Error| StreamFailure { unsent: true, error: error.into() };
        let mut opener = self.0.opener.lock().await;
        poll_fn(|cx| opener.poll_ready(cx)).await.map_err(unsent)?;
        let (response, stream) = opener.send_request(head, ends).map_err(unsent)?;
        let mut outgoing = Outgoing::new(stream);
        // An error here concerns later streams. This stream's outcome comes with its response.
        if poll_fn(|cx| opener.poll_ready(cx)).await.is_err() {
            // Replace the handle, which would otherwise hold the stream and prevent its cancellation.
            *opener = self.0.state.clone();
        }
        outgoing.ended = ends;
        Ok((response, outgoing))
    }
}

/// Waits for the final response. Interim responses go to `interim`.
async fn final_response(
    mut response: ResponseFuture,
    backlog: Option<&Backlog>,
    interim: Option<&Interim>,
) -> Result<Response<ReceivedBody>, StreamFailure> {
    for _ in 0..=MAX_INTERIM_READ {
        let Some(early) = poll_fn(|cx| response.poll_informational(cx)).await else {
            let (head, stream) = response.await?.into_parts();
            let body = ReceivedBody::with_backlog(stream, &head.headers, backlog);
            return Ok(Response::from_parts(head, body));
        };
        let (head, ()) = early?.into_parts();
        if let Some(interim) = interim {
            interim.put(head.status, head.headers);
        }
    }
    Err(StreamFailure { unsent: false, error: "too many interim responses".into() })
}
