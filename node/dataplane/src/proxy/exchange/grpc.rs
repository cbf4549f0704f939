//! gRPC support: client deadlines, and local replies in the form that gRPC clients understand. That is a
//! "Trailers-Only" response for gRPC over HTTP/2, and a trailers frame for gRPC-Web.

pub(crate) mod append_action;
pub(crate) mod messages;
mod web;

use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use meshgate_core::snapshot::Timeouts;

use super::response_body::ResponseBody;

pub(crate) use web::Decoded;
pub(crate) use web::{Encoder, GrpcWeb};

const GRPC: &[u8] = b"application/grpc";
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The gRPC status of a request that exceeds a rate limit or a size limit.
const RESOURCE_EXHAUSTED: u16 = 8;

/// The message of a call whose pod has reset its stream.
pub(super) const RESET_MESSAGE: &str = "the backend reset the stream";

/// The extension of a local reply to a request whose pod has reset its stream with this code.
#[derive(Clone, Copy)]
pub(crate) struct PodReset(pub u32);

impl PodReset {
    /// The status that a gRPC client reports for the reset, by gRPC's specification for HTTP/2.
    pub(super) fn grpc_code(self) -> u16 {
        match Reason::from(self.0) {
            Reason::CANCEL => 1,
            Reason::INADEQUATE_SECURITY => 7,
            Reason::ENHANCE_YOUR_CALM => RESOURCE_EXHAUSTED,
            Reason::REFUSED_STREAM => 14,
            _ => 13,
        }
    }
}

/// The gRPC variant that a content type names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GrpcVariant {
    /// gRPC itself.
    Grpc,
    /// gRPC-Web.
    Web,
    /// gRPC-Web encoded in base64.
    WebText,
}

/// Whether a content type may name a variant of gRPC.
pub(crate) fn may_be_grpc(content_type: &[u8]) -> bool {
    content_type.get(..GRPC.len()).is_some_and(|start| start.eq_ignore_ascii_case(GRPC))
}

/// Splits a content type into its gRPC variant and its suffix, such as `+proto`.
fn parse_content_type(value: &HeaderValue) -> Option<(GrpcVariant, &[u8])> {
    let rest = value.as_bytes().get(GRPC.len()..).filter(|_| may_be_grpc(value.as_bytes()))?;
    let families: [(&[u8], GrpcVariant); 3] =
        [(b"-web-text", GrpcVariant::WebText), (b"-web", GrpcVariant::Web), (b"", GrpcVariant::Grpc)];
    families.into_iter().find_map(|(name, family)| {
        let (found, format) = rest.split_at_checked(name.len())?;
        let ends = matches!(format.first(), None | Some(b'+' | b';' | b' ' | b','));
        (found.eq_ignore_ascii_case(name) && ends).then_some((family, format))
    })
}

/// The headers that carry the status of a call.
fn status_fields() -> [HeaderName; 3] {
    [GRPC_STATUS, GRPC_MESSAGE, HeaderName::from_static("grpc-status-details-bin")]
}

/// The protocol of a gRPC call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum GrpcProtocol {
    /// Native gRPC: HTTP/2 with trailers.
    Grpc,
    /// gRPC-Web, as browsers use it.
    Web(GrpcWeb),
}

impl GrpcProtocol {
    /// Detects the protocol from the request headers. Returns `None` if the request is not a gRPC call.
    pub(crate) fn of(headers: &HeaderMap) -> Option<GrpcProtocol> {
        let (family, _) = parse_content_type(headers.get(CONTENT_TYPE)?)?;
        if family == GrpcVariant::Grpc { Some(GrpcProtocol::Grpc) } else { GrpcWeb::of(headers).map(GrpcProtocol::Web) }
    }
}

/// Shortens the rule's request timeout to the client's `grpc-timeout`, if that is shorter.
pub(crate) fn timeouts(mut timeouts: Timeouts, headers: &HeaderMap) -> Timeouts {
    let requested = headers.get(GRPC_TIMEOUT).and_then(|value| parse_timeout(value.as_bytes()));
    if let Some(requested) = requested {
        let of_rule = timeouts.request.filter(|of_rule| !of_rule.is_zero());
        timeouts.request = Some(of_rule.map_or(requested, |of_rule| of_rule.min(requested)));
    }
    timeouts
}

/// Parses `TimeoutValue TimeoutUnit`: at most eight digits and one letter. Zero becomes one nanosecond, because a zero
/// timeout would mean no timeout.
fn parse_timeout(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    if digits.is_empty() || digits.len() > 8 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number = digits.iter().fold(0_u64, |number, digit| number * 10 + u64::from(digit - b'0'));
    let timeout = match unit {
        b'H' => Duration::from_secs(number * 3600),
        b'M' => Duration::from_secs(number * 60),
        b'S' => Duration::from_secs(number),
        b'm' => Duration::from_millis(number),
        b'u' => Duration::from_micros(number),
        b'n' => Duration::from_nanos(number),
        _ => return None,
    };
    Some(timeout.max(Duration::from_nanos(1)))
}

