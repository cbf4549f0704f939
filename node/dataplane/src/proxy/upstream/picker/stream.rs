//! The gRPC stream to an endpoint picker. It is an ordinary subrequest, so it is balanced, tunnelled and encrypted like any
//! request to the picker's Service.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::header::{CONTENT_TYPE, HOST, TE};
use http::{HeaderMap, Request, StatusCode};
use http_body::{Body as _, Frame};
use http_body_util::StreamBody;
use meshgate_core::picker::{PROCESS, Passage};
use meshgate_core::resource::EndpointPicker;
use meshgate_core::snapshot::BackendTarget;
use meshgate_http::BodyError;
use meshgate_http::replay::Replay;
use meshgate_runtime::spool::SpooledBody;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio_util::sync::PollSender;

use super::messages::{self, Chunk, HeaderMutation, ProcessingResponse, PseudoHeaders, Reply};
use super::{Cause, Ending, headers};
use crate::proxy::exchange::grpc::messages::take_message;
use crate::proxy::state::context::{ConnectionInfo, LocalState};
use crate::proxy::state::view::View;
use crate::proxy::upstream::destination::UNVERIFIED;
use crate::proxy::upstream::failure::Failure;
use crate::proxy::upstream::retry::Purpose;
use crate::proxy::upstream::subrequest::{self, SendOptions, SubResponse, Subrequest, SubrequestError};

/// The longest message of a picker. It is gRPC's usual limit.
const MAX_MESSAGE_BYTES: usize = 4 * 1024 * 1024;

/// The messages that may wait for the connection.
const QUEUE: usize = 2;

/// How long a picker gets to end its side of a finished stream. Then the stream is reset.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A request on its way to the picker.
pub(crate) struct Question<'a> {
    pub local: &'a Arc<LocalState>,
    pub view: &'a Arc<View>,
    pub connection: &'a Arc<ConnectionInfo>,
    pub pseudo: PseudoHeaders<'a>,
    pub headers: &'a HeaderMap,
    /// `None` if it is empty.
    pub body: Option<SpooledBody>,
}

/// Whether a reply is about the request or the response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Request,
    Response,
}

/// A reply that is in order.
pub(crate) enum Returned {
    Headers(HeaderMutation),
    Chunk(Chunk),
}

/// An open stream. Dropping it cancels the call.
pub(crate) struct PickerStream {
    sender: PollSender<Bytes>,
    response: SubResponse,
    /// Resolves when a policy change denies the call.
    revoked: Option<BoxFuture<'static, ()>>,
    received: BytesMut,
    /// The latest list of endpoints in the metadata of a reply.
    destination: Option<String>,
}

impl PickerStream {
    /// Sends a request to the picker, and returns when that begins to reply.
    pub(crate) async fn open(
        picker: &EndpointPicker,
        question: Question<'_>,
        timeout: Duration,
    ) -> Result<Self, Ending> {
        let BackendTarget::Service { service, port } = &picker.target else {
            return Err(Cause::Unreachable.because("spec.endpointPickerRef does not resolve"));
        };
        let call = Request::post(PROCESS).header(HOST, format!("{}.{}:{port}", service.name, service.namespace));
        let call = call.header(CONTENT_TYPE, "application/grpc").header(TE, "trailers").body(());
        let (parts, ()) = call.map_err(|error| Cause::Unreachable.because(error.to_string()))?.into_parts();
        let (sender, mut later) = mpsc::channel(QUEUE);
        let head = messages::request_headers(question.pseudo, question.headers, question.body.is_some());
        let all = stream::iter([Ok(head)])
            .chain(stream::iter(question.body).flat_map(body_messages))
            .chain(stream::poll_fn(move |cx| later.poll_recv(cx)).map(Ok));
        let frames = StreamBody::new(all.map(|message: Result<Bytes, BodyError>| message.map(Frame::data)));
        let subrequest = Subrequest {
            local: Arc::clone(question.local),
            view: Arc::clone(question.view),
            target: picker.target.clone(),
            rpc: true,
            parts,
            body: Replay::new(frames, &question.local.context().retained),
            connection: Arc::clone(question.connection),
        };
        let default_tls = (!picker.is_plain_text).then_some(&*UNVERIFIED);
        let options = SendOptions { default_tls, ..SendOptions::new(Purpose::Picker, timeout) };
        let mut response = subrequest::send(&subrequest, options).await.map_err(|error| match error {
            SubrequestError::TIMEOUT => Cause::Timeout.because("it has not replied"),
            SubrequestError::Failed(Failure::Broken(_)) => Cause::Broken.because(error.reason()),
            _ => Cause::Unreachable.because(error.reason()),
        })?;
        if response.head.status != StatusCode::OK {
            return Err(Cause::InvalidReply.because(format!("it responds with the status {}", response.head.status)));
        }
        let revoked = response.permit.take().map(|permit| async move { permit.revoked().await }.boxed());
        Ok(PickerStream {
            sender: PollSender::new(sender),
            response,
            revoked,
            received: BytesMut::new(),
            destination: None,
        })
    }

