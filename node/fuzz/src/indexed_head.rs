//! HTTP/1.1 messages that stay bytes, against the parser that builds a map and the sanitizer.
//!
//! - A request that is indexed is also accepted as a map. It ends at the same byte, is routed by the same host, path and
//!   query, and gives the pod the same target, fields and body.
//! - On an implicit route, a request also keeps the case of its names, whatever its policies read.
//! - An HTTP/2 request that is indexed is accepted by the sanitizer too, and gives the pod the same target and fields.
//! - A response that is taken as bytes gives the client the same status, fields and body, and leaves the pod's
//!   connection as reusable.
//! - A peer takes every such request and response as bytes again. Whatever a peer takes as bytes is exactly one request
//!   for the parser, with a normal path and no field that depends on the connection.
//! - An exchange that is handed over writes its request once, and returns the same response.

use std::future::poll_fn;
use std::net::Ipv4Addr;

use bytes::{Bytes, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use meshgate_core::sanitize::{self, Inspection};
use meshgate_core::snapshot::InspectedRequest;
use meshgate_http::HeaderCase;
use meshgate_http::h1::{
    Connection, EncodedRequest, IndexedRequest, MAX_FIELDS, MAX_HEAD, Progress, Reply, WholeRequest,
};

use crate::http_peer::{self, Frames, MemorySocket, ParsedRequest, block_on, without_framing};
use crate::stream::{Stream, long_seed, seed};

/// The most bytes that one read takes from a pod.
const ONE_READ: usize = 16 * 1024;

/// Checks one input, as a request and as a response.
pub fn check(input: &[u8]) {
    let Some(stream) = Stream::from_input(input) else { return };
    check_request(&stream.bytes);
    check_http2_request(&stream.bytes);
    check_implicit_request(&stream.bytes);
    check_from_peer(&stream.bytes.clone().into());
    check_from_peer(&WholeRequest::implicit(stream.bytes.clone()));
    if stream.bytes.len() <= ONE_READ {
        let [get, head] = ["GET", "HEAD"].map(|method| Bytes::from(format!("{method} / HTTP/1.1\r\nhost: a\r\n\r\n")));
        for request in [get.clone().into(), head.into(), WholeRequest::implicit(get)] {
            check_response(&request.check().expect("the request is in normal form"), &stream.bytes);
        }
    }
}

/// Parses bytes that must be exactly one request.
fn only_request(bytes: Bytes) -> ParsedRequest {
    let mut served = http_peer::serve(vec![bytes], Response::default());
    assert_eq!((served.requests.len(), served.rejected), (1, false));
    let request = served.requests.remove(0);
    assert!(request.body.complete);
    request
}

fn check_request(bytes: &Bytes) {
    let mut connection = sanitize::Connection::new(Ipv4Addr::LOCALHOST.into(), 80);
    connection.max_head = sanitize::LARGEST_HEAD;
    let mut rest = BytesMut::from(&bytes[..]);
    let Some(indexed) = IndexedRequest::take(&mut rest, &connection) else { return };
    let ParsedRequest { mut head, body } = only_request(bytes.slice(..bytes.len() - rest.len()));
    let (converted, _) = indexed.to_parts().expect("an indexed request converts");
    assert_eq!((&converted.method, &converted.uri, &converted.headers), (&head.method, &head.uri, &head.headers));
    let encoded = indexed.encoded();
    check_index(&indexed, &head.headers);

    let canonical = sanitize::request(&mut head, &connection).expect("the sanitizer accepts an indexed request");
    assert_eq!(
        (indexed.method(), indexed.host(), encoded.body_length),
        (&head.method, &*canonical.host, body.data.len())
    );
    assert_eq!((encoded.path, encoded.query), (&*canonical.path, canonical.query.as_deref()));
    assert!(canonical.upgrade.is_none() && !canonical.waits && head.extensions.is_empty());
    assert!(!InspectedRequest::overrides_method(&head.headers));
    // The forwarded headers can push a head over the limits of the parser that reads it here.
    if !http_peer::is_near_limit(&head.headers, &body) && encoded.bytes.len() < MAX_HEAD / 2 {
        let expected = only_request(http_peer::encode_request(&head, &body));
        let sent = only_request(Bytes::copy_from_slice(encoded.bytes));
        assert_eq!((&sent.head.method, &sent.head.uri), (&expected.head.method, &expected.head.uri));
        assert_eq!((&sent.head.headers, &sent.body), (&head.headers, &body));
        assert_eq!(without_framing(&sent.head.headers), without_framing(&expected.head.headers));
        assert!(check_from_peer(&(&encoded).into()), "a peer takes an encoded request as bytes");
    }
    assert!(WholeRequest::from(&encoded).to_request().is_some(), "a released peer can be sent an indexed request");
    check_edit(&encoded, head.headers);
}

fn check_implicit_request(bytes: &Bytes) {
    let mut connection = sanitize::Connection::new(Ipv4Addr::LOCALHOST.into(), 80);
    connection.set_implicit();
    let Some(indexed) = IndexedRequest::take(&mut BytesMut::from(&bytes[..]), &connection) else { return };
    let (received, _) = indexed.to_parts().expect("an indexed request converts");
    let encoded = indexed.encoded();
    let whole = WholeRequest::from(&encoded);
    let sent = whole.to_request().expect("the bytes are exactly one request");
    for inspection in [Inspection::Nothing, Inspection::Requests, Inspection::Paths] {
        let mut head = received.clone();
        let canonical =
            sanitize::implicit_request(&mut head, &connection, inspection).expect("the sanitizer accepts it");
        assert_eq!((indexed.host(), encoded.path), (&*canonical.host, &*canonical.path));
        assert_eq!((sent.uri(), sent.headers()), (&head.uri, &head.headers));
    }
    let names = sent.extensions().get::<HeaderCase>().expect("the case is recorded").as_bytes();
    for name in names.split_inclusive(|byte| *byte == b':') {
        assert!(bytes.windows(name.len()).any(|spelled| spelled == name), "a name keeps its case");
    }
    assert!(check_from_peer(&whole), "a peer takes an encoded request as bytes");
}

/// Reads a line with a method and a URI, and then lines of `name=value`, as the head of an HTTP/2 request.
fn http2_head(bytes: &[u8]) -> Option<http::request::Parts> {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let (method, uri) = str::from_utf8(lines.next()?).ok()?.split_once(' ')?;
    let mut request = Request::builder().version(Version::HTTP_2).method(method).uri(uri);
    for line in lines {
        let mut halves = line.splitn(2, |byte| *byte == b'=');
        request = request.header(halves.next()?, halves.next()?);
    }
    Some(request.body(()).ok()?.into_parts().0)
}

fn check_http2_request(bytes: &[u8]) {
    let mut connection = sanitize::Connection::new(Ipv4Addr::LOCALHOST.into(), 80);
    // Small, so that inputs reach the limit.
    connection.max_head = 100;
    let Some(mut head) = http2_head(bytes) else { return };
    let Some(indexed) = IndexedRequest::from_map(&head, &connection) else { return };
    let encoded = indexed.encoded();
    let canonical = sanitize::request(&mut head, &connection).expect("the sanitizer accepts an indexed request");
    assert_eq!((indexed.host(), encoded.path), (&*canonical.host, &*canonical.path));
    assert_eq!(encoded.query, canonical.query.as_deref());
    assert!(canonical.upgrade.is_none() && !canonical.waits && head.extensions.is_empty());
    check_index(&indexed, &head.headers);
    let sent = WholeRequest::from(&encoded).to_request().expect("the bytes are exactly one request");
    assert_eq!(
        (sent.method(), sent.uri().path(), sent.uri().query()),
        (&head.method, head.uri.path(), head.uri.query())
    );
    assert_eq!(sent.headers(), &head.headers);
    let needs_map = head.headers.len() > MAX_FIELDS
        || encoded.bytes.contains(&b'\t')
        || !head.method.as_str().bytes().all(|byte| byte.is_ascii_uppercase());
    assert!(needs_map || check_from_peer(&(&encoded).into()));
}

fn check_index(request: &IndexedRequest, headers: &HeaderMap) {
    let value = |name: &str| headers.get(name).map(HeaderValue::as_bytes);
    let authorization = request.encoded().authorization;
    assert_eq!(
        [authorization, request.content_type(), request.user_agent(), request.traceparent(), request.request_id()],
        ["authorization", "content-type", "user-agent", "traceparent", "x-request-id"].map(value)
    );
}

/// Changing a few lines gives the same fields as changing the map of all of them.
fn check_edit(request: &EncodedRequest<'_>, mut all: HeaderMap) {
    let change = |fields: &mut HeaderMap| {
        fields.append("a", HeaderValue::from_static("added"));
        fields.append("b", HeaderValue::from_static("added"));
        fields.remove("x-forwarded-port");
    };
    let mut head = request.edit(|name| matches!(name, b"a" | b"x-forwarded-port"));
    change(&mut head.fields);
    change(&mut all);
    let mut buffer = Vec::new();
    let Some(edited) = request.with(&head, "/new", &mut buffer) else { return };
    let edited = WholeRequest::from(&edited);
    let parsed = edited.to_request().expect("an edited request parses");
    assert_eq!((parsed.uri().path(), parsed.uri().query()), ("/new", request.query));
    assert_eq!((parsed.headers(), edited.body_length()), (&all, request.body_length));
}

/// Returns whether the receiver of a tunnel would write these bytes to a pod as they are.
fn check_from_peer(whole: &WholeRequest) -> bool {
    let Some(checked) = whole.check() else { return false };
    let (head, _) = whole.to_request().expect("a checked request converts").into_parts();
    assert_eq!((&checked.method, checked.path), (&head.method, head.uri.path()));
    assert_eq!(checked.authorization, head.headers.get("authorization").map(HeaderValue::as_bytes));
    assert_eq!(sanitize::path::normalise_with(checked.path, true).ok().as_deref(), Some(checked.path));
    assert!(!InspectedRequest::overrides_method(&head.headers) && !head.headers.contains_key(CONNECTION));
    if checked.bytes.len() < MAX_HEAD / 2 {
        let served = only_request(Bytes::copy_from_slice(checked.bytes));
        assert_eq!((&served.head.headers, served.body.data.len()), (&head.headers, whole.body_length()));
    }
    true
}

fn check_response(request: &EncodedRequest<'_>, bytes: &Bytes) {
    let method = &request.method;
    let (socket, written) = MemorySocket::new(vec![bytes.clone()]);
    let (mut connection, mut progress) = (Connection::new(socket), Progress::default());
    block_on(poll_fn(|cx| connection.poll_encoded(request.bytes, &mut progress, cx)));
    let parsed = http_peer::fetch(method, vec![bytes.clone()]);
    let Some((response, is_reusable)) = connection.take_encoded(request, &mut progress, |_| true) else {
        connection.continue_with(request.bytes, progress);
        let (mut head, ()) = Request::new(()).into_parts();
        head.method = method.clone();
        let continued = block_on(connection.send(&head, Frames::default(), None)).ok();
        let continued = continued.as_ref().map(|response| (response.status(), response.headers()));
        assert_eq!(continued, parsed.as_ref().map(|parsed| (parsed.status, &parsed.headers)));
        assert_eq!(&written.lock()[..], request.bytes);
        return;
    };

    let parsed = parsed.expect("the parser accepts an encoded response");
    assert!(parsed.interim.is_empty() && parsed.body.complete);
    assert_eq!((response.status(), response.body_length()), (parsed.status, parsed.body.data.len()));
    assert_eq!(is_reusable, parsed.reusable);
    let (mut head, ()) = Response::new(()).into_parts();
    (head.status, head.version, head.headers) = (parsed.status, parsed.version, parsed.headers);
    sanitize::response(&mut head).expect("the sanitizer accepts an encoded response");
    assert!(head.status != StatusCode::NO_CONTENT || !head.headers.contains_key(CONTENT_LENGTH));

    let encoded = Bytes::from(response.into_bytes());
    let reply = Reply::from_peer(&encoded, request).expect("a peer takes an encoded response");
    assert_eq!(reply.into_response().map(|response| response.status()), Some(head.status));
    if let Some(Ok(again)) = Reply::from_peer(&encoded, request).map(Reply::into_encoded) {
        assert_eq!(again.into_bytes(), encoded);
    }
    let sent = http_peer::fetch(method, vec![encoded]).expect("the encoded response parses");
    assert!(sent.reusable && !sent.headers.contains_key(CONNECTION));
    assert_eq!((sent.status, &sent.headers, &sent.body), (head.status, &head.headers, &parsed.body));
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![
        seed("GET /a/b?c=%64 HTTP/1.1\r\nHost: A.b:80\r\nA: 1\r\nB: \r\na: 2\r\nConnection: close\r\n\r\nGET"),
        seed("PUT / HTTP/1.1\r\nhost: [::1]\r\nContent-Length: 02\r\nContent-Type: a\r\nAuthorization: b\r\n\r\nab"),
        seed(
            "GET /? HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: b\r\nCookie: c\r\nUser-Agent: d\r\ntraceparent: e\r\n\r\n",
        ),
        seed("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: keep-alive\r\nKeep-Alive: timeout=5\r\n\r\nab"),
        seed("HTTP/1.1 304 \r\nDate: a\r\nSet-Cookie: b\r\nSet-Cookie: c\r\nConnection: Close\r\n\r\n"),
        seed("HTTP/1.1 204 No Content\r\nContent-Length: 0\r\n\r\n"),
        seed("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"),
        long_seed("GET /", 65_535, " HTTP/1.1\r\nHost: a\r\n\r\n"),
    ];
    // Each of these lines is one step away from the normal form.
    let lines = [
        "A:b\r\n",
        "A:  b\r\n",
        "A: b \r\n",
        "A: b\n",
        "A_b: c\r\n",
        "X.Real.Ip: a\r\n",
        "Host: b\r\n",
        "Cookie: a\r\nCookie: b\r\n",
        "Content-Length: 0\r\n",
        "Transfer-Encoding: chunked\r\n",
        "Connection: a\r\nA: b\r\n",
        "Expect: 100-continue\r\n",
        "TE: trailers\r\n",
        "Proxy: a\r\n",
        "X-HTTP-Method-Override: PUT\r\n",
        "X-Meshgate-A: b\r\n",
        "Client-Cert: a\r\n",
    ];
    let over_http2 = |line: &str| format!("GET https://A.b:1/c?d\nuser-agent=e\n{}", line.replace(": ", "="));
    seeds.extend(lines.map(|line| seed(over_http2(line.replace('\r', "").trim_end_matches('\n')))));
    seeds.push(seed(over_http2("cookie=a\nx-request-id=b\ncookie=\ncookie=c")));
    seeds.extend([45, 46].map(|length| seed(over_http2(&format!("a={}", "b".repeat(length))))));
    // A peer sends names in lower case.
    let from_peer =
        |line: &str| format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n{}\r\nb", line.to_lowercase());
    seeds.extend(lines.map(|line| seed(from_peer(line))));
    seeds.push(seed(from_peer("") + "GET /second HTTP/1.1\r\nhost: a\r\n\r\n"));
    for start in ["POST / HTTP/1.1\r\nHost: a", "HTTP/1.1 200 OK"] {
        seeds.extend(lines.map(|line| seed(format!("{start}\r\nContent-Length: 0\r\n{line}\r\n"))));
    }
    seeds
}
