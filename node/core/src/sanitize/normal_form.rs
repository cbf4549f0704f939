//! Recognizes the parts of an HTTP/1.1 head that are already in normal form, so that the head can be forwarded as bytes.
//!
//! Nothing here rejects a message. A head with any other part is parsed into a map, and
//! [`request`](super::request()) or [`response`](super::response()) decides about it. The fuzz target `indexed_head`
//! compares the two ways.

use super::authority::Authority;
use super::headers::HeaderClass;
use super::inspection::CONNECTION_HEADERS;
use super::path::is_plain;
use super::{Connection, Inspection, UnverifiedProxyHeaders};
use crate::header_name::INGRESS_HEADERS;
use crate::snapshot::names_method_override;

/// What sanitizing does with a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Treatment {
    /// The field is forwarded.
    Keep,
    /// The field is removed, and has no other effect.
    Remove,
    /// The result depends on the field's value or on other fields.
    Inspect,
}

/// A byte of a field name in lower case, or 0 for any other punctuation than `-`.
#[inline(always)]
pub(super) fn lowered(byte: u8) -> u8 {
    #[allow(clippy::indexing_slicing, reason = "a wrong index fails the build")]
    static LOWER: [u8; 256] = {
        let (mut table, mut byte) = ([0; 256], 0_u8);
        while byte.is_ascii() {
            if byte.is_ascii_alphanumeric() || byte == b'-' {
                table[byte as usize] = byte.to_ascii_lowercase();
            }
            byte += 1;
        }
        table
    };
    LOWER.get(usize::from(byte)).copied().unwrap_or(0)
}

/// Whether a valid field name has only lower-case letters, digits and `-`.
#[inline]
pub fn is_lowered(name: &[u8]) -> bool {
    name.iter().all(|byte| lowered(*byte) == *byte)
}

/// The treatment of a request's field from a client that is no trusted proxy. `name` [is lowered](is_lowered).
#[inline(always)]
pub fn request_field(name: &[u8]) -> Treatment {
    let class = HeaderClass::of_bytes(name);
    if class.framing || class.hop || name == b"expect" || names_method_override(name) {
        Treatment::Inspect
    } else if class.forwarded {
        Treatment::Remove
    } else {
        Treatment::Keep
    }
}

/// Like [`request_field`], on an implicit route whose policies read less than [`Inspection::Everything`].
#[inline]
pub fn implicit_request_field(name: &[u8]) -> Treatment {
    match request_field(name) {
        Treatment::Remove if CONNECTION_HEADERS.iter().any(|kept| kept.as_bytes() == name) => Treatment::Keep,
        Treatment::Remove => Treatment::Inspect,
        other => other,
    }
}

/// The treatment of a response's field. `name` [is lowered](is_lowered).
#[inline(always)]
pub fn response_field(name: &[u8]) -> Treatment {
    let class = HeaderClass::of_bytes(name);
    let is_for_proxy = matches!(name, b"alt-svc" | b"grpc-status")
        || name.starts_with(b"x-meshgate-")
        || name.starts_with(b"x-accel-");
    if class.framing || class.hop || is_for_proxy { Treatment::Inspect } else { Treatment::Keep }
}

/// Whether an Ingress replaces or removes a request's field. `name` [is lowered](is_lowered).
#[inline(always)]
pub fn is_set_for_ingress(name: &[u8]) -> bool {
    name.starts_with(b"x-") && INGRESS_HEADERS.iter().any(|own| own.as_bytes() == name)
}

/// The length of the path in a request target, if the path and the query need no normalizing.
#[inline]
pub fn path_length(target: &str) -> Option<usize> {
    let length = target.bytes().position(|byte| byte == b'?').unwrap_or(target.len());
    let (path, query) = target.split_at_checked(length)?;
    let is_plain_query =
        query.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'#' | b'<' | b'>'));
    (path.starts_with('/') && is_plain(path) && is_plain_query).then_some(length)
}

/// The normalized host in the value of `Host`, if that is valid.
pub fn host(value: &str) -> Option<String> {
    Some(Authority::parse(value).ok()?.host)
}

impl Connection {
    /// Whether [`request_field`] and [`Connection::write_forwarded`] describe all that happens to a head in normal form.
    pub fn allows_normal_form(&self) -> bool {
        // Without `..`, so that a new setting must be judged here.
        let Connection {
            trusted,
            // The ID is added after sanitizing.
            generates_request_id: _,
            tls: _,
            underscores: _,
            hidden_dots: _,
            max_head: _,
            address: _,
            port: _,
            port_number: _,
            is_tls_offloaded: _,
            is_implicit: _,
        } = self;
        !trusted
    }

    /// Records that the connection was accepted for an implicit route.
    pub fn set_implicit(&mut self) {
        self.is_implicit = true;
    }

    /// The mark for a request in normal form, if it is on an implicit route. Such a request gets no forwarded headers.
    #[inline]
    pub fn implicit_mark(&self) -> Option<UnverifiedProxyHeaders> {
        self.is_implicit.then_some(UnverifiedProxyHeaders { inspection: Inspection::Nothing, port: Some(self.port()) })
    }

    /// Appends the lines of the `X-Forwarded-*` headers for a request with this value of `Host`.
    #[inline]
    pub fn write_forwarded(&self, host: &[u8], head: &mut Vec<u8>) {
        head.extend_from_slice(b"x-forwarded-for: ");
        head.extend_from_slice(self.address.as_bytes());
        head.extend_from_slice(b"\r\nx-forwarded-proto: ");
        head.extend_from_slice(self.scheme().as_bytes());
        head.extend_from_slice(b"\r\nx-forwarded-host: ");
        head.extend_from_slice(host);
        head.extend_from_slice(b"\r\nx-forwarded-port: ");
        head.extend_from_slice(self.port.as_bytes());
        head.extend_from_slice(b"\r\n");
    }
}