    /// Waits for the next reply about the request.
    pub(crate) async fn next(&mut self, passage: &mut Passage) -> Result<Returned, Ending> {
        poll_fn(|cx| self.poll_returned(Direction::Request, passage, cx)).await
    }

    /// The list of endpoints in the picker's metadata.
    pub(crate) fn take_destination(&mut self) -> Option<String> {
        self.destination.take()
    }

    /// Polls for the next reply, which must continue the `passage`.
    pub(super) fn poll_returned(
        &mut self,
        direction: Direction,
        passage: &mut Passage,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Returned, Ending>> {
        let returned = match (ready!(self.poll_reply(cx))?, direction) {
            (Reply::RequestHeaders(reply), Direction::Request)
            | (Reply::ResponseHeaders(reply), Direction::Response) => {
                reply.into_changes().filter(|_| passage.accept_headers()).map(Returned::Headers)
            }
            (Reply::RequestBody(reply), Direction::Request) | (Reply::ResponseBody(reply), Direction::Response) => {
                reply.into_chunk().filter(|it| passage.accept_chunk(it.end_of_stream)).map(Returned::Chunk)
            }
            _ => None,
        };
        Poll::Ready(returned.ok_or_else(out_of_order))
    }

    /// Polls a stream on which no reply is due.
    pub(super) fn poll_ending(&mut self, cx: &mut Context<'_>) -> Poll<Ending> {
        self.poll_reply(cx).map(|reply| reply.err().unwrap_or_else(out_of_order))
    }

    fn poll_reply(&mut self, cx: &mut Context<'_>) -> Poll<Result<Reply, Ending>> {
        if self.revoked.take_if(|revoked| revoked.as_mut().poll(cx).is_ready()).is_some() {
            return Poll::Ready(Err(Cause::Broken.because("a policy now denies the call")));
        }
        loop {
            let message = take_message(&mut self.received, MAX_MESSAGE_BYTES);
            let Some(message) = message.map_err(|why| Cause::InvalidReply.because(why))? else {
                ready!(self.poll_receive(cx))?;
                continue;
            };
            let decoded = ProcessingResponse::decode(message);
            let mut message = decoded.map_err(|error| Cause::InvalidReply.because(error.to_string()))?;
            self.destination = message.destination().or(self.destination.take());
            match message.reply {
                Some(Reply::Immediate(response)) => return Poll::Ready(Err(headers::immediate_response(response))),
                Some(reply) => return Poll::Ready(Ok(reply)),
                None => {}
            }
        }
    }

    /// Polls for more bytes.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Ending>> {
        let frame = ready!(Pin::new(&mut self.response.body).poll_frame(cx)).transpose();
        let trailers = match frame.map_err(|error| Cause::Broken.because(error.to_string()))?.map(Frame::into_data) {
            Some(Ok(data)) => {
                self.received.extend_from_slice(&data);
                return Poll::Ready(Ok(()));
            }
            Some(Err(frame)) => frame.into_trailers().ok(),
            None => None,
        };
        // A call without any message has its status in the head.
        let fields = trailers.as_ref().unwrap_or(&self.response.head.headers);
        let [status, message] = ["grpc-status", "grpc-message"]
            .map(|name| fields.get(name).map(|it| String::from_utf8_lossy(it.as_bytes())).unwrap_or_default());
        Poll::Ready(Err(match status == "0" && self.received.is_empty() {
            true => Ending::Closed,
            false => Cause::Broken.because(format!("it has ended the call with the status {status}: {message:.200}")),
        }))
    }

    /// Sends the message if there is room. One that the picker can no longer get is dropped, because the replies tell why.
    pub(super) fn poll_send(&mut self, message: &mut Option<Bytes>, cx: &mut Context<'_>) -> Poll<()> {
        if message.is_some() {
            let is_open = ready!(self.sender.poll_reserve(cx)).is_ok();
            if let Some(message) = message.take().filter(|_| is_open) {
                let _ = self.sender.send_item(message);
            }
        }
        Poll::Ready(())
    }

    /// Ends a call whose work is done. A reset would be an error in the picker's log.
    pub(super) fn close(self) {
        drop(self.sender);
        tokio::spawn(tokio::time::timeout(CLOSE_TIMEOUT, subrequest::discard(self.response.body)));
    }
}

fn out_of_order() -> Ending {
    Cause::InvalidReply.because("a reply is out of order, or not of the mode FULL_DUPLEX_STREAMED")
}

/// The messages of a request's body.
fn body_messages(body: SpooledBody) -> impl futures_util::Stream<Item = Result<Bytes, BodyError>> + Send {
    let mut left = body.length();
    body.into_stream().map(move |chunk| {
        let chunk = chunk?;
        left = left.saturating_sub(chunk.len() as u64);
        Ok(messages::request_body(chunk, left == 0))
    })
}
