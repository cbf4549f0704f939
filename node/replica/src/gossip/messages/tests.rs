//! Golden bytes of 0.3.0. Never change them.

use super::*;

#[test]
fn the_messages_between_neighbors_keep_their_bytes() {
    let item =
        Item { id: b"i".into(), revision: 2, suspected_ms: Some(3), metadata: "m".into(), certificate: "c".into() };
    let examples: [(SyncMessage, &[u8]); 5] = [
        (SyncMessage::Summary(2), b"mg\x09\x02\0\0\0\0\0\0\0"),
        (
            SyncMessage::Buckets(Buckets { hashes: vec![2], is_mutual: true }),
            b"mg\x12\x0c\x0a\x08\x02\0\0\0\0\0\0\0\x10\x01",
        ),
        (SyncMessage::Offer(Listing::default()), b"mg\x1a\0"),
        (SyncMessage::Request(Listing::default()), b"mg\x22\0"),
        (
            SyncMessage::Values(Listing { items: vec![item], has_more: true }),
            b"mg\x2a\x11\x0a\x0d\x0a\x01i\x10\x02\x18\x03\x22\x01m\x2a\x01c\x10\x01",
        ),
    ];
    for (message, released) in examples {
        assert_eq!(message.into_bytes(), released);
        assert_eq!(SyncMessage::from_bytes(released).unwrap().into_bytes(), released);
    }
}
