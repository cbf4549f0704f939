//! Compresses a delta against what the follower has, so that a small change of a large resource takes few bytes.
//!
//! This concerns only the transport. The follower verifies the unpacked delta against the signed digests, like any other.

use bytes::{Buf as _, Bytes};
use meshgate_core::snapshot::Key;
use meshgate_proto::replication as pb;
use meshgate_proto::snapshot::Leaf;
use meshgate_wire::{Commit, MAX_LEAVES, SignedHeader, Snapshot, key_from_proto};
use prost::Message;
use zstd::zstd_safe::{self, CCtx, DCtx};

use super::delta_log::MAX_DELTA_BYTES;

/// The most bytes of earlier values that serve as the prefix. It is part of the wire format.
const MAX_PREFIX_BYTES: usize = 4 * 1024 * 1024;

/// The most bytes of keys, and of values, once they are decompressed. It leaves room for their framing.
const MAX_UNPACKED_BYTES: usize = MAX_DELTA_BYTES / 4 * 5;
/// The first byte of each leaf in an encoded [`pb::Delta`]: field 3, with a length.
const LEAF_TAG: u8 = 3 << 3 | 2;

/// What the follower has before a delta.
#[derive(Debug)]
pub(super) struct Base {
    certificate: Bytes,
    /// The values of the changed keys.
    values: Vec<Bytes>,
}

impl Base {
    /// Collects what `head` and `snapshot` have for the keys of a delta, which are in the delta's order.
    pub(super) fn new<'a>(head: &SignedHeader, snapshot: &Snapshot, keys: impl Iterator<Item = &'a Key>) -> Base {
        let mut total = 0;
        let values = keys.filter_map(|key| snapshot.get(key)).map(|leaf| leaf.value.clone()).take_while(|value| {
            total += value.len();
            total <= MAX_PREFIX_BYTES
        });
        Base { certificate: head.leader_certificate().clone(), values: values.collect() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.values.iter().map(Bytes::len).sum()
    }
}

/// Packs a commit. Without a `base`, it is compressed by itself. Returns `None` if zstd fails.
pub(super) fn pack(commit: &Commit, base: Option<&Base>) -> Option<pb::PackedDelta> {
    let pb::Delta { mut head, base: base_id, mut leaves } = commit.to_proto();
    let value_only = |leaf: &mut Leaf| Leaf { value: std::mem::take(&mut leaf.value), ..Leaf::default() };
    let values = leaves.iter_mut().map(value_only).collect();
    if let Some(head) = head.as_mut().filter(|head| base.is_some_and(|it| it.certificate == head.leader_certificate)) {
        head.leader_certificate.clear();
    }
    let mut packed = pb::PackedDelta::default();
    packed.head = head;
    packed.base = base_id;
    packed.keys = compress(leaves, &[])?;
    packed.values = compress(values, &base.map(|base| base.values.concat()).unwrap_or_default())?;
    packed.has_prefix = base.is_some();
    Some(packed)
}

/// Unpacks a delta. If it has a prefix, `base` must be the head and the snapshot of its base version.
pub(super) fn unpack(
    packed: pb::PackedDelta,
    base: Option<(&SignedHeader, &Snapshot)>,
) -> Result<pb::Delta, &'static str> {
    let mut leaves = decompress(&packed.keys, &[]).ok_or("the keys of a packed delta are malformed")?;
    let mut head = packed.head;
    let mut prefix = Vec::new();
    if let Some((base_head, snapshot)) = base.filter(|_| packed.has_prefix) {
        let keys = Vec::from_iter(leaves.iter().filter_map(|leaf| key_from_proto(leaf.key.clone()?)));
        let base = Base::new(base_head, snapshot, keys.iter());
        prefix = base.values.concat();
        if let Some(head) = head.as_mut().filter(|head| head.leader_certificate.is_empty()) {
            head.leader_certificate = base.certificate;
        }
    }
    let values = decompress(&packed.values, &prefix).filter(|values| values.len() == leaves.len());
    let values = values.ok_or("the values of a packed delta are malformed")?;
    for (leaf, Leaf { value, .. }) in leaves.iter_mut().zip(values) {
        leaf.value = value;
    }
    Ok(pb::Delta { head, base: packed.base, leaves })
}

fn compress(leaves: Vec<Leaf>, prefix: &[u8]) -> Option<Bytes> {
    let plain = pb::Delta { leaves, ..pb::Delta::default() }.encode_to_vec();
    let mut compressed = Vec::with_capacity(zstd_safe::compress_bound(plain.len()));
    let mut context = CCtx::try_create()?;
    context.ref_prefix(prefix).ok()?;
    context.compress2(&mut compressed, &plain).ok()?;
    compressed.shrink_to_fit();
    Some(compressed.into())
}

