//! Entry points for the `tunnel_frames` fuzz target in `node/fuzz`. Not a public API.

use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use http::HeaderMap;
use http::uri::PathAndQuery;
use quinn::ReadError;

use crate::protocol::codec;
use crate::protocol::frame::{ChunkSource, FrameReader, Incoming, Kind};
use crate::protocol::resume::ResumeRequest;

/// A stream whose packets have all arrived.
struct Packets(std::vec::IntoIter<Bytes>);

impl ChunkSource for Packets {
    fn poll_chunks(&mut self, chunks: &mut [Bytes], _: &mut Context<'_>) -> Poll<Result<Option<usize>, ReadError>> {
        // Varies how many packets arrive together.
        let batch = 1 + self.0.len() % 4;
        let count = chunks.iter_mut().take(batch).zip(&mut self.0).map(|(chunk, packet)| *chunk = packet).count();
        Poll::Ready(Ok((count > 0).then_some(count)))
    }

    fn take_end(&mut self) {}
}

/// Reads frames until an error, which the end of the stream also is. Returns each frame's kind and content, and the
/// error.
pub fn read_frames(packets: Vec<Bytes>) -> (Vec<(u8, Bytes)>, String) {
    let (mut reader, mut frames) = (FrameReader::on(Packets(packets.into_iter())), Vec::new());
    loop {
        match reader.next().now_or_never().expect("all packets have arrived") {
            Ok(Incoming::Frame(kind, content)) => frames.push((kind as u8, content)),
            Ok(Incoming::Data(data)) => frames.push((Kind::Data as u8, data)),
            Err(error) => return (frames, error.to_string()),
        }
    }
}

/// Reads the stream as a body. Returns its data, its trailers, and the error if there is one.
pub fn read_body(packets: Vec<Bytes>) -> (Vec<u8>, Vec<HeaderMap>, Option<String>) {
    let (mut reader, mut data, mut trailers) = (FrameReader::on(Packets(packets.into_iter())), Vec::new(), Vec::new());
    loop {
        match reader.next_body().now_or_never().expect("all packets have arrived") {
            Ok(Some(frame)) => match frame.into_data() {
                Ok(part) => data.extend_from_slice(&part),
                Err(frame) => trailers.extend(frame.into_trailers()),
            },
            end => return (data, trailers, end.err().map(|error| error.to_string())),
        }
    }
}

/// Decodes a frame's content as every type of message. For each type that accepts it, returns the message's `Debug`
/// form and its encoding.
pub fn reencode(content: &Bytes) -> Vec<(String, Bytes)> {
    let mut messages = Vec::new();
    let mut add = |message: &dyn std::fmt::Debug, encode: &dyn Fn(&mut BytesMut)| {
        let mut buffer = BytesMut::new();
        encode(&mut buffer);
        messages.push((format!("{message:?}"), buffer.freeze()));
    };
    if let Ok((header, identity)) = codec::decode_header(content.clone()) {
        add(&(&header, identity), &|buffer| codec::encode_header(&header, identity, buffer));
    }
    if let Ok((request, end)) = codec::decode_request(content.clone()) {
        let (head, ()) = request.into_parts();
        let interim = !head.extensions.is_empty();
        // By its parts, because an empty path means the same as `/`.
        let uri = (head.uri.scheme(), head.uri.authority(), head.uri.path_and_query().map(PathAndQuery::as_str));
        add(&(&head.method, uri, &head.headers, end, interim), &|buffer| {
            codec::encode_request(&head, end, interim, buffer)
        });
    }
    if let Ok((response, end)) = codec::decode_response(content.clone()) {
        add(&(&response, end), &|buffer| codec::encode_response(&response, end, buffer));
    }
    if let Ok(trailers) = codec::decode_trailers(content.clone()) {
        add(&trailers, &|buffer| codec::encode_trailers(&trailers, buffer));
    }
    if let Ok(proof) = codec::decode_proof(content.clone()) {
        add(&proof, &|buffer| buffer.extend_from_slice(&codec::encode_proof(&proof)));
    }
    if let Ok(address) = codec::decode_proxied(content.clone()) {
        add(&address, &|buffer| buffer.extend_from_slice(&codec::encode_proxied(address)));
    }
    if let Ok(refusal) = codec::decode_refusal(content.clone()) {
        add(&refusal, &|buffer| buffer.extend_from_slice(&codec::encode_refusal(refusal)));
    }
    if let Ok(request) = ResumeRequest::decode(content) {
        add(&request, &|buffer| request.encode(buffer));
    }
    messages
}
