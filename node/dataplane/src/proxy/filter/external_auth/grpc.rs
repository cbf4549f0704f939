//! The `GRPC` protocol of the `ExternalAuth` filter: Envoy's `ext_authz`, version 3.
//!
//! The call is an ordinary subrequest, so it is balanced, tunnelled and encrypted like any request to the Service.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, TE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Version, request};
use meshgate_core::snapshot::{BackendTarget, ExternalAuth, StandardAuth};
use meshgate_proto::ext_authz as pb;
use prost::Message;

use super::grpc_fields as fields;
use super::verdict::{Admission, Verdict};
use crate::proxy::exchange::grpc::append_action::{ADD_IF_ABSENT, OVERWRITE_IF_EXISTS, OVERWRITE_IF_EXISTS_OR_ADD};
use crate::proxy::exchange::grpc::{GrpcProtocol, messages};
use crate::proxy::filter::{FilteredRequest, Routed};
use crate::proxy::upstream::subrequest::FullResponse;

const CHECK: &str = "/envoy.service.auth.v3.Authorization/Check";

/// The most headers that are taken from one list of a response.
const MAX_HEADERS: usize = meshgate_core::sanitize::HEADER_LINES;

/// The call to the service. Returns `None` if the filter has no valid backend.
pub(super) fn check_request(
    auth: &ExternalAuth,
    standard: &StandardAuth,
    request: &FilteredRequest<'_>,
    body: Option<Bytes>,
) -> Option<(request::Parts, Bytes)> {
    let authority = match auth.target.as_ref()? {
        BackendTarget::Service { service, port } => format!("{}.{}:{port}", service.name, service.namespace),
        BackendTarget::External(target) if target.host.contains(':') => format!("[{}]:{}", target.host, target.port),
        BackendTarget::External(target) => format!("{}:{}", target.host, target.port),
        BackendTarget::Invalid { .. } => return None,
    };
    let call = Request::post(CHECK).header(HOST, authority).header(CONTENT_TYPE, "application/grpc");
    let (head, ()) = call.header(TE, "trailers").body(()).ok()?.into_parts();
    let message = pb::CheckRequest { attributes: Some(attributes(standard, request, body)) };
    let more =
        fields::CheckRequest::new(principal(request.routed).unwrap_or_default(), request_id(&request.parts.headers));
    let mut encoded = message.encode_to_vec();
    more.encode(&mut encoded).ok()?;
    Some((head, messages::frame(&encoded)?))
}

/// The identity in the client's certificate, as Envoy picks it: the first URI, else the first DNS name, else the subject.
fn principal(routed: Routed<'_>) -> Option<String> {
    let certificate = routed.connection.certificate.as_ref()?;
    let uri = certificate.names.iter().find(|name| name.contains(':'));
    let dns_name = || certificate.names.iter().find(|name| !name.contains('@'));
    Some(uri.or_else(dns_name).unwrap_or(&certificate.subject).clone())
}

fn request_id(headers: &HeaderMap) -> String {
    let sent = headers.get("x-request-id").and_then(|id| id.to_str().ok());
    sent.map_or_else(|| rand::random::<u64>().to_string(), str::to_owned)
}