/// Whether a response ends a gRPC call in its head. The client takes every header of such a response for a trailer.
pub(crate) fn is_trailers_only(response: &Response<ResponseBody>) -> bool {
    http_body::Body::is_end_stream(response.body()) && response.headers().contains_key(GRPC_STATUS)
}

/// The trailers that end a call after its response head.
pub(super) fn failure_trailers(code: u16, message: &'static str) -> HeaderMap {
    HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from(code)), (GRPC_MESSAGE, HeaderValue::from_static(message))])
}

/// Converts a local error reply into a gRPC status. A backend's response gets a status only if it is cut short.
pub(crate) fn to_grpc_reply(call: GrpcProtocol, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
    response.body_mut().keep_grpc_metadata();
    let status = response.status();
    if !status.is_client_error() && !status.is_server_error() {
        let variant = response.headers().get(CONTENT_TYPE).and_then(parse_content_type).map(|(variant, _)| variant);
        // gRPC-Web has its status in the body, where it would be read as the rest of an incomplete message.
        if variant == Some(GrpcVariant::Grpc) {
            response.body_mut().fail_with_grpc_status();
        }
        return response;
    }
    let reset = response.extensions().get::<PodReset>().copied();
    let code = match reset {
        Some(reset) => reset.grpc_code(),
        None if response.body().local_reason() == Some("rate_limited") => RESOURCE_EXHAUSTED,
        None => grpc_code(status),
    };
    let Some(text) = response.body_mut().local_text() else { return response };
    // The proxy's own texts are printable ASCII, so they are valid header values as they are.
    let message = HeaderValue::from_bytes(reset.map_or(text.trim_ascii(), |_| RESET_MESSAGE.as_bytes())).ok();
    let mut fields = HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from(code))]);
    fields.extend(message.map(|message| (GRPC_MESSAGE, message)));
    *text = match call {
        GrpcProtocol::Grpc => Bytes::new(),
        GrpcProtocol::Web(web) => web.trailers(&fields),
    };
    let length = text.len();
    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    match call {
        GrpcProtocol::Grpc => {
            headers.remove(CONTENT_LENGTH);
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            headers.extend(fields);
        }
        GrpcProtocol::Web(web) => {
            headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
            headers.insert(CONTENT_TYPE, web.content_type(b"+proto"));
        }
    }
    response
}

/// Maps an HTTP status to a gRPC status as a gRPC client would, except for the timeouts, 413 and 500.
pub(super) fn grpc_code(status: StatusCode) -> u16 {
    match status {
        StatusCode::BAD_REQUEST => 13,
        StatusCode::UNAUTHORIZED => 16,
        StatusCode::FORBIDDEN => 7,
        StatusCode::NOT_FOUND => 12,
        StatusCode::PAYLOAD_TOO_LARGE => RESOURCE_EXHAUSTED,
        // A timeout is a 408 while the client has more to send, which is normal in a stream.
        StatusCode::REQUEST_TIMEOUT | StatusCode::GATEWAY_TIMEOUT => 4,
        // 500 means an invalid rule or an unresolved backend, for which `GRPCRouteRule.backendRefs` requires
        // UNAVAILABLE.
        StatusCode::INTERNAL_SERVER_ERROR
        | StatusCode::TOO_MANY_REQUESTS
        | StatusCode::BAD_GATEWAY
        | StatusCode::SERVICE_UNAVAILABLE => 14,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_deadline_shortens_the_rules() {
        let request = |of_rule: Option<u64>, requested: &'static str| {
            let headers = HeaderMap::from_iter([(GRPC_TIMEOUT, HeaderValue::from_static(requested))]);
            let of_rule = Timeouts { request: of_rule.map(Duration::from_millis), ..Timeouts::default() };
            timeouts(of_rule, &headers).request.map(|request| request.as_nanos())
        };
        let cases = [
            (None, "1H", Some(3_600_000_000_000)),
            (None, "99999999H", Some(359_999_996_400_000_000_000)),
            (None, "2M", Some(120_000_000_000)),
            (None, "3S", Some(3_000_000_000)),
            (None, "4m", Some(4_000_000)),
            (None, "5u", Some(5_000)),
            (None, "6n", Some(6)),
            (None, "0n", Some(1)),
            (Some(0), "4m", Some(4_000_000)),
            (Some(3), "4m", Some(3_000_000)),
            (Some(5), "4m", Some(4_000_000)),
        ];
        for (of_rule, requested, expected) in cases {
            assert_eq!(request(of_rule, requested), expected, "{of_rule:?} {requested}");
        }
        for bad in ["", "m", "4", "4x", "-4m", "123456789n", "4 m"] {
            assert_eq!((request(None, bad), request(Some(7), bad)), (None, Some(7_000_000)), "{bad}");
        }
    }
}
