//! What does not change about a resumable stream, and goes with it to another process.

use bytes::{Bytes, BytesMut};
use meshgate_identity::{Account, NodeName};
use meshgate_runtime::migration::Saved;
use prost::Message;

use crate::principals::UNSPECIFIED;
use crate::protocol::codec;
use crate::{StreamHeader, StreamPrincipal};

pub(crate) struct Description {
    /// The node at the other end.
    pub node: NodeName,
    pub id: u64,
    pub header: StreamHeader,
    /// Whether the other end may come back after its process has died.
    pub is_other_protected: bool,
    /// At the accepting end, see [`InboundConnector::describe`](crate::InboundConnector::describe).
    pub of_host: Bytes,
}

/// Other versions read it, so a field never changes its meaning.
#[derive(Message)]
struct Encoded {
    #[prost(string, tag = "1")]
    node: String,
    #[prost(fixed64, tag = "2")]
    id: u64,
    #[prost(bytes = "bytes", tag = "3")]
    header: Bytes,
    #[prost(bool, tag = "4")]
    is_other_protected: bool,
    #[prost(bool, tag = "5")]
    is_for_node: bool,
    /// The namespace and name of the client's service account, if that was proven.
    #[prost(string, repeated, tag = "6")]
    account: Vec<String>,
    #[prost(bytes = "bytes", tag = "7")]
    of_host: Bytes,
}

impl Description {
    pub(crate) fn encode(&self) -> Bytes {
        let mut header = BytesMut::new();
        codec::encode_header(&self.header, UNSPECIFIED, &mut header);
        let encoded = Encoded {
            node: self.node.0.to_string(),
            id: self.id,
            header: header.freeze(),
            is_other_protected: self.is_other_protected,
            of_host: self.of_host.clone(),
            is_for_node: self.header.speaker == StreamPrincipal::Node,
            account: match &self.header.speaker {
                StreamPrincipal::Pod(account) => vec![account.namespace().to_owned(), account.name().to_owned()],
                _ => Vec::new(),
            },
        };
        encoded.encode_to_vec().into()
    }

    pub(crate) fn of(saved: &Saved) -> Option<Description> {
        let Encoded { node, id, header, is_other_protected, is_for_node, account, of_host } =
            Encoded::decode(saved.stream.clone()?).ok()?;
        let speaker = match &*account {
            [namespace, name] => StreamPrincipal::Pod(Account::new(namespace, name)),
            _ if is_for_node => StreamPrincipal::Node,
            _ => StreamPrincipal::Unsaid,
        };
        let header = StreamHeader { speaker, ..codec::decode_header(header).ok()?.0 };
        Some(Description { node: node.as_str().into(), id, header, is_other_protected, of_host })
    }
}

#[cfg(test)]
mod tests;
