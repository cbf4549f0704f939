//! The state folder: base files, logs, the small files, and the resources stored in them.
//!
//! The harness adds valid checksums and signatures to the fuzzer's bytes, so that the parsers behind them are reached.
//!
//! - Whatever the files contain, a loaded state is signed and matches its digests, and the fence covers its epoch.
//! - A valid base and valid deltas load as exactly the state that they describe. A damaged log never loses the base.
//! - The small files and every resource that decodes are unchanged after encoding and decoding them again.
//! - The CNI plugin reads valid JSON as `serde_json` does, and a forged envelope of a secret never opens.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use bytes::Bytes;
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Filter, Key, Kind, SnapshotHeader, SnapshotId};
use meshgate_identity::open_secret;
use meshgate_proto::replication::Delta;
use meshgate_replica::replicate::fuzzing::{self, StoredState};
use meshgate_wire::{
    self as wire, Commit, Ed25519Signer, LeaderKey, LeaderVerifier, LeafChange, SignedHeader, Snapshot,
};
use prost::Message as _;

use crate::{cni_json, testdata};

// The mesh, epoch and key of the golden state folder.
const MESH: &str = "mesh-1";
const EPOCH: u64 = 3;
static SIGNER: LazyLock<Ed25519Signer> = LazyLock::new(|| {
    let pkcs8_prefix = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let key: Vec<u8> = pkcs8_prefix.iter().copied().chain(1..=32).collect();
    Ed25519Signer::from_pkcs8(&key, Bytes::from_static(b"certificate")).expect("a valid key")
});

const BASE: &str = "base-00000000000000000001";
const LOG: &str = "log-00000000000000000001";
const FILES: [&str; 7] = [BASE, LOG, "fence", "serving", "quarantine", "suspects", "applying"];

/// Checks one input. Its first byte chooses the parser.
pub fn check(input: &[u8]) {
    let in_folder = |check: &dyn Fn(&Path)| check(tempfile::tempdir().expect("a temporary folder").path());
    match input {
        [0, kind, value @ ..] => check_resource(Kind::from_code(u16::from(*kind)), value),
        [1, leaves @ ..] => in_folder(&|dir| check_leaves(dir, leaves)),
        [2, content @ ..] => in_folder(&|dir| {
            write_base(dir, content);
            load(dir);
        }),
        [3, deltas @ ..] => in_folder(&|dir| check_log(dir, deltas)),
        [4, content @ ..] => in_folder(&|dir| check_small_files(dir, content)),
        [5, file, content @ ..] => in_folder(&|dir| check_raw_file(dir, usize::from(*file), content)),
        [6, text @ ..] => cni_json::check(&String::from_utf8_lossy(text)),
        [7, sealed @ ..] => assert_eq!(open_secret(sealed, &[7; 32]), None),
        _ => {}
    }
}

fn check_resource(kind: Kind, value: &[u8]) {
    let value = Bytes::copy_from_slice(value);
    let _ = wire::generation(&value);
    match wire::decode_resource(kind, &value) {
        Ok(Resource::Unknown) | Err(_) => {}
        Ok(resource) => {
            assert_eq!(wire::decode_resource(kind, &wire::encode_resource(&resource)), Ok(in_wire_order(resource)))
        }
    }
}

/// A rule's optional filters have a list of their own, after the others. The input may have put one in the wrong list.
fn in_wire_order(mut resource: Resource) -> Resource {
    if let Resource::Route(route) = &mut resource {
        for rule in &mut route.rules {
            rule.filters.sort_by_key(Filter::is_optional);
        }
    }
    resource
}

/// A base file with these leaves, under a head that is signed for them.
fn check_leaves(dir: &Path, leaves: &[u8]) {
    let snapshot = wire::read_leaves(&mut &*leaves).ok().map(|changes| Snapshot::from_changes(&changes));
    write_base(dir, &base_content(&sign(1, &snapshot.clone().unwrap_or_default()), leaves));
    assert_eq!(load(dir).state.map(|(_, loaded)| loaded), snapshot);
    if let Some(snapshot) = snapshot {
        let changes = wire::read_leaves(&mut &encode_leaves(&snapshot)[..]).expect("the encoded leaves parse");
        assert_eq!(Snapshot::from_changes(&changes), snapshot);
    }
}

/// A log after an empty base. The input is a list of deltas, each after a one-byte length. A delta without a head gets
/// a valid one; any other is logged as it is.
fn check_log(dir: &Path, mut deltas: &[u8]) {
    let (mut head, mut snapshot) = write_empty_base(dir);
    let (mut log, mut all_valid) = (Vec::new(), true);
    while let Some((length, rest)) = deltas.split_first() {
        let (delta, rest) = rest.split_at(usize::from(*length).min(rest.len()));
        deltas = rest;
        let payload = if let Some(changes) = unsigned_changes(delta) {
            let base = head.id();
            snapshot = snapshot.apply(&changes);
            head = sign(base.rev + 1, &snapshot);
            Commit { head: head.clone(), base, changes }.to_proto().encode_to_vec()
        } else {
            all_valid = false;
            delta.to_vec()
        };
        let checksum = blake3::hash(&payload);
        log.extend([&(payload.len() as u32).to_be_bytes(), &checksum.as_bytes()[..16], &payload].concat());
    }
    write(dir, LOG, &log);
    let loaded = load(dir);
    assert!(loaded.state.is_some(), "the log made the base unusable");
    if all_valid {
        assert_eq!((loaded.state, loaded.damaged), (Some((head, snapshot)), 0));
    }
}

