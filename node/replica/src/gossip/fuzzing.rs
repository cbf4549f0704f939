//! Entry points for the `gossip` fuzz target in `node/fuzz`. Not a public API.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use chitchat::{ChitchatId, ChitchatMessage, Deserializable as _, Serializable as _};
use meshgate_identity::NodeIdentity;
use tokio::time::Instant;

use super::admission::MemberAdmission;
use super::directory::{Directory, Status, Version};
use super::messages::{Buckets, Item, Listing, SyncMessage};
use super::metadata::{self, Envelope, Incarnation, NodeMetadata, Signed};
use super::metrics::GossipMetrics;
use super::sync::DirectorySync;

/// The generation and address in the golden payload.
const GOLDEN: Incarnation =
    Incarnation { generation: 7, address: SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 1, 0, 1)), 1) };

/// Verifies the two gossip values of `identity`'s node.
pub fn verify(identity: &NodeIdentity, value: String, certificate: String) -> Option<NodeMetadata> {
    let (id, signed) = (metadata::gossip_id(identity.node()), Signed { metadata: value, certificate });
    metadata::verify(identity.trust(), &id, GOLDEN, &signed).ok().map(|verified| verified.metadata)
}

/// The two gossip values for this metadata. `None` if it is too large.
pub fn sign(identity: &NodeIdentity, metadata: &NodeMetadata) -> Option<(String, String)> {
    metadata::sign(identity, metadata, GOLDEN, Envelope::numbered(1))
        .ok()
        .map(|signed| (signed.metadata, signed.certificate))
}

/// Signs an arbitrary payload and verifies the result.
pub fn sign_and_verify(identity: &NodeIdentity, payload: &[u8]) -> Option<NodeMetadata> {
    let signed = metadata::sign_payload(identity, payload).expect("the key can sign");
    verify(identity, signed.metadata, signed.certificate)
}

/// Filters a message as a node that knows no member does. Returns the message and the number of IDs removed.
pub fn filter_message(message: &[u8]) -> Option<(Vec<u8>, usize)> {
    let admitted = MemberAdmission::default().admit(&"sender".into(), GOLDEN.address, message)?;
    Some((admitted.message, admitted.surplus))
}

/// Whether the gossip library can decode a message.
pub fn is_readable(mut message: &[u8]) -> bool {
    ChitchatMessage::deserialize(&mut message).is_ok()
}

/// A SYN message that lists this many generations of one node.
pub fn syn_message(generations: u16) -> Vec<u8> {
    // Magic number, version and type.
    let mut message = vec![0x53, 0xb0, 0, 0];
    generations.serialize(&mut message);
    for generation in 0..generations {
        ChitchatId::new("a", generation.into(), GOLDEN.address).serialize(&mut message);
        // Heartbeat and two versions.
        message.extend([0; 24]);
    }
    "mesh".to_owned().serialize(&mut message);
    assert!(is_readable(&message), "the library's format has changed");
    message
}

/// Gives a message to a directory whose only member has this metadata. Returns the number of members afterwards.
pub fn receive_directory_message(identity: &NodeIdentity, member: &[u8], message: &[u8]) -> usize {
    let now = Instant::now();
    let own = ChitchatId::new("receiver", 1, GOLDEN.address);
    let mut directory = Directory::new(own, identity.trust().clone(), GossipMetrics::default());
    let signed = metadata::sign_payload(identity, member).expect("the key can sign");
    directory.put(&golden_id(identity), signed, Status::Alive(now), now);
    if let Some(message) = SyncMessage::from_bytes(message) {
        let mut sync = DirectorySync::default();
        sync.receive(&mut directory, GOLDEN.address, message, now);
        sync.offer_news(&mut directory, &[GOLDEN.address], now);
        directory.expire(now, Duration::from_secs(1), |_| true);
    }
    directory.len()
}

/// One message of each kind about the member of [`receive_directory_message`].
pub fn directory_messages(identity: &NodeIdentity) -> [Vec<u8>; 5] {
    let item = Item::new(&golden_id(identity), Version { revision: 1, suspected_for: Some(Duration::from_secs(1)) });
    let listing = || Listing { items: vec![item.clone()], has_more: true };
    [
        SyncMessage::Summary(1),
        SyncMessage::Buckets(Buckets { hashes: vec![1; 64], is_mutual: true }),
        SyncMessage::Offer(listing()),
        SyncMessage::Request(listing()),
        SyncMessage::Values(listing()),
    ]
    .map(SyncMessage::into_bytes)
}

fn golden_id(identity: &NodeIdentity) -> ChitchatId {
    ChitchatId::new(metadata::gossip_id(identity.node()), GOLDEN.generation, GOLDEN.address)
}
