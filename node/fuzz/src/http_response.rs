//! HTTP/1.1 responses, as the client reads them from an upstream connection.
//!
//! - The parsed response does not depend on how the stream is split into reads.
//! - No accepted response exceeds a limit, and a connection is reused only after a complete body.
//! - A response that passes `sanitize`, encoded for a client, parses as exactly one response with the same content.

use bytes::Bytes;
use http::header::DATE;
use http::{Method, Response, StatusCode};
use meshgate_core::sanitize;
use meshgate_http::h1::{MAX_FIELDS, MAX_HEAD};

use crate::http_peer::{self, ParsedResponse, field_bytes, without_framing};
use crate::stream::{Stream, long_seed, seed};

/// Checks one input. Its first byte chooses the request method.
pub fn check(input: &[u8]) {
    let Some((method, input)) = input.split_first() else { return };
    let Some(stream) = Stream::from_input(input) else { return };
    let method = if method % 2 == 0 { Method::GET } else { Method::HEAD };
    let response = http_peer::fetch(&method, stream.whole());
    assert_eq!(response, http_peer::fetch(&method, stream.split()));
    let Some(response) = response else { return };
    assert!(response.headers.len() <= sanitize::HEADER_LINES && field_bytes(&response.headers) <= MAX_HEAD);
    assert!(response.body.complete || !response.reusable);
    if response.body.complete && response.status != StatusCode::SWITCHING_PROTOCOLS {
        check_forwarding(&method, response);
    }
}

fn check_forwarding(method: &Method, response: ParsedResponse) {
    let (mut head, ()) = Response::new(()).into_parts();
    (head.status, head.version, head.headers) = (response.status, response.version, response.headers);
    if sanitize::response(&mut head).is_err() || http_peer::is_near_limit(&head.headers, &response.body) {
        return;
    }
    assert!(head.headers.keys_len() <= MAX_FIELDS);
    let request = Bytes::from(format!("{method} / HTTP/1.1\r\n\r\n"));
    let served = http_peer::serve(vec![request], Response::from_parts(head.clone(), response.body.clone()));
    let mut forwarded = http_peer::fetch(method, vec![served.written]).expect("the encoded response parses");
    if !head.headers.contains_key(DATE) {
        forwarded.headers.remove(DATE);
    }
    assert_eq!((forwarded.status, without_framing(&forwarded.headers)), (head.status, without_framing(&head.headers)));
    http_peer::assert_same_body(&forwarded.body, &response.body);
    assert!(forwarded.reusable, "bytes follow the encoded response, or it has no framing");
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let streams = [
        seed("HTTP/1.1 200 OK\r\nContent-Length: 2\r\nDate: now\r\n\r\nab"),
        seed("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\nHTTP/1.1 204\r\n\r\n"),
        seed("HTTP/1.0 404 Not Found\r\nConnection: keep-alive, a\r\nA: b\r\n\r\nuntil the end"),
        seed("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\nA: b\r\n\r\n"),
        seed("HTTP/1.1 304 Not Modified\r\nContent-Length: 7\r\nContent-Length: 7\r\nConnection: close\r\n\r\n"),
        seed("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nraw"),
        seed("\nHTTP/1.1  200\nA : b\n c\nContent-Length: 1\nTransfer-Encoding: chunked\n\n2 \nab\n0\n\n"),
        seed(format!("HTTP/1.1 200 OK\r\n{}\r\n", "A:\r\n".repeat(MAX_FIELDS))),
        long_seed("HTTP/1.1 200 OK\r\nA: ", MAX_HEAD - 24, "\r\n\r\n"),
    ];
    streams.iter().flat_map(|stream| [0, 1].map(|method| [&[method], &stream[..]].concat())).collect()
}
