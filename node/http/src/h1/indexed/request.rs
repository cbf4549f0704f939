//! A client's request, and the bytes that a pod gets for it.

mod from_map;

use std::ops::Range;

use bytes::{Buf as _, Bytes, BytesMut};
use http::{Method, request};
use meshgate_core::sanitize::normal_form::{self, Treatment};
use meshgate_core::sanitize::{Connection, UnverifiedProxyHeaders};

use super::lines::{Field, Lines};
use crate::HeaderCase;
use crate::h1::framing::needs_length;
use crate::h1::{Body, Refused, head};

/// Room for the forwarded headers, apart from the host.
const FORWARDED_BYTES: usize = 160;

/// The most input for which room is reserved at once. More is a large body, or other requests.
const MAX_RESERVED: usize = 4096;

/// A complete request that sanitizing accepts.
#[derive(Debug)]
pub struct IndexedRequest {
    /// The sanitized head, then the body, then the head as the client sent it over HTTP/1.1.
    bytes: Vec<u8>,
    body: Range<usize>,
    method: Method,
    host: String,
    /// The length of the path, with which the target begins.
    path: usize,
    target: Range<usize>,
    index: Index,
    closes: bool,
}

/// A sanitized request in normal form, which a pod can get as it is.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EncodedRequest<'a> {
    /// The method.
    pub method: Method,
    /// The path, which is normal.
    pub path: &'a str,
    /// The query without its `?`.
    pub query: Option<&'a str>,
    /// The value of the only `Authorization` header, before any [edit](Self::edit).
    pub authorization: Option<&'a [u8]>,
    /// The head and the body.
    pub bytes: &'a [u8],
    /// The length of the body.
    pub body_length: usize,
    /// Set on an implicit route.
    pub implicit: Option<UnverifiedProxyHeaders>,
}

/// Where the values of some headers are in the request's bytes.
#[derive(Debug, Default)]
struct Index {
    host: Option<Range<usize>>,
    cookie: Option<Range<usize>>,
    authorization: Option<Range<usize>>,
    content_type: Option<Range<usize>>,
    user_agent: Option<Range<usize>>,
    traceparent: Option<Range<usize>>,
    request_id: Option<Range<usize>>,
    has_ingress_header: bool,
    /// Set on an implicit route.
    implicit: Option<UnverifiedProxyHeaders>,
}

/// A request line in normal form.
pub(super) struct RequestLine<'a> {
    pub method: Method,
    pub target: &'a str,
    /// The length of the path, with which the target begins.
    pub path: usize,
}

impl<'a> RequestLine<'a> {
    #[inline(always)]
    pub(super) fn parse(line: &'a [u8]) -> Option<Self> {
        let line = line.strip_suffix(b" HTTP/1.1")?;
        let (method, rest) = line.split_at_checked(line.iter().position(|byte| !byte.is_ascii_uppercase())?)?;
        let method = Method::from_bytes(method).ok().filter(|method| method != Method::CONNECT)?;
        let target = str::from_utf8(rest.strip_prefix(b" ")?).ok()?;
        Some(RequestLine { method, target, path: normal_form::path_length(target)? })
    }
}

impl IndexedRequest {
    /// Takes the request at the start of `input`, if it is complete and in normal form. `connection` must
    /// [allow that](Connection::allows_normal_form).
    pub fn take(input: &mut BytesMut, connection: &Connection) -> Option<Self> {
        let request = IndexedRequest::parse(input, connection)?;
        input.advance(request.bytes.len() - request.body.start);
        Some(request)
    }

    fn parse(input: &[u8], connection: &Connection) -> Option<Self> {
        let output = Vec::with_capacity(2 * input.len().min(MAX_RESERVED) + FORWARDED_BYTES);
        let (mut lines, first_line) = Lines::begin(input, connection.max_head, output)?;
        let RequestLine { method, target, path } = RequestLine::parse(first_line)?;
        let target = method.as_str().len() + 1..method.as_str().len() + 1 + target.len();
        lines.output.extend_from_slice(input.get(..first_line.len() + "\r\n".len())?);
        let mut index = Index { implicit: connection.implicit_mark(), ..Index::default() };
        let authority = index.add_all(&mut lines)?;
        let (head, rest) = input.split_at_checked(lines.head_length())?;
        let Lines { output: mut bytes, body_length, closes, .. } = lines;
        if body_length.is_none() && needs_length(&method) {
            return None;
        }

        let content = rest.get(..body_length.unwrap_or(0))?;
        let host = normal_form::host(str::from_utf8(authority).ok()?)?;
        if index.implicit.is_none() {
            connection.write_forwarded(authority, &mut bytes);
        }
        bytes.extend_from_slice(b"\r\n");
        let body = bytes.len()..bytes.len() + content.len();
        bytes.reserve_exact(content.len() + head.len());
        bytes.extend_from_slice(content);
        bytes.extend_from_slice(head);
        Some(IndexedRequest { bytes, body, method, host, path, target, index, closes })
    }

