//! HTTP/1.1 requests, as the server reads them from a client's connection.
//!
//! - The parsed requests do not depend on how the stream is split into reads.
//! - No accepted request exceeds a limit.
//! - A request that passes `sanitize` has the body length that it declares. Encoded for an upstream, it parses as
//!   exactly one request with the same content, so nothing can be smuggled inside it.
//! - What telemetry reads from a rejected head is short and printable, and has no password, query or body in it.
//! - Removing the login cookies leaves exactly the other cookies.

use std::net::Ipv4Addr;

use http::header::CONTENT_LENGTH;
use http::{Response, request};
use meshgate_core::{credential, sanitize};
use meshgate_http::h1::{MAX_FIELDS, MAX_HEAD, MAX_TARGET};

use crate::http_peer::{self, ParsedRequest, field_bytes, without_framing};
use crate::rejected_head;
use crate::stream::{Stream, long_seed, seed};

/// Checks one input.
pub fn check(input: &[u8]) {
    let Some(stream) = Stream::from_input(input) else { return };
    rejected_head::check_input(&stream.bytes);
    let [whole, split] = [stream.whole(), stream.split()].map(|reads| http_peer::serve(reads, Response::default()));
    assert_eq!((whole.requests.len(), whole.rejected), (split.requests.len(), split.rejected));
    for (request, other) in whole.requests.iter().zip(&split.requests) {
        let (head, body) = (&request.head, &request.body);
        assert_eq!((&head.method, &head.uri, head.version), (&other.head.method, &other.head.uri, other.head.version));
        assert_eq!((&head.headers, body), (&other.head.headers, &other.body));
        assert!(head.uri.path().len() <= MAX_TARGET);
        assert!(head.headers.keys_len() <= MAX_FIELDS && field_bytes(&head.headers) <= MAX_HEAD);
        rejected_head::check_parts(head);
        check_cookies(head);
        if body.complete {
            check_forwarding(request);
        }
    }
}

fn check_cookies(head: &request::Parts) {
    let is_login = |name: &[u8]| {
        let has_prefix = |kind: &str| {
            ["", "__Host-", "__Secure-"].iter().any(|prefix| name.starts_with(format!("{prefix}{kind}").as_bytes()))
        };
        has_prefix(credential::SESSION_COOKIE) || has_prefix(credential::STATE_COOKIE)
    };
    let mut stripped = head.clone();
    credential::remove_login_cookies(&mut stripped.headers);
    let others = Vec::from_iter(credential::cookies(head).filter(|(name, _)| !is_login(name)));
    assert_eq!(Vec::from_iter(credential::cookies(&stripped)), others);
}

fn check_forwarding(ParsedRequest { head, body }: &ParsedRequest) {
    let mut head = head.clone();
    let connection = sanitize::Connection::new(Ipv4Addr::LOCALHOST.into(), 80);
    let Ok(canonical) = sanitize::request(&mut head, &connection) else { return };
    if let Some(declared) = head.headers.get(CONTENT_LENGTH) {
        assert_eq!(declared.to_str().ok().and_then(|digits| digits.parse().ok()), Some(body.data.len()));
    }
    if http_peer::is_near_limit(&head.headers, body) || head.method.as_str().len() > 32 {
        return;
    }
    let target = canonical.path + &canonical.query.map(|query| format!("?{query}")).unwrap_or_default();
    if target.len() > 8 * 1024 {
        return;
    }
    head.extensions.clear();
    head.uri = target.parse().expect("the canonical target is a URI");
    let upstream = http_peer::serve(vec![http_peer::encode_request(&head, body)], Response::default());
    assert_eq!((upstream.requests.len(), upstream.rejected), (1, false));
    let forwarded = &upstream.requests[0];
    assert_eq!((&forwarded.head.method, &forwarded.head.uri), (&head.method, &head.uri));
    assert_eq!(without_framing(&forwarded.head.headers), without_framing(&head.headers));
    http_peer::assert_same_body(&forwarded.body, body);
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    vec![
        seed("\r\nGET /a/../%62?c=d HTTP/1.1\r\nHost: a:80\r\nCookie: a\r\nCookie: b\r\nX_Y: z\r\n\r\n"),
        seed("GET http://[::1]/b HTTP/1.0\r\nHost: [::1]\r\nConnection: keep-alive\r\n\r\nGET / HTTP/2.0\r\n\r\n"),
        seed("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nabOPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n"),
        seed("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\na"),
        seed("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\nab\r\n0\r\nA: b\r\n\r\n"),
        seed("GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade, te\r\nUpgrade: websocket\r\nTE: trailers\r\n\r\n"),
        seed(format!("GET / HTTP/1.1\r\nHost: a\r\n{}\r\n", "A:\r\n".repeat(MAX_FIELDS - 1))),
        seed("GET https://user:pa/ss@A.:1/b?c#d HTTP/1.1\r\nHost: user@[::1]:80\r\n\r\n"),
        seed("GET / HTTP/1.1\r\nHost: a\r\nCookie: a = b;; __Host-meshgate-login-c=d\r\nCookie: e=f=g; h\r\n\r\n"),
        long_seed("GET /", MAX_HEAD - 27, " HTTP/1.1\r\nHost: a\r\n\r\n"),
        long_seed("GET / HTTP/1.1\r\nA: ", MAX_HEAD - 23, "\r\n\r\n"),
    ]
}
