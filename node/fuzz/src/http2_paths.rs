//! The frames of an HTTP/2 client, in which paths that the h2 crate rejects are replaced by placeholders.
//!
//! - Only HEADERS frames change, and frames stay whole, however the stream is split into reads.
//! - A stream that h2 reads without an error gives the same requests with and without the replacement.
//! - A restored target is safe in a request line, and the request's URI is that target.

use bytes::Bytes;
use http::{HeaderMap, Method, Uri, request};
use meshgate_http::RawTarget;
use meshgate_http::http2::RawPaths;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::http_peer::{MemorySocket, block_on};
use crate::stream::{Stream, seed};

const PREFACE: Bytes = Bytes::from_static(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
const HEADERS: u8 = 1;

/// Checks one input.
pub fn check(input: &[u8]) {
    let Some(stream) = Stream::from_input(input) else { return };
    let socket = |reads: Vec<Bytes>| MemorySocket::new([vec![PREFACE], reads].concat()).0;
    for reads in [stream.whole(), stream.split()] {
        let mut output = Vec::new();
        block_on(RawPaths::default().wrap(socket(reads)).read_to_end(&mut output)).expect("reads do not fail");
        assert_same_frames(&stream.bytes, output.strip_prefix(&*PREFACE).expect("the preface passes"));
    }

    let paths = RawPaths::default();
    let mut restored = requests(paths.wrap(socket(stream.whole())));
    for head in &mut restored {
        paths.restore(head);
        if let Some(raw) = head.extensions.get::<RawTarget>() {
            assert!(raw.as_bytes().iter().all(|byte| *byte > b' '));
            assert_eq!(raw.to_path_and_query().as_ref(), head.uri.path_and_query());
        }
    }
    if restored.iter().all(|head| head.extensions.get::<RawTarget>().is_none() && !head.uri.path().starts_with("/%")) {
        let plain = requests(socket(stream.whole()));
        let shorter = plain.len().min(restored.len());
        assert!(plain.iter().take(shorter).map(essence).eq(restored.iter().take(shorter).map(essence)));
    }
}

fn essence(head: &request::Parts) -> (&Method, &Uri, &HeaderMap) {
    (&head.method, &head.uri, &head.headers)
}

/// The requests that h2 reads until the stream ends or has an error.
fn requests(socket: impl AsyncRead + AsyncWrite + Unpin) -> Vec<request::Parts> {
    block_on(async {
        let (mut heads, mut open) = (Vec::new(), Vec::new());
        let Ok(mut connection) = h2::server::handshake(socket).await else { return heads };
        while let Some(Ok((request, response))) = connection.accept().await {
            let (head, body) = request.into_parts();
            heads.push(head);
            open.push((body, response));
        }
        heads
    })
}

fn assert_same_frames(mut sent: &[u8], mut passed: &[u8]) {
    while let Some(frame) = take_frame(&mut sent) {
        let new = take_frame(&mut passed).expect("a whole frame passes");
        // The type, the flags and the stream.
        assert_eq!(frame.get(3..9), new.get(3..9));
        assert!(frame == new || frame.get(3) == Some(&HEADERS));
    }
    assert!(sent.starts_with(passed), "an incomplete frame is held back or passes unchanged");
}

fn take_frame<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let &[a, b, c] = rest.first_chunk()?;
    rest.split_off(..9 + (usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c)))
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, u8::try_from(payload.len()).expect("the length fits"), kind, flags, 0, 0, 0, stream], payload].concat()
    };
    // `:method: GET`, `:scheme: http` and `:authority: a`.
    let get = |stream: u8, path: &[u8]| frame(HEADERS, 0x05, stream, &[b"\x82\x86\x01\x01a", path].concat());
    [
        vec![get(1, b"\x84"), get(3, b"\x04\x04/a?b")],
        vec![get(1, b"\x44\x06/?q=\"\""), get(3, b"\xbe"), frame(6, 0, 0, b"12345678")],
        vec![get(1, b"\x00\x05:path\x03/\xe9<")],
        // `/<`, Huffman-coded.
        vec![get(1, b"\x04\x83\x63\xff\xe7")],
        // Padding, a priority and a change of the table's size.
        vec![frame(HEADERS, 0x2d, 1, b"\x02\0\0\0\0\x09\x20\x82\x86\x44\x02/>\0\0")],
        // A CONTINUATION, and then a body.
        vec![frame(HEADERS, 0, 1, b"\x83\x86\x04\x02/<"), frame(9, 0x04, 1, b"\x01\x01a"), frame(0, 1, 1, b"body")],
    ]
    .map(|frames| seed([frame(4, 0, 0, b""), frames.concat()].concat()))
    .into()
}