/// Decodes one leaf at a time, because an empty leaf takes far more memory than it has bytes.
fn decompress(compressed: &[u8], prefix: &[u8]) -> Option<Vec<Leaf>> {
    let size = usize::try_from(zstd_safe::get_frame_content_size(compressed).ok()??).ok()?;
    let mut plain = (size <= MAX_UNPACKED_BYTES).then(|| Vec::with_capacity(size))?;
    let mut context = DCtx::try_create()?;
    context.ref_prefix(prefix).ok()?;
    context.decompress(&mut plain, compressed).ok()?;
    let (mut plain, mut leaves) = (Bytes::from(plain), Vec::new());
    while let Ok(tag) = plain.try_get_u8() {
        if tag != LEAF_TAG || leaves.len() == MAX_LEAVES {
            return None;
        }
        leaves.push(Leaf::decode_length_delimited(&mut plain).ok()?);
    }
    Some(leaves)
}

#[cfg(test)]
pub(super) mod tests {
    use meshgate_core::snapshot::{Digest, Kind, SnapshotHeader, SnapshotId};
    use meshgate_wire::{LeafChange, encode_head};

    use super::*;

    pub(in crate::replicate) fn head(rev: u64, certificate: u8) -> SignedHeader {
        let (id, root) = (SnapshotId { epoch: 1, rev }, Digest([3; 32]));
        let head = SnapshotHeader { mesh_id: "mesh-1".to_owned(), id, routes_root: root, endpoints_root: root };
        SignedHeader::from_parts(encode_head(&head), vec![4; 64].into(), vec![certificate; 500].into()).unwrap()
    }

    /// Bytes that do not compress.
    fn noise(name: &str, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        blake3::Hasher::new().update(name.as_bytes()).finalize_xof().fill(&mut bytes);
        bytes
    }

    fn change(name: &str, value: Option<Vec<u8>>) -> LeafChange {
        LeafChange { key: Key::new(Kind::Endpoints, "shop", name), value: value.map(Bytes::from) }
    }

    /// A snapshot, and a commit that edits one resource of `size` bytes, deletes one and adds one.
    fn example(size: usize, certificate: u8) -> (Snapshot, Commit) {
        let before = ["edited", "gone"].map(|name| change(name, Some(noise(name, size))));
        let mut edited = noise("edited", size);
        edited.splice(size / 2..size / 2 + 10, noise("edit", 20));
        let changes = vec![change("edited", Some(edited)), change("gone", None), change("new", Some(Vec::new()))];
        (Snapshot::from_changes(&before), Commit { head: head(2, certificate), base: head(1, 1).id(), changes })
    }

    fn packed(snapshot: &Snapshot, commit: &Commit) -> pb::PackedDelta {
        let base = Base::new(&head(1, 1), snapshot, commit.changes.iter().map(|change| &change.key));
        pack(commit, Some(&base)).unwrap()
    }

    #[test]
    fn a_small_edit_of_a_large_resource_takes_few_bytes() {
        for (size, limit) in [(4_000, 350), (400_000, 2_000)] {
            let (snapshot, commit) = example(size, 1);
            let packed = packed(&snapshot, &commit);
            assert!(packed.encoded_len() < limit, "{} bytes for a resource of {size}", packed.encoded_len());
            assert_eq!(unpack(packed, Some((&head(1, 1), &snapshot))), Ok(commit.to_proto()));
        }
    }

    #[test]
    fn a_new_leaders_certificate_is_sent() {
        let (snapshot, commit) = example(100, 2);
        assert_eq!(unpack(packed(&snapshot, &commit), Some((&head(1, 1), &snapshot))), Ok(commit.to_proto()));
    }

    #[test]
    fn a_delta_without_a_prefix_needs_no_base() {
        let (_, commit) = example(100, 1);
        assert_eq!(unpack(pack(&commit, None).unwrap(), None), Ok(commit.to_proto()));
    }

    #[test]
    fn oversized_and_damaged_deltas_are_refused() {
        let (snapshot, commit) = example(4000, 1);
        let oversized = vec![Leaf { value: vec![0; MAX_UNPACKED_BYTES / 2].into(), ..Leaf::default() }; 3];
        let intact = packed(&snapshot, &commit);
        for values in [compress(oversized, &[]).unwrap(), compress(Vec::new(), &[]).unwrap(), intact.values.slice(..20)]
        {
            let mut damaged = intact.clone();
            damaged.values = values;
            assert!(unpack(damaged, Some((&head(1, 1), &snapshot))).is_err());
        }
    }

    #[test]
    fn the_number_of_leaves_is_bounded() {
        let unpacked = |count| decompress(&compress(vec![Leaf::default(); count], &[]).unwrap(), &[]).is_some();
        assert_eq!([MAX_LEAVES, MAX_LEAVES + 1].map(unpacked), [true, false]);
    }

    /// Another version of zstd may write other bytes, but must read the recorded ones.
    #[test]
    fn a_recorded_delta_is_understood() {
        let (snapshot, commit) = example(4000, 1);
        let recorded = crate::golden::frozen("follow", "packed", &packed(&snapshot, &commit).encode_to_vec());
        let recorded = pb::PackedDelta::decode(&recorded[..]).unwrap();
        assert_eq!(unpack(recorded, Some((&head(1, 1), &snapshot))), Ok(commit.to_proto()));
    }
}
