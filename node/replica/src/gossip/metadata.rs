//! The node metadata that gossip carries: its encoding, signing and verification.

use std::net::{IpAddr, SocketAddr};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use meshgate_core::snapshot::{SnapshotId, feature};
use meshgate_identity::{IdentityError, InstanceId, NodeIdentity, NodeName, Trust};
use serde::{Deserialize, Serialize};

use super::flags::NodeFlags;

/// Maximum encoded size of [`NodeMetadata`], without signature and certificate.
pub const MAX_METADATA_BYTES: usize = 1024;

/// The metadata that one instance (process) of a node publishes about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeMetadata {
    /// The node.
    pub node: NodeName,
    /// Its process.
    pub instance: InstanceId,
    /// Its tunnel address.
    pub tunnel: SocketAddr,
    /// The node's other addresses, on which Gateways are served too.
    pub more_addresses: Vec<IpAddr>,
    /// The address of its replication server.
    pub sync: SocketAddr,
    /// The address of its admin API, for display.
    pub admin: String,
    /// Its roles.
    pub roles: Roles,
    /// The snapshot version that it has applied.
    pub head: SnapshotId,
    /// A short digest of that snapshot's root hashes.
    pub roots: String,
    /// The leader, as far as this node knows.
    pub leader: Option<LeaderClaim>,
    /// Whether it is ready to serve traffic.
    pub ready: bool,
    /// Whether it is shutting down.
    pub draining: bool,
    /// Its meshgate version.
    pub version: String,
    /// The expiry time of its certificate, in Unix seconds.
    pub cert_not_after: u64,
    /// Fingerprints of the CAs that it trusts, with the signing CA first. Empty from older peers.
    pub authorities: Vec<String>,
    /// Whether the signing CA issued every certificate that it holds.
    pub settled: bool,
    /// Whether it supports TLS hosts as resources of their own. Read it with [`Members::supports`](super::Members::supports).
    pub tls_hosts: bool,
    /// Whether it serves calls from the proxies of other peers. Read it in the same way.
    pub peer_calls: bool,
}

/// The roles of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roles {
    /// Carries traffic.
    pub gateway: bool,
    /// May become the leader.
    pub reconciler: bool,
}

/// One node's view of the leader. The leader has not signed it, so it is only a hint about where to connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderClaim {
    /// Its epoch.
    pub epoch: u64,
    /// Its node.
    pub node: NodeName,
    /// The start of its leadership, in Unix milliseconds.
    pub since_ms: u64,
}

/// Domain separation prefix, so that no other signature of a node can be used for metadata.
const CONTEXT: &[u8] = b"meshgate facts 1\0";
/// Maximum length of a gossip value that is parsed.
const MAX_VALUE: usize = 4096;
/// Length of a node ID in gossip: a prefix of the BLAKE3 hash of the node's name, in hexadecimal. It is short because
/// every message lists all IDs.
const ID_DIGITS: usize = 16;

/// A node's id in gossip.
pub(super) fn gossip_id(node: &NodeName) -> String {
    blake3::hash(node.0.as_bytes()).to_hex().chars().take(ID_DIGITS).collect()
}

/// One incarnation of a node in gossip. It is signed with the metadata, which prevents replay in another incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Incarnation {
    /// Its start time, in Unix milliseconds.
    pub generation: u64,
    /// The gossip address.
    pub address: SocketAddr,
}

/// What gossip itself adds to the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Envelope {
    /// Orders the updates of an incarnation.
    pub serial: u64,
    /// The serial of the last update that concerns the whole mesh, and not only the neighbors.
    pub revision: u64,
    /// A hash of the node's zone, or 0.
    pub zone: u32,
    pub flags: NodeFlags,
}

impl Envelope {
    /// That of an update for the whole mesh, from a node without a zone.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(super) fn numbered(serial: u64) -> Self {
        Envelope { serial, revision: serial, ..Envelope::default() }
    }
}