fn attributes(standard: &StandardAuth, request: &FilteredRequest<'_>, body: Option<Bytes>) -> pb::AttributeContext {
    let connection = request.routed.connection;
    let peer = |address: SocketAddr| {
        let socket =
            pb::SocketAddress { address: address.ip().to_canonical().to_string(), port_value: address.port().into() };
        Some(pb::Peer { address: Some(pb::Address { socket_address: Some(socket) }) })
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let time = pb::Timestamp { seconds: now.as_secs().cast_signed(), nanos: now.subsec_nanos().cast_signed() };
    pb::AttributeContext {
        source: peer(SocketAddr::new(connection.client_address(&request.parts.headers), connection.client.port())),
        destination: peer(connection.dialled),
        request: Some(pb::Request { time: Some(time), http: Some(http_request(standard, request, body)) }),
        tls_session: connection.sni.clone().map(|sni| pb::TlsSession { sni }),
    }
}

fn http_request(standard: &StandardAuth, request: &FilteredRequest<'_>, body: Option<Bytes>) -> pb::HttpRequest {
    let (Routed { connection, canonical, .. }, sent) = (request.routed, &request.parts.headers);
    let declared = || meshgate_http::declared_length(sent)?.try_into().ok();
    let mut described = pb::HttpRequest {
        method: request.parts.method.to_string(),
        path: request.normalized_target(),
        host: canonical.authority().into_owned(),
        scheme: connection.scheme(sent).to_owned(),
        size: body.as_ref().and_then(|body| body.len().try_into().ok()).or_else(declared).unwrap_or(-1),
        protocol: match request.parts.version {
            Version::HTTP_3 => "HTTP/3",
            Version::HTTP_2 => "HTTP/2",
            Version::HTTP_10 => "HTTP/1.0",
            _ => "HTTP/1.1",
        }
        .to_owned(),
        ..pb::HttpRequest::default()
    };
    // Services that were written for Envoy read these pseudo-headers.
    let pb::HttpRequest { method, path, host, scheme, .. } = &described;
    let pseudo = [(":method", method), (":path", path), (":authority", host), (":scheme", scheme)];
    let mut headers: HashMap<_, _> = pseudo.into_iter().map(|(name, value)| (name.to_owned(), value.clone())).collect();
    let allowed = &standard.request_headers;
    for name in sent.keys().filter(|name| allowed.is_empty() || allowed.iter().any(|it| it == name.as_str())) {
        let values: Vec<_> = sent.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
        headers.insert(name.to_string(), if name == HOST { host.clone() } else { values.join(",") });
    }
    described.headers = headers;
    let body = body.unwrap_or_default();
    match str::from_utf8(&body) {
        Ok(text) if GrpcProtocol::of(sent).is_none() => described.body = text.to_owned(),
        _ => described.raw_body = body,
    }
    described
}

/// The meaning of the service's response. Returns `None` if the call failed, or if the response decides nothing.
pub(super) fn verdict(FullResponse { head, body, trailers }: FullResponse, sent: &HeaderMap) -> Option<Verdict> {
    if head.status != StatusCode::OK || trailers?.get("grpc-status")? != "0" {
        return None;
    }
    let message = messages::message(body.as_ref()?)?;
    let response = pb::CheckResponse::decode(message).ok()?;
    match (response.status.map(|status| status.code), response.denied_response, response.ok_response) {
        (None, None, None) => None,
        (None | Some(0), None, changes) => {
            let more = fields::CheckResponse::decode(message).ok()?.ok_response.unwrap_or_default();
            Some(Verdict::Admit(Box::new(admission(changes.unwrap_or_default(), more, sent)?)))
        }
        (_, denied, _) => {
            let denied = denied.unwrap_or_default();
            let code = denied.status.and_then(|status| u16::try_from(status.code).ok());
            let status = code.filter(|code| (200..600).contains(code)).and_then(|code| StatusCode::from_u16(code).ok());
            let headers = header_map(&denied.headers)?;
            Some(Verdict::Deny { status: status.unwrap_or(StatusCode::FORBIDDEN), headers, body: denied.body.into() })
        }
    }
}

/// `sent` are the headers of the request.
fn admission(changes: pb::OkResponse, more: fields::OkResponse, sent: &HeaderMap) -> Option<Admission> {
    if changes.headers.len().max(changes.response_headers_to_add.len()).max(more.query_parameters_to_set.len())
        > MAX_HEADERS
    {
        return None;
    }
    let mut admission = Admission {
        remove: changes.headers_to_remove,
        remove_parameters: changes.query_parameters_to_remove,
        set_parameters: more.query_parameters_to_set.into_iter().map(|it| (it.key, it.value)).collect(),
        ..Admission::default()
    };
    for (option, more) in changes.headers.chunks(1).zip(&more.headers) {
        for (name, value) in &header_map(option)? {
            match (appends(option), more.append_action) {
                (Some(true), _) => admission.append.append(name, value.clone()),
                (None, ADD_IF_ABSENT) if sent.contains_key(name) => false,
                (None, OVERWRITE_IF_EXISTS) if !sent.contains_key(name) => false,
                _ => admission.set.append(name, value.clone()),
            };
        }
    }
    for (option, more) in changes.response_headers_to_add.chunks(1).zip(&more.response_headers_to_add) {
        for (name, value) in &header_map(option)? {
            let action = if appends(option) == Some(false) { OVERWRITE_IF_EXISTS_OR_ADD } else { more.append_action };
            if matches!(action, OVERWRITE_IF_EXISTS | OVERWRITE_IF_EXISTS_OR_ADD) {
                admission.updates_for_client.insert(name, value.clone());
            }
            match action {
                OVERWRITE_IF_EXISTS => false,
                ADD_IF_ABSENT | OVERWRITE_IF_EXISTS_OR_ADD => admission.defaults_for_client.append(name, value.clone()),
                _ => admission.for_client.append(name, value.clone()),
            };
        }
    }
    Some(admission)
}

fn appends(option: &[pb::HeaderOption]) -> Option<bool> {
    Some(option.first()?.append?.value)
}

/// Returns `None` if a header is invalid: skipping it would leave the client's value in its place. Pseudo-headers cannot
/// be changed, and are ignored.
fn header_map(options: &[pb::HeaderOption]) -> Option<HeaderMap> {
    if options.len() > MAX_HEADERS {
        return None;
    }
    let mut headers = HeaderMap::new();
    for header in options.iter().filter_map(|option| option.header.as_ref()).filter(|it| !it.key.starts_with(':')) {
        let value = if header.raw_value.is_empty() { header.value.as_bytes() } else { &header.raw_value };
        headers.append(HeaderName::try_from(&header.key).ok()?, HeaderValue::from_bytes(value.trim_ascii()).ok()?);
    }
    Some(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decide(body: &'static [u8], grpc_status: &'static str) -> Option<Verdict> {
        let trailers = [(HeaderName::from_static("grpc-status"), HeaderValue::from_static(grpc_status))];
        let (head, ()) = http::Response::new(()).into_parts();
        verdict(
            FullResponse { head, body: Some(Bytes::from_static(body)), trailers: Some(trailers.into_iter().collect()) },
            &HeaderMap::new(),
        )
    }

    #[test]
    fn query_parameters_and_append_actions_are_read() {
        // `ok_response` with the header `a: b` to add if absent, and the parameter `t=x`.
        let response =
            b"\0\0\0\0\x18\x0a\0\x1a\x14\x12\x0a\x0a\x06\x0a\x01a\x12\x01b\x18\x01\x3a\x06\x0a\x01t\x12\x01x";
        let Some(Verdict::Admit(admission)) = decide(response, "0") else { unreachable!("it admits") };
        assert_eq!(admission.set["a"], "b");
        assert_eq!(admission.set_parameters, [("t".to_owned(), "x".to_owned())]);

        let message = messages::message(response).unwrap();
        let changes = pb::CheckResponse::decode(message).unwrap().ok_response.unwrap();
        let more = fields::CheckResponse::decode(message).unwrap().ok_response.unwrap();
        let sent = HeaderMap::from_iter([(HeaderName::from_static("a"), HeaderValue::from_static("own"))]);
        assert!(super::admission(changes, more, &sent).unwrap().set.is_empty());
    }

    #[test]
    fn only_a_complete_message_with_the_status_ok_admits() {
        assert!(matches!(decide(b"\0\0\0\0\x02\x0a\0", "0"), Some(Verdict::Admit(_))));
        let permission_denied = decide(b"\0\0\0\0\x04\x0a\x02\x08\x07", "0");
        assert!(matches!(permission_denied, Some(Verdict::Deny { status: StatusCode::FORBIDDEN, .. })));
        assert!(decide(b"\0\0\0\0\x02\x0a\0", "13").is_none(), "the call failed");
        for broken in [&b""[..], b"\0\0\0\0\0", b"\x01\0\0\0\x02\x0a\0", b"\0\0\0\0\x04\x0a\0", b"\0\0\0\0\x01\xff"] {
            assert!(decide(broken, "0").is_none(), "{broken:?}");
        }
    }
}
