//! The options that the two peers of a stream agree on. Released peers ignore those that they do not know.

use bytes::BytesMut;
use prost::Message;

/// How a TCP connection, an upgraded request or a UDP flow is carried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// As bare bytes, if either peer knows nothing else.
    Raw,
    /// In `Data` frames, or as typed messages for a flow.
    Framed,
}

/// The sender offers these after its stream header, and the receiver's `Accepted` frame has those that apply.
#[derive(Clone, Copy, Message)]
pub(crate) struct StreamOptions {
    #[prost(bool, tag = "100")]
    framed: bool,
    #[prost(message, optional, tag = "102")]
    pub resumable: Option<Resumable>,
    /// Set by the receiver of a request: later requests on this connection may come as `Whole` frames.
    #[prost(bool, tag = "103")]
    pub takes_whole: bool,
}

/// Makes a TCP connection, UDP flow or request [resumable](crate::resume).
#[derive(Clone, Copy, Message)]
pub(crate) struct Resumable {
    /// The sender's name for the stream.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The bytes that this end takes at first.
    #[prost(uint32, tag = "2")]
    pub window: u32,
    /// Whether this end may come back after its process has died.
    #[prost(bool, tag = "3")]
    pub is_protected: bool,
}

impl StreamOptions {
    pub(crate) fn new(framing: Framing, resumable: Option<Resumable>) -> Self {
        StreamOptions { framed: framing == Framing::Framed, resumable, takes_whole: false }
    }

    /// What the receiver of a request replies.
    pub(crate) fn for_request(framing: Framing) -> Self {
        StreamOptions { takes_whole: true, ..framing.into() }
    }

    pub(crate) fn read(content: &[u8]) -> Self {
        StreamOptions::decode(content).unwrap_or_default()
    }

    pub(crate) fn write(self, buffer: &mut BytesMut) {
        self.encode_raw(buffer);
    }

    pub(crate) fn framing(self) -> Framing {
        if self.framed { Framing::Framed } else { Framing::Raw }
    }
}

impl From<Framing> for StreamOptions {
    fn from(framing: Framing) -> Self {
        StreamOptions::new(framing, None)
    }
}

#[cfg(test)]
mod tests;