/// The JSON form of the metadata, with its incarnation and envelope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MetadataJson {
    generation: u64,
    gossip: SocketAddr,
    serial: u64,
    node: String,
    instance: u64,
    tunnel: SocketAddr,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    more_addresses: Vec<IpAddr>,
    sync: SocketAddr,
    admin: String,
    roles: Roles,
    head: (u64, u64),
    roots: String,
    leader: Option<(u64, String, u64)>,
    ready: bool,
    draining: bool,
    version: String,
    cert_not_after: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    authorities: Vec<String>,
    #[serde(default)]
    settled: bool,
    #[serde(default)]
    tls_hosts: bool,
    #[serde(default)]
    peer_calls: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    features: Vec<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    zone: Option<u32>,
    #[serde(default, skip_serializing_if = "NodeFlags::is_empty")]
    flags: NodeFlags,
}

/// A signed announcement: the two values that gossip carries for a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Signed {
    /// The base64 metadata and the base64 signature, separated by a dot.
    pub metadata: String,
    /// The base64 certificate of the signing key. It changes only on renewal.
    pub certificate: String,
}

/// Metadata that was signed by the node that it describes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Verified {
    pub metadata: NodeMetadata,
    /// Empty from 0.2.0 and earlier.
    pub features: Vec<u32>,
    pub envelope: Envelope,
}

/// The reason why a gossip value was rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unverified {
    #[error("unreadable")]
    Unreadable,
    #[error("{0}")]
    Signature(IdentityError),
    #[error("signed by {0}, which is another node")]
    Foreign(NodeName),
    #[error("signed for another incarnation of the node")]
    Generation,
}

impl Unverified {
    /// The metric label of this reason.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Unverified::Unreadable => "unreadable",
            Unverified::Signature(_) => "signature",
            Unverified::Foreign(_) => "foreign",
            Unverified::Generation => "generation",
        }
    }
}

/// Encodes a certificate as a gossip value.
pub(super) fn encoded(certificate: &[u8]) -> String {
    BASE64.encode(certificate)
}

/// Signs metadata for one incarnation.
pub(super) fn sign(
    identity: &NodeIdentity,
    facts: &NodeMetadata,
    incarnation: Incarnation,
    envelope: Envelope,
) -> Result<Signed, IdentityError> {
    let encode =
        |json: &MetadataJson| serde_json::to_vec(json).map_err(|error| IdentityError::Issue(error.to_string()));
    let mut json = MetadataJson::of(facts, incarnation, envelope);
    let mut payload = encode(&json)?;
    if payload.len() > MAX_METADATA_BYTES {
        // Released peers enforce the limit. A node with very long names then counts as 0.2.0, but stays a member.
        json = MetadataJson { features: Vec::new(), revision: None, zone: None, flags: NodeFlags::default(), ..json };
        payload = encode(&json)?;
    }
    if payload.len() > MAX_METADATA_BYTES {
        return Err(IdentityError::Issue(format!(
            "node metadata has {} bytes; the limit is {MAX_METADATA_BYTES}",
            payload.len()
        )));
    }
    sign_payload(identity, &payload)
}

/// Signs metadata that is already encoded.
pub(super) fn sign_payload(identity: &NodeIdentity, payload: &[u8]) -> Result<Signed, IdentityError> {
    let (certificate, signature) = identity.sign_with_certificate(&message(identity.trust(), payload))?;
    let facts = format!("{}.{}", BASE64.encode(payload), BASE64.encode(signature));
    Ok(Signed { metadata: facts, certificate: encoded(&certificate) })
}

/// Verifies and decodes the values stored under a gossip ID. That node must have signed them for this incarnation.
pub(super) fn verify(
    trust: &Trust,
    id: &str,
    incarnation: Incarnation,
    value: &Signed,
) -> Result<Verified, Unverified> {
    if value.metadata.len() > MAX_VALUE || value.certificate.len() > MAX_VALUE {
        return Err(Unverified::Unreadable);
    }
    let decode = |text: &str| BASE64.decode(text).map_err(|_| Unverified::Unreadable);
    let (payload, signature) = value.metadata.split_once('.').ok_or(Unverified::Unreadable)?;
    let (payload, signature, certificate) = (decode(payload)?, decode(signature)?, decode(&value.certificate)?);
    if payload.len() > MAX_METADATA_BYTES {
        return Err(Unverified::Unreadable);
    }
    let signer =
        trust.verify_signed_by(&certificate, &message(trust, &payload), &signature).map_err(Unverified::Signature)?;
    let wire: MetadataJson = serde_json::from_slice(&payload).map_err(|_| Unverified::Unreadable)?;
    if gossip_id(&signer) != id || *signer.0 != *wire.node {
        return Err(Unverified::Foreign(signer));
    }
    if (wire.generation, wire.gossip) != (incarnation.generation, incarnation.address) {
        return Err(Unverified::Generation);
    }
    let (serial, zone) = (wire.serial, wire.zone.unwrap_or_default());
    let envelope = Envelope { serial, revision: wire.revision.unwrap_or(serial), zone, flags: wire.flags };
    Ok(Verified { envelope, features: wire.features.clone(), metadata: wire.into_metadata() })
}