    /// The method.
    pub fn method(&self) -> &Method {
        &self.method
    }

    /// The normalized host.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The value of the only `Content-Type` header.
    pub fn content_type(&self) -> Option<&[u8]> {
        self.bytes.get(self.index.content_type.clone()?)
    }

    /// The value of the only `User-Agent` header.
    pub fn user_agent(&self) -> Option<&[u8]> {
        self.bytes.get(self.index.user_agent.clone()?)
    }

    /// The value of the only `traceparent` header.
    pub fn traceparent(&self) -> Option<&[u8]> {
        self.bytes.get(self.index.traceparent.clone()?)
    }

    /// The value of the only `X-Request-ID` header.
    pub fn request_id(&self) -> Option<&[u8]> {
        self.bytes.get(self.index.request_id.clone()?)
    }

    /// Whether the sanitized head has a header that [an Ingress replaces](normal_form::is_set_for_ingress).
    pub fn has_ingress_header(&self) -> bool {
        self.index.has_ingress_header
    }

    /// The sanitized request with its body, as it is written to a pod.
    #[inline]
    pub fn encoded(&self) -> EncodedRequest<'_> {
        let target = self.bytes.get(self.target.clone()).and_then(|target| str::from_utf8(target).ok());
        let (path, query) = target.and_then(|target| target.split_at_checked(self.path)).unwrap_or_default();
        EncodedRequest {
            method: self.method.clone(),
            path,
            query: query.strip_prefix('?'),
            authorization: self.index.authorization.clone().and_then(|value| self.bytes.get(value)),
            bytes: self.bytes.get(..self.body.end).unwrap_or_default(),
            body_length: self.body.len(),
            implicit: self.index.implicit,
        }
    }

    /// Whether the client has asked to close the connection after the response.
    pub(in crate::h1) fn closes(&self) -> bool {
        self.closes
    }

    /// Returns the request as the server parses any other. It is not sanitized.
    ///
    /// # Errors
    /// The request was made [from a map](Self::from_map). The parser accepts every other head in normal form.
    pub fn to_parts(&self) -> Result<(Box<request::Parts>, Body), Refused> {
        let copy = |bytes: Option<&[u8]>| Bytes::copy_from_slice(bytes.unwrap_or_default());
        let head = copy(self.bytes.get(self.body.end..));
        let mut parts = head::request(&head, &|| false)?;
        if self.index.implicit.is_some() {
            parts.extensions.insert(HeaderCase::of(&head));
        }
        Ok((parts, Body::whole(copy(self.bytes.get(self.body.clone())))))
    }
}

impl Index {
    /// Copies and classifies all fields, and returns the value of `Host`. Returns `None` if the head is not in normal form.
    #[inline(always)]
    fn add_all<'a>(&mut self, lines: &mut Lines<'a>) -> Option<&'a [u8]> {
        let mut authority = None;
        while !lines.is_at_end() {
            let Field { name, value, value_at } = lines.copy()?;
            match name {
                b"content-length" => lines.record_length(value)?,
                b"connection" => lines.record_connection(value)?,
                _ if !self.keeps(name, value_at..value_at + value.len())? => lines.remove(),
                b"host" => authority = Some(value),
                _ => {}
            }
            if self.implicit.is_some() {
                lines.restore_case();
            }
        }
        authority
    }

    /// Records a field, and returns whether the pod gets it. Returns `None` if the head is not in normal form.
    #[inline(always)]
    fn keeps(&mut self, name: &[u8], value: Range<usize>) -> Option<bool> {
        let place = match name {
            b"host" => &mut self.host,
            b"cookie" => &mut self.cookie,
            b"authorization" => &mut self.authorization,
            b"content-type" => &mut self.content_type,
            b"user-agent" => &mut self.user_agent,
            b"traceparent" => &mut self.traceparent,
            b"x-request-id" => &mut self.request_id,
            name if self.implicit.is_some() => {
                return (normal_form::implicit_request_field(name) == Treatment::Keep).then_some(true);
            }
            name => match normal_form::request_field(name) {
                Treatment::Keep => {
                    self.has_ingress_header |= normal_form::is_set_for_ingress(name);
                    return Some(true);
                }
                Treatment::Remove => return Some(false),
                _ => return None,
            },
        };
        place.replace(value).is_none().then_some(true)
    }
}
