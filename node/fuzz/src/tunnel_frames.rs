//! The frames of a tunnel stream, and the messages inside them.
//!
//! - The frames and the final error do not depend on how the stream is split into packets.
//! - The frames agree with a simple reference parser, and none but a data frame exceeds the size limit.
//! - Every message that decodes is unchanged after encoding and decoding it again.

use bytes::{Buf as _, Bytes};
use meshgate_tunnel::fuzzing::{read_body, read_frames, reencode};

use crate::stream::{Stream, seed};
use crate::testdata;

// Frame kinds and the size limit, as `tunnel.proto` specifies them.
const OPEN: u8 = 1;
const HEAD: u8 = 2;
const DATA: u8 = 3;
const TRAILERS: u8 = 4;
const END: u8 = 5;
const REFUSED: u8 = 7;
const FAILED: u8 = 8;
const PROXIED: u8 = 14;
const PROVE: u8 = 17;
const MAX_FRAME: usize = 640 * 1024;

/// Checks one input: as a stream of frames, and as the content of one frame.
pub fn check(input: &[u8]) {
    let Some(stream) = Stream::from_input(input) else { return };
    let (frames, error) = read_frames(stream.whole());
    let (split_frames, split_error) = read_frames(stream.split());
    let frames = merge_data(frames);
    assert_eq!((&frames, error), (&merge_data(split_frames), split_error));
    assert_eq!(frames, merge_data(reference_frames(stream.bytes.clone())));
    assert_eq!(read_body(stream.whole()), read_body(stream.split()));

    // Without a frame around it, a message can change its length and stay valid.
    for (message, encoded) in reencode(&stream.bytes) {
        assert!(reencode(&encoded).contains(&(message.clone(), encoded)), "{message} changed");
    }
}

/// The frames up to the first one that is invalid, truncated or reports a failure.
fn reference_frames(mut rest: Bytes) -> Vec<(u8, Bytes)> {
    let mut frames = Vec::new();
    while let (Ok(kind), Ok(length)) = (rest.try_get_u8(), rest.try_get_u32()) {
        let length = length as usize;
        let valid = matches!(kind, 1..=14 | 16..=28) && kind != FAILED && length <= MAX_FRAME.min(rest.len());
        if !valid && kind != DATA {
            break;
        }
        frames.push((kind, rest.split_to(length.min(rest.len()))));
    }
    frames
}

/// Joins adjacent data, which the reader passes on in whatever pieces it arrives.
fn merge_data(frames: Vec<(u8, Bytes)>) -> Vec<(u8, Vec<u8>)> {
    let mut merged: Vec<(u8, Vec<u8>)> = Vec::new();
    for (kind, content) in frames {
        match merged.last_mut() {
            _ if kind == DATA && content.is_empty() => {}
            Some((DATA, data)) if kind == DATA => data.extend_from_slice(&content),
            _ => merged.push((kind, content.to_vec())),
        }
    }
    merged
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let frame = |kind: u8, content: &[u8]| [&[kind][..], &(content.len() as u32).to_be_bytes(), content].concat();
    let mut seeds = vec![seed(frame(FAILED, &[1])), seed(frame(PROXIED, b"\x0a\x04\x0a\0\0\x01\x10\x50"))];
    // With these, CI notices a new kind that the reference parser lacks.
    seeds.extend((0..=u8::MAX).map(|kind| seed(frame(kind, b""))));
    for (name, message) in testdata::messages("tunnel") {
        let kind = match name.as_str() {
            "open" => OPEN,
            "request" | "response" => HEAD,
            "trailers" => TRAILERS,
            "proof" => PROVE,
            _ => REFUSED,
        };
        seeds.push(seed([frame(DATA, b"data"), frame(kind, &message), frame(END, b"")].concat()));
        seeds.push(seed(message));
    }
    seeds
}