fn message(trust: &Trust, payload: &[u8]) -> Vec<u8> {
    [CONTEXT, trust.mesh_id().as_bytes(), b"\0", payload].concat()
}

impl MetadataJson {
    fn of(facts: &NodeMetadata, incarnation: Incarnation, envelope: Envelope) -> Self {
        MetadataJson {
            generation: incarnation.generation,
            gossip: incarnation.address,
            serial: envelope.serial,
            node: facts.node.to_string(),
            instance: facts.instance.0,
            tunnel: facts.tunnel,
            more_addresses: facts.more_addresses.clone(),
            sync: facts.sync,
            admin: facts.admin.clone(),
            roles: facts.roles,
            head: (facts.head.epoch, facts.head.rev),
            roots: facts.roots.clone(),
            leader: facts.leader.as_ref().map(|claim| (claim.epoch, claim.node.to_string(), claim.since_ms)),
            ready: facts.ready,
            draining: facts.draining,
            version: facts.version.clone(),
            cert_not_after: facts.cert_not_after,
            authorities: facts.authorities.clone(),
            settled: facts.settled,
            tls_hosts: facts.tls_hosts,
            peer_calls: facts.peer_calls,
            features: feature::SUPPORTED.to_vec(),
            revision: Some(envelope.revision),
            zone: Some(envelope.zone),
            flags: envelope.flags,
        }
    }

