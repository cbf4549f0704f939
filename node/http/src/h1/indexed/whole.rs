//! Complete messages that peers send each other as bytes.
//!
//! A peer may be compromised, so the receiver checks each message again. One that is not in normal form is parsed into a
//! map, and is then treated like a message that has arrived as a map.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use meshgate_core::sanitize::normal_form::{self, Treatment};
use meshgate_core::sanitize::{Inspection, UnverifiedProxyHeaders};

use super::lines::{Field, Lines};
use super::request::RequestLine;
use super::{EncodedRequest, EncodedResponse, MAX_INDEXED};
use crate::h1::framing::{Framing, HeaderSummary};
use crate::h1::head::{self, Scan};
use crate::h1::{Reply, framing};
use crate::{Body, HeaderCase};

/// Room for most names of fields.
const NAME_BYTES: usize = 64;

/// Bytes that should be one sanitized HTTP/1.1 request with its body. They are not checked yet.
#[derive(Debug)]
pub struct WholeRequest {
    bytes: Bytes,
    implicit: Option<UnverifiedProxyHeaders>,
}

impl From<Bytes> for WholeRequest {
    fn from(bytes: Bytes) -> Self {
        WholeRequest { bytes, implicit: None }
    }
}

impl From<&EncodedRequest<'_>> for WholeRequest {
    fn from(request: &EncodedRequest<'_>) -> Self {
        WholeRequest { bytes: Bytes::copy_from_slice(request.bytes), implicit: request.implicit }
    }
}

impl WholeRequest {
    /// The bytes of a request on an implicit route, whose proxy headers are the client's own.
    pub fn implicit(bytes: Bytes) -> Self {
        WholeRequest { bytes, implicit: Some(UnverifiedProxyHeaders::new(Inspection::Nothing)) }
    }

    /// Returns `None` unless the bytes are exactly one request in normal form. Its names may have any case.
    pub fn check(&self) -> Option<EncodedRequest<'_>> {
        let bytes = &self.bytes[..];
        let (mut lines, first_line) = Lines::begin(bytes, MAX_INDEXED, Vec::with_capacity(NAME_BYTES))?;
        let head = RequestLine::parse(first_line)?;
        let (mut host, mut length, mut authorization) = (None, None, None);
        while !lines.is_at_end() {
            let Field { name, value, .. } = lines.read()?;
            let only = match name {
                b"host" => &mut host,
                b"content-length" => &mut length,
                b"authorization" => &mut authorization,
                name if self.may_have(name) => continue,
                _ => return None,
            };
            if only.replace(value).is_some() {
                return None;
            }
        }
        let body = bytes.get(lines.head_length()..)?;
        let is_framed = match length {
            Some(length) => framing::parse_length(length) == Some(body.len() as u64),
            None => body.is_empty() && !framing::needs_length(&head.method),
        };
        let (path, query) = head.target.split_at_checked(head.path)?;
        let (method, query, body_length) = (head.method, query.strip_prefix('?'), body.len());
        (is_framed && host.is_some()).then_some(EncodedRequest {
            method,
            path,
            query,
            authorization,
            bytes,
            body_length,
            implicit: self.implicit,
        })
    }

    /// Whether a field may reach the pod whatever its value is.
    #[inline(always)]
    fn may_have(&self, name: &[u8]) -> bool {
        match self.implicit {
            Some(_) => normal_form::implicit_request_field(name) == Treatment::Keep,
            None => normal_form::request_field(name) != Treatment::Inspect,
        }
    }

    /// The length of the body.
    pub fn body_length(&self) -> usize {
        split(&self.bytes).map_or(0, |(_, body)| body.len())
    }

    /// Parses the request into a map. Returns `None` unless it is exactly one request with a length and no upgrade.
    pub fn to_request(&self) -> Option<Request<Body>> {
        let (head, body) = split(&self.bytes)?;
        let mut parts = head::request(&head, &|| true).ok()?;
        if let Some(mark) = self.implicit {
            parts.extensions.insert(mark);
            parts.extensions.insert(HeaderCase::of(&head));
        }
        let summary = HeaderSummary::from_headers(&parts.headers);
        let framing = if body.is_empty() { Framing::None } else { Framing::Length(body.len() as u64) };
        let is_whole =
            summary.is_plain(parts.version) && summary.of_request(parts.version) == framing && !summary.upgrade;
        is_whole.then(|| Request::from_parts(*parts, boxed(body)))
    }
}

impl Reply<Body> {
    /// Checks the bytes that a peer has sent as the complete response to this request. Returns `None` if
    /// they have no valid head. A parsed response is not sanitized.
    pub fn from_peer(bytes: &Bytes, request: &EncodedRequest<'_>) -> Option<Self> {
        match EncodedResponse::parse(bytes, request, MAX_INDEXED) {
            Some((response, _)) => Some(Reply::Encoded(response)),
            None => parse_response(bytes).map(Reply::from),
        }
    }

    /// The response with its head as a map. `None` is not expected, because every head in normal form can be parsed.
    pub fn into_response(self) -> Option<Response<Body>> {
        match self {
            Reply::Encoded(response) => Some(response.into_response()?.map(boxed)),
            Reply::Parsed(response) => Some(*response),
        }
    }
}

impl<B> Reply<B> {
    /// The response, if it has stayed bytes.
    ///
    /// # Errors
    /// The parsed response.
    pub fn into_encoded(self) -> Result<EncodedResponse, Box<Response<B>>> {
        match self {
            Reply::Encoded(response) => Ok(response),
            Reply::Parsed(response) => Err(response),
        }
    }
}

impl<B> From<Response<B>> for Reply<B> {
    fn from(response: Response<B>) -> Self {
        Reply::Parsed(Box::new(response))
    }
}

fn parse_response(bytes: &Bytes) -> Option<Response<Body>> {
    let (head, body) = split(bytes)?;
    Some(Response::from_parts(head::response(head)?, boxed(body)))
}

/// The head and the body of a message.
fn split(message: &Bytes) -> Option<(Bytes, Bytes)> {
    let end = Scan::default().end(message).ok()??;
    Some((message.slice(..end), message.slice(end..)))
}

fn boxed(body: Bytes) -> Body {
    Full::new(body).map_err(|never| match never {}).boxed_unsync()
}
