//! The messages with which neighbors keep their directories equal. They share chitchat's transport.

use std::time::Duration;

use chitchat::{ChitchatId, Deserializable as _, Serializable as _};
use prost::{Message, Oneof};

use super::directory::Version;

/// Differs from chitchat's magic number, so a released peer drops such a message as unreadable.
const MAGIC: &[u8] = b"mg";

#[derive(Clone, Oneof)]
pub(super) enum SyncMessage {
    /// A hash of the sender's directory.
    #[prost(fixed64, tag = "1")]
    Summary(u64),
    #[prost(message, tag = "2")]
    Buckets(Buckets),
    /// Versions that the receiver may lack.
    #[prost(message, tag = "3")]
    Offer(Listing),
    /// The members whose values the sender wants.
    #[prost(message, tag = "4")]
    Request(Listing),
    /// Versions with their values.
    #[prost(message, tag = "5")]
    Values(Listing),
}

/// Asks for an offer of the buckets that differ.
#[derive(Clone, Message)]
pub(super) struct Buckets {
    #[prost(fixed64, repeated, tag = "1")]
    pub hashes: Vec<u64>,
    /// Whether the receiver should ask too.
    #[prost(bool, tag = "2")]
    pub is_mutual: bool,
}

#[derive(Clone, Message)]
pub(super) struct Listing {
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<Item>,
    /// The directories differ in more than these, so the comparison should be repeated afterwards.
    #[prost(bool, tag = "2")]
    pub has_more: bool,
}

#[derive(Clone, Message)]
pub(super) struct Item {
    /// In chitchat's encoding.
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(uint32, optional, tag = "3")]
    suspected_ms: Option<u32>,
    #[prost(string, tag = "4")]
    pub metadata: String,
    #[prost(string, tag = "5")]
    pub certificate: String,
}

#[derive(Message)]
struct Frame {
    #[prost(oneof = "SyncMessage", tags = "1, 2, 3, 4, 5")]
    message: Option<SyncMessage>,
}

impl SyncMessage {
    pub(super) fn into_bytes(self) -> Vec<u8> {
        [MAGIC, &Frame { message: Some(self) }.encode_to_vec()].concat()
    }

    /// `None` for any other message.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<SyncMessage> {
        Frame::decode(bytes.strip_prefix(MAGIC)?).ok()?.message
    }
}

impl Item {
    pub(super) fn new(id: &ChitchatId, Version { revision, suspected_for }: Version) -> Item {
        let suspected_ms = suspected_for.map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX));
        Item { id: id.serialize_to_vec(), revision, suspected_ms, ..Item::default() }
    }

    pub(super) fn id(&self) -> Option<ChitchatId> {
        ChitchatId::deserialize(&mut &self.id[..]).ok()
    }

    pub(super) fn version(&self) -> Version {
        Version { revision: self.revision, suspected_for: self.suspected_ms.map(|ms| Duration::from_millis(ms.into())) }
    }
}

#[cfg(test)]
mod tests;
