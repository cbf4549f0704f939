//! Chunked bodies (RFC 9112 7.1), in requests and in responses.
//!
//! - The decoded body does not depend on how the stream is split into reads.
//! - Both directions agree on a valid body. A response may be sloppy, and its connection is then not reused.
//! - The decoder agrees with a simple reference decoder on what is valid, on the data, and on where the body ends.
//! - Chunk extensions and trailers stay within their limits.
//! - A decoded body survives encoding and decoding.

use bytes::Bytes;
use http::{Method, Request, Response};
use meshgate_http::h1::{MAX_EXTENSIONS, MAX_TRAILERS};

use crate::http_peer::{self, Content};
use crate::stream::{Stream, long_seed, seed};

const REQUEST_HEAD: Bytes = Bytes::from_static(b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n");
const RESPONSE_HEAD: Bytes = Bytes::from_static(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");

/// Checks one input.
pub fn check(input: &[u8]) {
    let Some(stream) = Stream::from_input(input) else { return };
    let response = http_peer::fetch(&Method::GET, [vec![RESPONSE_HEAD], stream.whole()].concat());
    let response = response.expect("the head is valid");
    assert_eq!(
        Some(&response),
        http_peer::fetch(&Method::GET, [vec![RESPONSE_HEAD], stream.split()].concat()).as_ref()
    );
    let body = &request_body([vec![REQUEST_HEAD], stream.split()].concat());
    if body.complete {
        assert_eq!(*body, response.body);
    } else {
        assert!(!response.reusable && response.body.data.starts_with(&body.data));
    }
    let Some(expected) = reference_decode(&stream.bytes) else {
        return assert!(!body.complete, "an invalid body was accepted");
    };
    if !body.complete {
        // The reference does not check the syntax of trailer fields.
        return assert!(expected.has_trailers, "a valid body was rejected");
    }
    assert_eq!(body.data, expected.data);
    assert_eq!((!body.trailers.is_empty(), response.reusable), (expected.has_trailers, expected.rest.is_empty()));
    let (head, ()) = Request::new(()).into_parts();
    if !http_peer::is_near_limit(&head.headers, body) {
        http_peer::assert_same_body(&request_body(vec![http_peer::encode_request(&head, body)]), body);
    }
}

fn request_body(reads: Vec<Bytes>) -> Content {
    http_peer::serve(reads, Response::default()).requests.into_iter().next().expect("the head is valid").body
}

struct Expected<'a> {
    data: Vec<u8>,
    has_trailers: bool,
    /// The bytes after the body.
    rest: &'a [u8],
}

/// Decodes a body that is completely in memory. `None` if it is invalid, truncated or over a limit.
fn reference_decode(mut rest: &[u8]) -> Option<Expected<'_>> {
    let (mut data, mut extension_bytes) = (Vec::new(), 0);
    loop {
        let line = take_line(&mut rest)?;
        let (digits, extension) = line.split_at(line.iter().position(|byte| *byte == b';').unwrap_or(line.len()));
        let valid = digits.len() <= 16
            && digits.iter().all(u8::is_ascii_hexdigit)
            && extension.iter().all(|byte| !byte.is_ascii_control() || *byte == b'\t')
            && extension_bytes + extension.len() < MAX_EXTENSIONS;
        let size = usize::from_str_radix(str::from_utf8(digits).ok()?, 16).ok().filter(|_| valid)?;
        if extension.len() > size {
            extension_bytes += extension.len();
        }
        if size == 0 {
            break;
        }
        let (chunk, after) = rest.split_at_checked(size)?;
        data.extend_from_slice(chunk);
        rest = after.strip_prefix(b"\r\n")?;
    }
    let before_trailers = rest.len();
    while !take_line(&mut rest)?.is_empty() {}
    let trailer_bytes = before_trailers - rest.len();
    (trailer_bytes <= MAX_TRAILERS).then_some(Expected { data, has_trailers: trailer_bytes > 2, rest })
}

fn take_line<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (line, after) = rest.split_at(rest.iter().position(|byte| *byte == b'\n')? + 1);
    *rest = after;
    line.strip_suffix(b"\r\n")
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    vec![
        seed("0\r\n\r\n"),
        seed("3\r\nabc\r\n00A;name=\"value\"\t\r\n0123456789\r\n0;last\r\nA: b\r\nA: c\r\n\r\nrest"),
        seed("ffffffffffffffff\r\na"),
        long_seed("1000\r\n", 0x1000, "\r\n0\r\n\r\n"),
        long_seed("1;", MAX_EXTENSIONS - 2, "\r\na\r\n0\r\n\r\n"),
        long_seed("0\r\nA: ", MAX_TRAILERS - 7, "\r\n\r\n"),
    ]
}
