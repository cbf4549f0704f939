//! The reader of the DNS responses that a pod with an EgressPolicy gets.
//!
//! - No input makes it panic, and a host that it returns is plain text that a policy could list.
//! - A TCP stream gives the same messages however it is cut, repeated and reordered.
//! - Arbitrary segments keep the buffers within their limit.

// Included by path, which keeps the build short.
#[path = "../../ambient/src/lookups/response.rs"]
mod response;
#[path = "../../ambient/src/lookups/streams.rs"]
mod streams;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use hickory_proto::op::{Message, OpCode, Query};
use hickory_proto::rr::rdata::{A, AAAA, CNAME};
use hickory_proto::rr::{Name, RData, Record, RecordType};

use self::streams::{Flag, MAX_BUFFERED, Segment, Streams};

/// The sequence numbers wrap within the first message.
const INITIAL_SEQUENCE: u32 = u32::MAX - 8;

/// The most segments that a stream is cut into.
const MAX_SEGMENTS: usize = 100;

/// Checks one input.
///
/// # Panics
/// A property is violated.
pub fn check(input: &[u8]) {
    if let Ok(answer) = response::read(input) {
        assert!(answer.addresses.len() <= response::MAX_ADDRESSES && answer.hosts.len() <= 2);
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.".contains(&byte);
        assert!(answer.hosts.iter().all(|host| host.len() <= 253 && host.bytes().all(is_plain)));
    }
    check_reassembly(input);
    let mut streams = Streams::default();
    for chunk in input.chunks(16) {
        let [port, flag, sequence, payload @ ..] = chunk else { continue };
        let flag = [Flag::Syn, Flag::Fin, Flag::Reset].get(usize::from(flag % 8)).copied();
        streams.push(segment(port % 2, (*sequence).into(), flag, payload));
        assert!(streams.buffered() <= MAX_BUFFERED);
    }
}

/// Sends the input twice as a message. Each pair of segments is swapped, and then repeated.
fn check_reassembly(input: &[u8]) {
    let Ok(length) = u16::try_from(input.len()) else { return };
    let stream = [&length.to_be_bytes(), input].concat().repeat(2);
    let size = usize::from(input.first().copied().unwrap_or_default()).max(stream.len() / MAX_SEGMENTS) + 1;
    let mut streams = Streams::default();
    streams.push(segment(0, 0, Some(Flag::Syn), &[]));
    let segments = Vec::from_iter(stream.chunks(size).enumerate());
    let mut messages = Vec::new();
    for (index, bytes) in segments.chunks(2).flat_map(|pair| pair.iter().rev().chain(pair)) {
        let progress = streams.push(segment(0, 1 + (index * size) as u32, None, bytes));
        assert_eq!(progress.abandoned, 0);
        messages.extend(progress.messages);
    }
    assert_eq!(messages, [input, input]);
}

fn segment(client_port: u8, offset: u32, flag: Option<Flag>, payload: &[u8]) -> Segment {
    let ends = [53, client_port.into()].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    Segment { ends, sequence: INITIAL_SEQUENCE.wrapping_add(offset), flag, payload: payload.to_vec() }
}

/// Responses with an alias and an address of each family.
///
/// # Panics
/// A seed cannot be encoded.
pub fn seeds() -> Vec<Vec<u8>> {
    let name = |text| Name::from_ascii(text).expect("the name is valid");
    let seed = |(asked, address): (&'static str, RData)| {
        let mut message = Message::response(1, OpCode::Query);
        message.add_query(Query::query(name(asked), RecordType::A));
        message.add_answer(Record::from_rdata(name(asked), 5, RData::CNAME(CNAME(name("edge.example.")))));
        message.add_answer(Record::from_rdata(name("edge.example."), 5, address));
        message.to_vec().expect("the message is valid")
    };
    let addresses = [RData::A(A(Ipv4Addr::new(192, 0, 2, 1))), RData::AAAA(AAAA(Ipv6Addr::LOCALHOST))];
    ["API.example.", "db.shop.svc.cluster.local."].into_iter().zip(addresses).map(seed).collect()
}
