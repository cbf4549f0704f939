//! Protocol upgrades (RFC 9110 7.8): prepares the request and validates the response.
//!
//! Inside the proxy, every upgrade is an HTTP/1.1 `Upgrade`. The edge and the pool translate to and from extended
//! CONNECT (RFC 8441).

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use h2::ext::Protocol;
use http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE};
use http::{HeaderMap, HeaderValue, Method, StatusCode, request, response};
use meshgate_core::header_value;
use meshgate_core::sanitize::Canonical;
use meshgate_http::relay::Upgraded;

use crate::proxy::local_reply::{self, LocalReply};

/// The `Upgrade` token of WebSockets, which need extra handshake headers.
pub const WEBSOCKET: &str = "websocket";

/// The GUID that is appended to a WebSocket key before hashing (RFC 6455 1.3).
const ACCEPT_SALT: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Adds the upgrade headers to `parts` if the client made a valid upgrade request. Otherwise the request is forwarded
/// as a plain one, because a server may ignore `Upgrade` (RFC 9110 7.8).
pub(crate) fn prepare_request(canonical: &Canonical, parts: &mut request::Parts, can_upgrade: bool) {
    let extended_connect = !parts.extensions.is_empty() && is_extended_connect(parts);
    if extended_connect {
        let key = STANDARD.encode(rand::random::<[u8; 16]>());
        if let Ok(key) = HeaderValue::try_from(key) {
            parts.headers.insert(SEC_WEBSOCKET_KEY, key);
        }
    }
    let protocol = if extended_connect { Some(WEBSOCKET) } else { canonical.upgrade.as_deref() };
    let Some(protocol) = protocol.filter(|protocol| can_upgrade && is_valid_request(protocol, parts)) else { return };
    if let Some(protocol) = header_value::from_text(protocol) {
        parts.headers.insert(UPGRADE, protocol);
        parts.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
}

/// Whether the client used extended CONNECT.
fn is_extended_connect(parts: &request::Parts) -> bool {
    parts.extensions.get::<Protocol>().is_some()
}

/// Whether the upgrade request is valid. A WebSocket needs GET and its handshake headers (RFC 6455 4.1).
fn is_valid_request(protocol: &str, parts: &request::Parts) -> bool {
    let once = |name| {
        let mut lines = parts.headers.get_all(name).iter();
        lines.next().is_some() && lines.next().is_none()
    };
    let websocket = || parts.method == Method::GET && once(SEC_WEBSOCKET_KEY) && once(SEC_WEBSOCKET_VERSION);
    protocol != WEBSOCKET || websocket()
}

/// Validates a response before it is sanitized. Returns the upgraded stream if the pod switched to the requested
/// protocol.
///
/// # Errors
/// The pod switched to another protocol, or without being asked. Or it sent a 2xx for an extended CONNECT, which the
/// client would mistake for a successful upgrade.
pub(crate) fn validate_response(
    request: &request::Parts,
    parts: &mut response::Parts,
) -> Result<Option<Upgraded>, LocalReply> {
    if parts.status != StatusCode::SWITCHING_PROTOCOLS {
        let switches = parts.status.is_success() && !request.extensions.is_empty() && is_extended_connect(request);
        return if switches { Err(local_reply::UPGRADE_REFUSED) } else { Ok(None) };
    }
    let Some(protocol) = request.headers.get(UPGRADE) else {
        tracing::debug!("backend switched protocols without an upgrade request");
        return Err(local_reply::RESPONSE_REFUSED);
    };
    let same = single_upgrade_header(&parts.headers)
        .is_some_and(|switched| switched.as_bytes().trim_ascii().eq_ignore_ascii_case(protocol.as_bytes()));
    let accepted = !is_extended_connect(request) || accepts(&request.headers, &parts.headers);
    match parts.extensions.remove::<Upgraded>() {
        Some(upgraded) if same && accepted => Ok(Some(upgraded)),
        _ => Err(local_reply::UPGRADE_REFUSED),
    }
}

fn single_upgrade_header(headers: &HeaderMap) -> Option<&HeaderValue> {
    let mut lines = headers.get_all(UPGRADE).iter();
    lines.next().filter(|_| lines.next().is_none())
}

fn accepts(request: &HeaderMap, response: &HeaderMap) -> bool {
    request.get(SEC_WEBSOCKET_KEY).and_then(accept) == response.get(SEC_WEBSOCKET_ACCEPT).cloned()
}

/// The `Sec-WebSocket-Accept` value for a key (RFC 6455 4.2.2).
pub(crate) fn accept(key: &HeaderValue) -> Option<HeaderValue> {
    let mut hash = digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY);
    hash.update(key.as_bytes());
    hash.update(ACCEPT_SALT);
    HeaderValue::try_from(STANDARD.encode(hash.finish())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_to_a_key_is_that_of_the_standard() {
        let key = HeaderValue::from_static("dGhlIHNhbXBsZSBub25jZQ==");
        assert_eq!(accept(&key).unwrap(), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    fn asking(method: Method, fields: &[(&'static str, &'static str)], upgrade: Option<&str>) -> bool {
        let (mut parts, ()) = http::Request::builder().method(method).body(()).unwrap().into_parts();
        for (name, value) in fields {
            parts.headers.append(*name, HeaderValue::from_static(value));
        }
        let upgrade = upgrade.map(str::to_owned);
        let canonical =
            Canonical { host: "s".into(), port: None, path: "/".into(), query: None, upgrade, waits: false };
        prepare_request(&canonical, &mut parts, true);
        parts.headers.contains_key(UPGRADE)
    }

    #[test]
    fn only_a_whole_request_to_switch_is_one() {
        let key = ("sec-websocket-key", "k");
        let version = ("sec-websocket-version", "13");
        assert!(asking(Method::GET, &[key, version], Some("websocket")));
        assert!(asking(Method::GET, &[], Some("spdy/3.1")));
        assert!(asking(Method::POST, &[], Some("spdy/3.1")), "as `kubectl exec` does");
        assert!(!asking(Method::POST, &[key, version], Some("websocket")));
        assert!(!asking(Method::GET, &[key], Some("websocket")));
        assert!(!asking(Method::GET, &[version], Some("websocket")));
        assert!(!asking(Method::GET, &[key, key, version], Some("websocket")));
        assert!(!asking(Method::GET, &[key, version], None));
    }
}
