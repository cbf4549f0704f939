//! Values that the unit tests of several modules share.

use std::time::Instant;

use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::InstanceId;
use meshgate_replica::gossip::{Member, NodeMetadata, Roles};

/// The revision that every [`member`] has applied.
pub(super) const HEAD: SnapshotId = SnapshotId { epoch: 2, rev: 7 };

/// A ready member with both roles.
pub(super) fn member(node: &str, alive: bool) -> Member {
    let address = "127.0.0.1:1".parse().unwrap();
    let facts = NodeMetadata {
        node: node.into(),
        instance: InstanceId(1),
        tunnel: address,
        more_addresses: Vec::new(),
        sync: address,
        admin: String::new(),
        roles: Roles { gateway: true, reconciler: true },
        head: HEAD,
        roots: String::new(),
        leader: None,
        ready: true,
        draining: false,
        version: String::new(),
        cert_not_after: 0,
        authorities: Vec::new(),
        settled: true,
        tls_hosts: true,
        peer_calls: true,
    };
    Member { facts, alive, last_change: Instant::now(), generation: 1 }
}
