//! Writes the head of an HTTP/2 request as the bytes that an HTTP/1.1 pod gets, and checks it in the same pass.

use http::header::COOKIE;
use http::{HeaderMap, Method, Version, request};
use meshgate_core::sanitize::{Connection, normal_form};

use super::{Index, IndexedRequest};
use crate::h1::framing::needs_length;
use crate::h1::indexed::MAX_INDEXED;
use crate::h1::{MAX_FIELDS, encode};

/// Room for the request line, `Host` and the forwarded headers.
const FIXED_BYTES: usize = 320;

/// Room for each other field.
const FIELD_BYTES: usize = 96;

impl IndexedRequest {
    /// Indexes an HTTP/2 request without a body, if its head is in normal form once its cookies are joined. `connection`
    /// must [allow that](Connection::allows_normal_form).
    pub fn from_map(head: &request::Parts, connection: &Connection) -> Option<Self> {
        let is_usual = head.version == Version::HTTP_2
            // An implicit route keeps the version.
            && connection.implicit_mark().is_none()
            && head.extensions.is_empty()
            && head.headers.len() < MAX_FIELDS
            && head.method != Method::CONNECT
            && !needs_length(&head.method)
            && matches!(head.uri.scheme_str(), Some("http" | "https"));
        let target = head.uri.path_and_query().filter(|_| is_usual)?.as_str();
        let path = normal_form::path_length(target)?;
        let authority = head.uri.authority()?.as_str();
        let (host, authority) = (normal_form::host(authority)?, authority.as_bytes());

        let mut bytes = Vec::with_capacity(FIXED_BYTES + head.headers.len() * FIELD_BYTES);
        bytes.extend_from_slice(head.method.as_str().as_bytes());
        bytes.push(b' ');
        let target_at = bytes.len()..bytes.len() + target.len();
        bytes.extend_from_slice(target.as_bytes());
        bytes.extend_from_slice(b" HTTP/1.1\r\n");
        let mut index = Index::default();
        index.write("host", authority, &mut bytes)?;
        let removed = index.write_all(&head.headers, &mut bytes)?;
        if bytes.len() + removed + "\r\n".len() > connection.max_head.min(MAX_INDEXED) {
            return None;
        }
        connection.write_forwarded(authority, &mut bytes);
        bytes.extend_from_slice(b"\r\n");
        Some(IndexedRequest {
            body: bytes.len()..bytes.len(),
            bytes,
            method: head.method.clone(),
            host,
            path,
            target: target_at,
            index,
            closes: false,
        })
    }
}

impl Index {
    /// Writes the fields that the pod gets, and returns the size of the other fields.
    fn write_all(&mut self, headers: &HeaderMap, bytes: &mut Vec<u8>) -> Option<usize> {
        let mut removed = 0;
        for (name, value) in headers {
            let value = value.as_bytes();
            let is_cookie = name == COOKIE;
            let is_padded = value.trim_ascii().len() != value.len();
            if is_padded || is_cookie && value.is_empty() || !normal_form::is_lowered(name.as_ref()) {
                return None;
            }
            // A map yields the values of one name in a row, so the last line is the one with the cookies.
            if is_cookie && self.cookie.is_some() {
                bytes.truncate(bytes.len() - "\r\n".len());
                bytes.extend_from_slice(b"; ");
                bytes.extend_from_slice(value);
                bytes.extend_from_slice(b"\r\n");
            } else if !self.write(name.as_str(), value, bytes)? {
                removed += name.as_str().len() + value.len() + ": \r\n".len();
            }
        }
        Some(removed)
    }

    /// Like [`Index::keeps`], and writes a field that is kept.
    #[inline(always)]
    fn write(&mut self, name: &str, value: &[u8], bytes: &mut Vec<u8>) -> Option<bool> {
        let value_at = bytes.len() + name.len() + ": ".len();
        let is_kept = self.keeps(name.as_bytes(), value_at..value_at + value.len())?;
        if is_kept {
            encode::field(name, value, bytes);
        }
        Some(is_kept)
    }
}