fn unsigned_changes(delta: &[u8]) -> Option<Vec<LeafChange>> {
    let delta = Delta::decode(delta).ok().filter(|delta| delta.head.is_none())?;
    delta.leaves.into_iter().map(|leaf| LeafChange::from_proto(leaf).ok()).collect()
}

/// The same content in every small file, each time with a valid header and checksum.
fn check_small_files(dir: &Path, content: &[u8]) {
    fuzzing::write_small_files(dir, content).expect("the folder is writable");
    let loaded = load(dir);
    assert_eq!((loaded.fence, loaded.damaged), (content.try_into().map_or(0, u64::from_be_bytes), 0));
    fuzzing::save_small_files(dir, &loaded).expect("the folder is writable");
    assert_eq!(load(dir), loaded);
}

/// One file with arbitrary bytes, next to a valid base.
fn check_raw_file(dir: &Path, file: usize, content: &[u8]) {
    let Some(name) = FILES.get(file) else { return };
    write_empty_base(dir);
    write(dir, name, content);
    assert!(load(dir).state.is_some() || *name == BASE, "{name} made the base unusable");
}

/// Loads the folder, and checks the properties that hold for any content.
fn load(dir: &Path) -> StoredState {
    let loaded = fuzzing::load(dir, MESH, &TrustSigner);
    if let Some((head, snapshot)) = &loaded.state {
        assert!(wire::verify(head, &TrustSigner).is_ok() && snapshot.check_limits().is_ok());
        assert_eq!((head.head().mesh_id.as_str(), head.roots()), (MESH, snapshot.roots()));
        assert!(loaded.fence >= head.id().epoch);
    }
    loaded
}

struct TrustSigner;

impl LeaderVerifier for TrustSigner {
    fn leader_key(&self, _: &[u8], _: &str) -> Result<LeaderKey, String> {
        Ok(LeaderKey { epoch: EPOCH, public_key: SIGNER.public_key().to_vec(), node: "a".to_owned() })
    }
}

fn sign(rev: u64, snapshot: &Snapshot) -> SignedHeader {
    let (routes_root, endpoints_root) = snapshot.roots();
    let head =
        SnapshotHeader { mesh_id: MESH.to_owned(), id: SnapshotId { epoch: EPOCH, rev }, routes_root, endpoints_root };
    wire::sign(&head, &*SIGNER).expect("the key can sign")
}

fn encode_leaves(snapshot: &Snapshot) -> Vec<u8> {
    let mut leaves = Vec::new();
    wire::write_leaves(snapshot, &mut leaves).expect("writing to memory succeeds");
    leaves
}

/// The content of a base file before compression.
fn base_content(head: &SignedHeader, leaves: &[u8]) -> Vec<u8> {
    let head = head.to_proto().encode_to_vec();
    [&(head.len() as u32).to_be_bytes(), &head[..], leaves].concat()
}

fn write_base(dir: &Path, content: &[u8]) {
    let body = zstd::bulk::compress(content, 1).expect("compression succeeds");
    let (length, checksum) = ((body.len() as u64).to_be_bytes(), blake3::hash(&body));
    write(dir, BASE, &[&b"MGBASE\x001"[..], &length, checksum.as_bytes(), &body].concat());
}

fn write_empty_base(dir: &Path) -> (SignedHeader, Snapshot) {
    let head = sign(1, &Snapshot::default());
    write_base(dir, &base_content(&head, &[]));
    (head, Snapshot::default())
}

fn write(dir: &Path, name: &str, content: &[u8]) {
    fs::write(dir.join(name), content).expect("the folder is writable");
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    // A resource's file is named after its kind.
    for (name, value) in testdata::wire_files() {
        let is_kind =
            |code: &u8| name.starts_with(&format!("{}-", Kind::from_code(u16::from(*code)).name().to_lowercase()));
        seeds.extend((0..64).find(is_kind).map(|code| [&[0, code][..], &value].concat()));
    }
    for (name, content) in testdata::messages("state") {
        let file = FILES.iter().position(|file| *file == name);
        seeds.extend(file.map(|file| [&[5, file as u8][..], &content].concat()));
    }
    // 32 bytes, so that the value is also valid as the digest of a quarantined resource.
    let change = LeafChange { key: Key::new(Kind::Service, "shop", "cart"), value: Some(Bytes::from_static(&[7; 32])) };
    let snapshot = Snapshot::from_changes(std::slice::from_ref(&change));
    let (head, leaves) = (sign(2, &snapshot), encode_leaves(&snapshot));
    let unsigned = Delta { leaves: vec![change.to_proto()], ..Delta::default() }.encode_to_vec();
    let commit =
        Commit { head: head.clone(), base: SnapshotId { epoch: EPOCH, rev: 1 }, changes: vec![change.clone()] };
    let signed = commit.to_proto().encode_to_vec();
    let leaf = change.to_proto().encode_length_delimited_to_vec();
    seeds.extend([
        [&[1][..], &leaves].concat(),
        [vec![2], base_content(&head, &leaves)].concat(),
        [&[3, unsigned.len() as u8][..], &unsigned, &[unsigned.len() as u8], &unsigned].concat(),
        [&[3, signed.len() as u8][..], &signed].concat(),
        [&[4][..], &EPOCH.to_be_bytes()].concat(),
        [&[4][..], &leaf].concat(),
        [&[4, 0, 0, 0, 1][..], &leaf].concat(),
        [&[6][..], br#"{"ips": [{"a": "\"]\n\ud83d\ude00"}, -1.5e3, []], "b": null, "b": true}"#].concat(),
        [&[7][..], b"meshgate envelope 1\0\x01", &[0; 128]].concat(),
    ]);
    seeds
}
