//! Reassembles the DNS messages that a server sends over TCP.
//!
//! A connection is read only from its first byte. In the middle of one, the text of a TXT record could pass for a response.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The most connections that are followed for a pod.
const MAX_STREAMS: usize = 1024;

/// The most bytes of incomplete messages in all of them.
pub(crate) const MAX_BUFFERED: usize = 256 * 1024;

/// The most segments of a connection that wait for an earlier one.
const MAX_EARLY_SEGMENTS: usize = 128;

/// A TCP segment from the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Segment {
    /// The server's end, and the client's.
    pub ends: [SocketAddr; 2],
    pub sequence: u32,
    pub flag: Option<Flag>,
    pub payload: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Flag {
    Syn,
    Fin,
    Reset,
}

/// The open connections, the least recently used first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Streams(Vec<Stream>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Stream {
    ends: [SocketAddr; 2],
    /// The sequence number of the SYN.
    initial: u32,
    /// The sequence number of the next byte.
    next: u32,
    /// The start of the next message, with its length.
    partial: Vec<u8>,
    early: Vec<Segment>,
    is_closed: bool,
}

/// What a segment has led to.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The messages that are complete now.
    pub messages: Vec<Vec<u8>>,
    /// The connections that were given up, because of a limit.
    pub abandoned: usize,
}

impl Streams {
    /// Takes in a segment. One that was seen before has no effect.
    pub(crate) fn push(&mut self, mut segment: Segment) -> Progress {
        let known = self.0.iter().rposition(|stream| stream.ends == segment.ends).map(|at| self.0.remove(at));
        let mut stream = match (segment.flag, known) {
            (Some(Flag::Syn), known) => {
                let initial = segment.sequence;
                segment.sequence = initial.wrapping_add(1);
                known.filter(|known| known.initial == initial).unwrap_or_else(|| Stream::new(segment.ends, initial))
            }
            (Some(Flag::Reset), _) | (_, None) => return Progress::default(),
            (_, Some(known)) => known,
        };
        stream.push(segment);
        let messages = Vec::from_iter(std::iter::from_fn(|| stream.take_message()));
        if !stream.is_closed {
            self.0.push(stream);
        }
        let before = self.0.len();
        self.enforce_limits();
        Progress { messages, abandoned: before - self.0.len() }
    }

    /// The bytes that wait for the rest of their message.
    pub(crate) fn buffered(&self) -> usize {
        self.0.iter().map(Stream::buffered).sum()
    }

    fn enforce_limits(&mut self) {
        self.0.pop_if(|stream| stream.early.len() > MAX_EARLY_SEGMENTS);
        if self.0.len() > MAX_STREAMS {
            self.0.remove(0);
        }
        let mut excess = self.buffered().saturating_sub(MAX_BUFFERED);
        self.0.retain(|stream| {
            let stays = excess == 0 || stream.buffered() == 0;
            excess = excess.saturating_sub(stream.buffered());
            stays
        });
    }
}

impl Stream {
    fn new(ends: [SocketAddr; 2], initial: u32) -> Stream {
        Stream {
            ends,
            initial,
            next: initial.wrapping_add(1),
            partial: Vec::new(),
            early: Vec::new(),
            is_closed: false,
        }
    }

    fn push(&mut self, segment: Segment) {
        if !self.early.contains(&segment) {
            self.early.push(segment);
        }
        while let Some(at) = self.early.iter().position(|it| self.next.wrapping_sub(it.sequence).cast_signed() >= 0) {
            let segment = self.early.swap_remove(at);
            let seen = self.next.wrapping_sub(segment.sequence) as usize;
            let new = segment.payload.get(seen..).unwrap_or_default();
            self.partial.extend_from_slice(new);
            self.next = self.next.wrapping_add(new.len() as u32);
            self.is_closed |= segment.flag == Some(Flag::Fin);
        }
    }

    fn take_message(&mut self) -> Option<Vec<u8>> {
        let (length, rest) = self.partial.split_first_chunk()?;
        let (message, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        let message = message.to_vec();
        self.partial = rest.to_vec();
        Some(message)
    }

    fn buffered(&self) -> usize {
        self.partial.len() + self.early.iter().map(|segment| segment.payload.len()).sum::<usize>()
    }
}