    fn into_metadata(self) -> NodeMetadata {
        NodeMetadata {
            node: NodeName::from(self.node.as_str()),
            instance: InstanceId(self.instance),
            tunnel: self.tunnel,
            more_addresses: self.more_addresses,
            sync: self.sync,
            admin: self.admin,
            roles: self.roles,
            head: SnapshotId { epoch: self.head.0, rev: self.head.1 },
            roots: self.roots,
            leader: self.leader.map(|(epoch, node, since_ms)| LeaderClaim {
                epoch,
                node: NodeName::from(node.as_str()),
                since_ms,
            }),
            ready: self.ready,
            draining: self.draining,
            version: self.version,
            cert_not_after: self.cert_not_after,
            authorities: self.authorities,
            settled: self.settled,
            tls_hosts: self.tls_hosts,
            peer_calls: self.peer_calls,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use meshgate_identity::RunDir;

    pub(in crate::gossip) fn facts(node: &str) -> NodeMetadata {
        NodeMetadata {
            node: node.into(),
            instance: InstanceId(u64::MAX),
            tunnel: "127.1.0.1:1".parse().unwrap(),
            more_addresses: vec!["fd00::1".parse().unwrap()],
            sync: "127.1.0.1:2".parse().unwrap(),
            admin: "127.1.0.1:3".into(),
            roles: Roles { gateway: true, reconciler: false },
            head: SnapshotId { epoch: 1, rev: 2 },
            roots: "abcd".into(),
            leader: Some(LeaderClaim { epoch: 1, node: "x".into(), since_ms: 3 }),
            ready: true,
            draining: false,
            version: "0.1".into(),
            cert_not_after: 4,
            authorities: vec!["0badcafe".into()],
            settled: true,
            tls_hosts: true,
            peer_calls: true,
        }
    }

    #[test]
    fn only_facts_that_the_named_node_signed_for_this_life_are_believed() {
        let folder = tempfile::tempdir().unwrap();
        let run = RunDir::open(folder.path().join("run")).unwrap();
        let [a, b] = ["a", "b"].map(|node| NodeIdentity::issue(&run, node.into(), InstanceId(1)).unwrap());
        let (id, trust) = (gossip_id(a.node()), run.trust());
        let incarnation = |generation| Incarnation { generation, address: "127.1.0.1:1".parse().unwrap() };
        let good = sign(&a, &facts("a"), incarnation(7), Envelope::numbered(1)).unwrap();
        assert!(good.metadata.len() < MAX_METADATA_BYTES, "{}", good.metadata.len());
        assert_eq!(
            verify(trust, &id, incarnation(7), &good).unwrap(),
            Verified { metadata: facts("a"), features: feature::SUPPORTED.to_vec(), envelope: Envelope::numbered(1) }
        );

        let reason = |value: &Signed, id: &str, generation| {
            verify(trust, id, incarnation(generation), value).unwrap_err().reason()
        };
        assert_eq!(reason(&good, &id, 8), "generation");
        let moved = Incarnation { address: "127.1.0.2:1".parse().unwrap(), ..incarnation(7) };
        assert_eq!(verify(trust, &id, moved, &good).unwrap_err().reason(), "generation");
        assert_eq!(reason(&good, &gossip_id(b.node()), 7), "foreign");
        assert_eq!(reason(&sign(&b, &facts("a"), incarnation(7), Envelope::numbered(1)).unwrap(), &id, 7), "foreign");
        assert_eq!(reason(&sign(&b, &facts("b"), incarnation(7), Envelope::numbered(1)).unwrap(), &id, 7), "foreign");
        let other = sign(&a, &facts("a"), incarnation(7), Envelope::numbered(2)).unwrap();
        let (payload, _) = other.metadata.split_once('.').unwrap();
        let (_, signature) = good.metadata.split_once('.').unwrap();
        let spliced = Signed { metadata: format!("{payload}.{signature}"), ..good.clone() };
        assert_eq!(reason(&spliced, &id, 7), "signature");
        assert_eq!(reason(&Signed { metadata: "x".into(), ..good.clone() }, &id, 7), "unreadable");

        let elsewhere = RunDir::open(folder.path().join("other")).unwrap();
        let untrusted = NodeIdentity::issue(&elsewhere, "a".into(), InstanceId(1)).unwrap();
        assert_eq!(
            reason(&sign(&untrusted, &facts("a"), incarnation(7), Envelope::numbered(1)).unwrap(), &id, 7),
            "signature"
        );
    }

    #[test]
    fn facts_of_version_1_are_understood() {
        let incarnation = Incarnation { generation: 7, address: "127.1.0.1:1".parse().unwrap() };
        let now = serde_json::to_vec(&MetadataJson::of(&facts("a"), incarnation, Envelope::numbered(9))).unwrap();
        let read: MetadataJson = serde_json::from_slice(&crate::golden::frozen("gossip", "facts", &now)).unwrap();
        assert_eq!((read.generation, read.gossip, read.serial), (7, incarnation.address, 9));
        let without = NodeMetadata {
            more_addresses: vec![],
            authorities: vec![],
            settled: false,
            tls_hosts: false,
            peer_calls: false,
            ..facts("a")
        };
        assert_eq!(read.into_metadata(), without, "which it did not have");
    }

    #[test]
    fn features_are_left_out_of_metadata_that_fits_only_without_them() {
        let folder = tempfile::tempdir().unwrap();
        let run = RunDir::open(folder.path().join("run")).unwrap();
        let identity = NodeIdentity::issue(&run, "a".into(), InstanceId(1)).unwrap();
        let mut long = facts("a");
        let incarnation = Incarnation { generation: 1, address: long.tunnel };
        let length = serde_json::to_vec(&MetadataJson::of(&long, incarnation, Envelope::numbered(1))).unwrap().len();
        long.admin += &"x".repeat(MAX_METADATA_BYTES + 1 - length);
        let signed = sign(&identity, &long, incarnation, Envelope::numbered(1)).unwrap();
        let verified = verify(run.trust(), &gossip_id(identity.node()), incarnation, &signed).unwrap();
        assert_eq!(verified, Verified { metadata: long, features: Vec::new(), envelope: Envelope::numbered(1) });
    }

    #[test]
    fn facts_that_are_too_long_are_not_signed() {
        let folder = tempfile::tempdir().unwrap();
        let run = RunDir::open(folder.path().join("run")).unwrap();
        let identity = NodeIdentity::issue(&run, "a".into(), InstanceId(1)).unwrap();
        let long = NodeMetadata { admin: "x".repeat(MAX_METADATA_BYTES), ..facts("a") };
        assert!(
            sign(&identity, &long, Incarnation { generation: 1, address: long.tunnel }, Envelope::numbered(1)).is_err()
        );
    }
}
