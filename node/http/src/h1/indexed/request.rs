//! A client's request, and the bytes that a pod gets for it.

mod from_map;

use std::mem::MaybeUninit;
use std::ops::Range;

use bytes::{Buf as _, Bytes, BytesMut};
use http::{Method, request};
use httparse::{Header, Status};
use meshgate_core::sanitize::normal_form::{self, Treatment};
use meshgate_core::sanitize::{Connection, UnverifiedProxyHeaders};

use super::{Framing, Lines, MAX_INDEXED};
use crate::HeaderCase;
use crate::h1::framing::needs_length;
use crate::h1::{Body, MAX_FIELDS, Refused, head};

/// Room for the forwarded headers, apart from the host.
const FORWARDED_BYTES: usize = 160;

/// A complete request that sanitizing accepts.
#[derive(Debug)]
pub struct IndexedRequest {
    /// The head as the client sent it over HTTP/1.1, then the sanitized head, then the body.
    bytes: Vec<u8>,
    sanitized_at: usize,
    body_at: usize,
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
    /// The value of the only `Authorization` header.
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

/// A complete request head whose first line is in normal form.
pub(super) struct NormalHead<'f, 'a> {
    pub length: usize,
    pub first_line: &'a [u8],
    pub method: Method,
    pub target: &'a str,
    /// The length of the path, with which the target begins.
    pub path: usize,
    pub fields: &'f [Header<'a>],
}

impl<'f, 'a> NormalHead<'f, 'a> {
    #[inline(always)]
    pub(super) fn parse(input: &'a [u8], fields: &'f mut [MaybeUninit<Header<'a>>], max_head: usize) -> Option<Self> {
        let mut parsed = httparse::Request::new(&mut []);
        let Status::Complete(length) = parsed.parse_with_uninit_headers(input, fields).ok()? else { return None };
        let (method, target) = (parsed.method?, parsed.path?);
        let first_line = input.get(..method.len() + 1 + target.len() + " HTTP/1.1\r\n".len())?;
        // httparse skips empty lines before a request.
        if length > max_head.min(MAX_INDEXED) || input.first()? <= &b' ' || !first_line.ends_with(b" HTTP/1.1\r\n") {
            return None;
        }
        let path = normal_form::path_length(target)?;
        let method = Method::from_bytes(method.as_bytes()).ok().filter(|method| method != Method::CONNECT)?;
        Some(NormalHead { length, first_line, method, target, path, fields: parsed.headers })
    }
}

impl IndexedRequest {
    /// Takes the request at the start of `input`, if it is complete and in normal form. `connection` must
    /// [allow that](Connection::allows_normal_form).
    pub fn take(input: &mut BytesMut, connection: &Connection) -> Option<Self> {
        let request = IndexedRequest::parse(input, connection)?;
        input.advance(request.sanitized_at + request.body_length());
        Some(request)
    }

    fn parse(input: &[u8], connection: &Connection) -> Option<Self> {
        let mut fields = [const { MaybeUninit::uninit() }; MAX_FIELDS];
        let NormalHead { length, first_line, method, target, path, fields } =
            NormalHead::parse(input, &mut fields, connection.max_head)?;
        let target_at = method.as_str().len() + 1..method.as_str().len() + 1 + target.len();

        let mut output = Vec::with_capacity(2 * length + FORWARDED_BYTES);
        output.extend_from_slice(input.get(..length)?);
        output.extend_from_slice(first_line);
        let mut lines = Lines { input, at: first_line.len(), output, last: 0, framing: Framing::default() };
        let mut index = Index { implicit: connection.implicit_mark(), ..Index::default() };
        for field in fields {
            index.add(field, &mut lines)?;
            if index.implicit.is_some() {
                lines.restore_case(field);
            }
        }
        if !lines.is_at_end(length) || lines.framing.length.is_none() && needs_length(&method) {
            return None;
        }

        let Lines { output: mut bytes, framing, .. } = lines;
        let body = input.get(length..)?.get(..framing.length.unwrap_or(0))?;
        let authority = input.get(index.host.clone()?)?;
        let host = normal_form::host(authority)?;
        if index.implicit.is_none() {
            connection.write_forwarded(authority, &mut bytes);
        }
        bytes.extend_from_slice(b"\r\n");
        let body_at = bytes.len();
        bytes.extend_from_slice(body);
        let (sanitized_at, closes) = (length, framing.closes);
        Some(IndexedRequest { bytes, sanitized_at, body_at, method, host, path, target: target_at, index, closes })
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

    fn body_length(&self) -> usize {
        self.bytes.len() - self.body_at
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
            bytes: self.bytes.get(self.sanitized_at..).unwrap_or_default(),
            body_length: self.body_length(),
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
        let head = copy(self.bytes.get(..self.sanitized_at));
        let mut parts = head::request(&head, &|| false)?;
        if self.index.implicit.is_some() {
            parts.extensions.insert(HeaderCase::of(&head));
        }
        Ok((parts, Body::whole(copy(self.bytes.get(self.body_at..)))))
    }
}

impl Index {
    /// Copies and classifies a field. Returns `None` if the head is not in normal form.
    #[inline(always)]
    fn add(&mut self, field: &Header<'_>, lines: &mut Lines<'_>) -> Option<()> {
        let value_at = lines.at + field.name.len() + ": ".len();
        match lines.copy(field)? {
            b"content-length" => lines.record_length(field.value)?,
            b"connection" => lines.record_connection(field.value)?,
            name => {
                if !self.keeps(name, value_at..value_at + field.value.len())? {
                    lines.remove();
                }
            }
        }
        Some(())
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
