//! Complete messages that peers send each other as bytes.
//!
//! A peer may be compromised, so the receiver checks each message again. One that is not in normal form is parsed into a
//! map, and is then treated like a message that has arrived as a map.

use std::mem::MaybeUninit;

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use meshgate_core::sanitize::normal_form::{self, Treatment, is_lowered};

use super::request::NormalHead;
use super::{EncodedRequest, EncodedResponse, MAX_INDEXED, normal_line};
use crate::Body;
use crate::h1::framing::{Framing, HeaderSummary};
use crate::h1::head::{self, Scan};
use crate::h1::{MAX_FIELDS, Reply, framing};

/// Bytes that should be one sanitized HTTP/1.1 request with its body. They are not checked yet.
#[derive(Debug)]
pub struct WholeRequest(Bytes);

impl From<Bytes> for WholeRequest {
    fn from(bytes: Bytes) -> Self {
        WholeRequest(bytes)
    }
}

impl From<&EncodedRequest<'_>> for WholeRequest {
    fn from(request: &EncodedRequest<'_>) -> Self {
        WholeRequest(Bytes::copy_from_slice(request.bytes))
    }
}

impl WholeRequest {
    /// Returns `None` unless the bytes are exactly one request, in normal form and with its names in lower case.
    pub fn check(&self) -> Option<EncodedRequest<'_>> {
        let bytes = &self.0[..];
        let mut fields = [const { MaybeUninit::uninit() }; MAX_FIELDS];
        let head = NormalHead::parse(bytes, &mut fields, MAX_INDEXED)?;
        let (mut at, mut host, mut length, mut authorization) = (head.first_line.len(), None, None, None);
        for field in head.fields {
            at += normal_line(bytes, at, field)?.len();
            let only = match field.name.as_bytes() {
                b"host" => &mut host,
                b"content-length" => &mut length,
                b"authorization" => &mut authorization,
                name if is_lowered(name) && normal_form::request_field(name) != Treatment::Inspect => continue,
                _ => return None,
            };
            if only.replace(field.value).is_some() {
                return None;
            }
        }
        let body = bytes.get(at..)?.strip_prefix(b"\r\n")?;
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
        })
    }

    /// The length of the body.
    pub fn body_length(&self) -> usize {
        split(&self.0).map_or(0, |(_, body)| body.len())
    }

    /// Parses the request into a map. Returns `None` unless it is exactly one request with a length and no upgrade.
    pub fn to_request(&self) -> Option<Request<Body>> {
        let (head, body) = split(&self.0)?;
        let parts = head::request(&head, &|| true).ok()?;
        let summary = HeaderSummary::from_headers(&parts.headers);
        let framing = if body.is_empty() { Framing::None } else { Framing::Length(body.len() as u64) };
        let is_whole =
            summary.is_plain(parts.version) && summary.of_request(parts.version) == framing && !summary.upgrade;
        is_whole.then(|| Request::from_parts(*parts, boxed(body)))
    }
}

impl Reply<Body> {
    /// Checks the bytes that a peer has sent as the complete response to a request with this method. Returns `None` if
    /// they have no valid head. A parsed response is not sanitized.
    pub fn from_peer(bytes: &Bytes, method: &Method) -> Option<Self> {
        match EncodedResponse::parse(bytes, method, MAX_INDEXED) {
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
