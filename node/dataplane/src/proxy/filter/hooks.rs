//! The later phases of a filter: closures that its request phase registers for the request body and the response.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use http::{Response, header, request};
use http_body::Body as _;
use meshgate_http::replay::Replay;

use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::exchange::tee::{BodyCopy, TeeBody};
use crate::proxy::state::context::ConnectionInfo;
use crate::proxy::upstream::forward::ResponseHeadHook;

type BodyHook<'a> = Box<dyn FnOnce(&request::Parts, &mut OutgoingBody) + Send + Sync + 'a>;
type ResponseHook<'a> = Box<dyn FnOnce(&mut Response<ResponseBody>) + Send + Sync + 'a>;

/// The hooks that filters have registered for one request.
#[derive(Default)]
pub(crate) struct Hooks<'a> {
    request_body: Vec<BodyHook<'a>>,
    upstream_response: Vec<ResponseHeadHook<'a>>,
    response: Vec<ResponseHook<'a>>,
    encoding: Option<ResponseHook<'a>>,
}

impl<'a> Hooks<'a> {
    /// The hooks that every request of a connection starts with. Where HTTP/3 is advertised, a filter or policy may
    /// replace the `Alt-Svc` header, but a backend may not.
    #[inline]
    pub(crate) fn new(connection: &ConnectionInfo) -> Self {
        let mut hooks = Hooks::default();
        if connection.alternative.is_some() {
            hooks.on_upstream_response(|headers| drop(headers.remove(header::ALT_SVC)));
        }
        hooks
    }

    /// Calls `hook` with the final request head and the body, just before they are sent to a backend.
    pub(super) fn on_request_body(&mut self, hook: impl FnOnce(&request::Parts, &mut OutgoingBody) + Send + Sync + 'a) {
        self.request_body.push(Box::new(hook));
    }

    /// Calls `hook` with the headers of a backend's response, but not of a local reply. These hooks run in the order
    /// of the pipeline, before the proxy adds a session cookie.
    pub(super) fn on_upstream_response(&mut self, hook: impl Fn(&mut http::HeaderMap) + Send + Sync + 'a) {
        self.upstream_response.push(Box::new(hook));
    }

    /// Calls `hook` with the response to the client, also when that is the local reply of a later filter. It may change
    /// the head or replace the body. These hooks run in the reverse order of the pipeline.
    pub(super) fn on_response(&mut self, hook: impl FnOnce(&mut Response<ResponseBody>) + Send + Sync + 'a) {
        self.response.push(Box::new(hook));
    }

    /// Calls `hook` with the finished response, to encode its body. A later hook replaces an earlier one.
    pub(super) fn on_encoding(&mut self, hook: impl FnOnce(&mut Response<ResponseBody>) + Send + Sync + 'a) {
        self.encoding = Some(Box::new(hook));
    }

    /// Runs the encoding hook. Nothing may change the response's representation headers afterwards.
    pub(crate) fn encode(&mut self, response: &mut Response<ResponseBody>) {
        if let Some(hook) = self.encoding.take() {
            hook(response);
        }
    }

    /// Runs the body hooks and returns the body to send. `count` grows with each byte that is read, and `retained`
    /// counts the bytes that are buffered for retries.
    pub(crate) fn request_body(
        &mut self,
        parts: &request::Parts,
        body: ClientBody,
        count: Option<Arc<AtomicU64>>,
        retained: &Arc<AtomicUsize>,
    ) -> Replay {
        if self.request_body.is_empty() && count.is_none() {
            return Replay::new(body, retained);
        }
        let mut body = OutgoingBody { body: TeeBody::new(body, count), limit: None };
        self.request_body.drain(..).for_each(|hook| hook(parts, &mut body));
        Replay::new(body.body, retained).at_most(body.limit)
    }

    /// The numbers of the response hooks, for [`Self::rewind`].
    pub(super) fn position(&self) -> [usize; 2] {
        [self.upstream_response.len(), self.response.len()]
    }

    /// Drops the body hooks, and the response hooks that were registered after `position`.
    pub(super) fn rewind(&mut self, [upstream_response, response]: [usize; 2]) {
        self.request_body.clear();
        self.upstream_response.truncate(upstream_response);
        self.response.truncate(response);
    }

    /// The hooks for a backend's response.
    pub(crate) fn upstream_response(&self) -> &[ResponseHeadHook<'a>] {
        &self.upstream_response
    }

    /// Runs the response hooks.
    pub(crate) fn response(&mut self, response: &mut Response<ResponseBody>) {
        while let Some(hook) = self.response.pop() {
            hook(response);
        }
    }
}

/// A request body that is about to be sent.
pub(super) struct OutgoingBody {
    body: TeeBody<ClientBody>,
    limit: Option<u64>,
}

impl OutgoingBody {
    /// A copy that fills as the body is read.
    pub(super) fn copy(&mut self) -> BodyCopy {
        if self.body.is_end_stream() { BodyCopy::empty() } else { self.body.copy() }
    }

    /// Fails the request once the body exceeds `bytes`.
    pub(super) fn limit(&mut self, bytes: u64) {
        self.limit = Some(self.limit.map_or(bytes, |limit| limit.min(bytes)));
    }
}
