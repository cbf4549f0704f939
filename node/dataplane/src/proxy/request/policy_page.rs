//! The error pages of a RoutePolicy. Unlike those of an Ingress, they replace only the body: the status, the reason and
//! headers such as `Retry-After` stay.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use meshgate_core::snapshot::{BackendTarget, ErrorBackend, ErrorPage, PageContent};
use meshgate_http::replay::{self, Replay};

use super::error_page;
use crate::proxy::exchange::grpc::GrpcProtocol;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::filter::{FilteredRequest, Routed};
use crate::proxy::upstream::retry::Purpose;
use crate::proxy::upstream::subrequest::{FullResponse, SendOptions, Subrequest, send};

/// The longest wait for a page from a backend.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The largest page that is taken from a backend.
const MAX_PAGE: usize = 256 * 1024;

/// The client's headers that the page's backend gets. It may belong to another team, so credentials are not among them.
const FORWARDED: [&str; 7] =
    ["accept", "accept-language", "user-agent", "x-request-id", "x-forwarded-for", "x-forwarded-proto", "traceparent"];

/// The headers that describe the body that is replaced.
const OF_OLD_BODY: [&str; 9] = [
    "content-encoding",
    "content-language",
    "content-disposition",
    "content-digest",
    "repr-digest",
    "content-md5",
    "etag",
    "last-modified",
    "trailer",
];

/// Puts the page into the response. If its backend fails, the response stays as it is.
pub(super) async fn replace(request: &FilteredRequest<'_>, page: &ErrorPage, response: &mut Response<ResponseBody>) {
    // A gRPC client cannot read a page.
    if GrpcProtocol::of(&request.parts.headers).is_some() {
        return;
    }
    let (found, varies) = match &page.content {
        PageContent::Inline(bodies) => {
            let chosen = choose(bodies, &request.parts.headers);
            (chosen.map(|(content_type, body)| (content_type.clone(), Bytes::from(body.clone()))), bodies.len() > 1)
        }
        PageContent::Backend(target) => (fetch(request, target, response.status()).await, true),
    };
    let Some((content_type, body)) = found else { return };
    let headers = response.headers_mut();
    for name in OF_OLD_BODY {
        headers.remove(name);
    }
    headers.remove(header::TRANSFER_ENCODING);
    headers.insert(header::CONTENT_TYPE, content_type);
    headers.insert(header::CONTENT_LENGTH, body.len().into());
    if varies {
        headers.append(header::VARY, HeaderValue::from_static("Accept"));
    }
    response.body_mut().replace(if request.parts.method == Method::HEAD { Bytes::new() } else { body });
}

/// The content type and body of the backend's page. A redirect, or an error of the backend itself, is no page.
async fn fetch(
    request: &FilteredRequest<'_>,
    target: &BackendTarget,
    status: StatusCode,
) -> Option<(HeaderValue, Bytes)> {
    let Routed { local, connection, view, matched, .. } = request.routed;
    let mut sent = HeaderMap::new();
    for name in FORWARDED {
        for value in request.parts.headers.get_all(name) {
            sent.append(HeaderName::from_static(name), value.clone());
        }
    }
    let (service_name, service_port) = match matched.action.backends.first().map(|backend| &backend.target) {
        Some(BackendTarget::Service { service, port }) => (service.name.to_string(), port.to_string()),
        _ => Default::default(),
    };
    let backend = ErrorBackend { target: target.clone(), service_name, service_port };
    let (mut parts, ()) = Request::new(()).into_parts();
    // Without the query, which may hold a token.
    let path = request.routed.canonical.path.as_bytes();
    parts.headers = error_page::headers(request.routed, &sent, (status.as_u16(), path), &backend);
    let subrequest = Subrequest {
        local: Arc::clone(local),
        connection: Arc::clone(connection),
        view: Arc::clone(view),
        target: backend.target,
        rpc: false,
        parts,
        body: Replay::new(replay::empty(), &local.context().retained),
    };
    let options = SendOptions { expected_status: Some(status), ..SendOptions::new(Purpose::Request, PAGE_TIMEOUT) };
    let response = send(&subrequest, options).await.ok()?;
    let head = &response.head;
    if ![StatusCode::OK, status].contains(&head.status) || head.headers.contains_key(header::CONTENT_ENCODING) {
        return None;
    }
    let FullResponse { head, body, .. } = response.collect(MAX_PAGE).await.ok()?;
    let content_type = head.headers.get(header::CONTENT_TYPE).cloned();
    Some((content_type.unwrap_or(HeaderValue::from_static("text/plain; charset=utf-8")), body?))
}

/// The body that the client likes best (RFC 9110 12.5.1). If it likes several equally, or none, the first.
fn choose<'p>(bodies: &'p [(HeaderValue, String)], request: &HeaderMap) -> Option<&'p (HeaderValue, String)> {
    bodies
        .iter()
        .min_by_key(|(content_type, _)| Reverse(preference(content_type.to_str().unwrap_or_default(), request)))
}

/// The quality in thousandths of the most specific range that covers a content type, and how specific that range is.
fn preference(content_type: &str, request: &HeaderMap) -> Option<(u16, u8)> {
    let (kind, subtype) = content_type.split(';').next()?.trim().split_once('/')?;
    let ranges =
        request.get_all(header::ACCEPT).iter().filter_map(|line| line.to_str().ok()).flat_map(|it| it.split(','));
    let matching = ranges.filter_map(|range| {
        let mut parameters = range.split(';').map(str::trim);
        let specificity = match parameters.next()?.split_once('/')? {
            ("*", "*") => 0,
            (first, "*") if first.eq_ignore_ascii_case(kind) => 1,
            (first, second) if first.eq_ignore_ascii_case(kind) && second.eq_ignore_ascii_case(subtype) => 2,
            _ => return None,
        };
        let weight = parameters.find_map(|parameter| parameter.strip_prefix(['q', 'Q'])?.strip_prefix('='));
        let quality = weight.map_or(Some(1.0), |weight| weight.parse::<f32>().ok())?;
        Some((specificity, (quality.clamp(0.0, 1.0) * 1000.0).round() as u16))
    });
    matching.max().filter(|(_, quality)| *quality > 0).map(|(specificity, quality)| (quality, specificity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_chooses_a_body() {
        let bodies = [("text/html; charset=utf-8", "html"), ("application/json", "json")]
            .map(|(content_type, body)| (HeaderValue::from_static(content_type), body.to_owned()));
        let cases = [
            ("*/*", "html"),
            ("application/json", "json"),
            ("APPLICATION/*", "json"),
            ("application/json, text/plain, */*", "json"),
            ("text/html,application/xml;q=0.9,*/*;q=0.8", "html"),
            ("text/html;q=0.5, application/json;q=0.6", "json"),
            ("text/html;q=0, */*", "json"),
            ("image/png", "html"),
            ("application/json;q=x, ;,/", "html"),
        ];
        for (accept, expected) in cases {
            let request = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static(accept))]);
            assert_eq!(choose(&bodies, &request).unwrap().1, expected, "{accept}");
        }
        assert_eq!(choose(&bodies, &HeaderMap::new()).unwrap().1, "html");
    }
}
