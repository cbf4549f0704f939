//! Small files that are replaced atomically: the fence, the crash suspects, the quarantine and the last known good
//! versions. Each ends with a digest of its content, so a torn file is detected.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use bytes::Bytes;
use meshgate_core::snapshot::Digest;
use meshgate_proto::snapshot as pb;
use meshgate_wire::{key_from_proto, key_to_proto};
use prost::Message;

use super::{LastGoodVersions, ResourceFingerprint};

/// The highest epoch ever accepted.
const FENCE: &str = "fence";
/// The resources that are held back because applying them crashed the process repeatedly.
const QUARANTINE: &str = "quarantine";

/// The last known good versions of held-back resources.
const SERVING: &str = "serving";

/// Maximum quarantined resources that are stored.
const MAX_QUARANTINED: usize = 16 * 1024;

/// Maximum bytes read from one of these files.
pub(super) const MAX_BYTES: u64 = 32 * 1024 * 1024;

/// Maximum content size of the [`SERVING`] file.
const MAX_SERVING: usize = 24 * 1024 * 1024;

const DIGEST_BYTES: usize = 32;

/// Counts the corrupt files, and logs each one with the consequence.
pub(super) fn count_damaged(dir: &Path) -> usize {
    let files = [
        (FENCE, "only the stored snapshot's epoch fences off older leaders"),
        (QUARANTINE, "quarantined resources will be applied again"),
        (SERVING, "resources that are held back are not served"),
    ];
    let damaged = |(name, consequence): &(&str, &str)| {
        let error = read(&dir.join(name)).err()?;
        tracing::error!(file = name, %error, "cannot read a file in the state folder: {consequence}");
        Some(())
    };
    files.iter().filter_map(damaged).count()
}

/// Reads the fence. Returns 0 if the file is missing or corrupt.
pub(super) fn read_fence(dir: &Path) -> u64 {
    let body = read(&dir.join(FENCE)).ok().flatten();
    body.and_then(|body| body.as_slice().try_into().ok()).map_or(0, u64::from_be_bytes)
}

/// Writes the fence durably.
pub(super) fn write_fence(dir: &Path, epoch: u64) -> io::Result<()> {
    replace(dir, FENCE, &epoch.to_be_bytes(), true)
}

/// Reads the quarantine. Entries are content hashes, so editing a resource releases it. The quarantine applies only to
/// the executable that wrote it, because a new build may have fixed the crash.
pub(super) fn read_quarantine(dir: &Path) -> BTreeSet<ResourceFingerprint> {
    let Some(body) = read(&dir.join(QUARANTINE)).ok().flatten() else { return BTreeSet::new() };
    let Some(pairs) = body.strip_prefix(executable().as_bytes()) else {
        tracing::info!("meshgate version changed; retrying quarantined resources");
        return BTreeSet::new();
    };
    decode_pairs(pairs).map(BTreeSet::from_iter).unwrap_or_default()
}

/// Identifies this build by version, file size and modification time. Hashing the executable would slow startup.
fn executable() -> blake3::Hash {
    let meta = fs::metadata("/proc/self/exe").ok();
    let stamp = meta.map(|meta| (meta.len(), meta.modified().ok()));
    blake3::hash(format!("{} {stamp:?}", env!("CARGO_PKG_VERSION")).as_bytes())
}

/// Writes the quarantine durably.
pub(super) fn write_quarantine(dir: &Path, pairs: &BTreeSet<ResourceFingerprint>) -> io::Result<()> {
    let mut body = executable().as_bytes().to_vec();
    // Beyond the bound the file could not be read back.
    encode_pairs(pairs.iter().take(MAX_QUARANTINED), &mut body);
    replace(dir, QUARANTINE, &body, true)
}

/// Reads the last known good versions. Returns none if the file is missing or corrupt.
pub(super) fn read_serving(dir: &Path) -> LastGoodVersions {
    let leaves = |body: Vec<u8>| {
        let (mut body, mut serving) = (Bytes::from(body), LastGoodVersions::new());
        while !body.is_empty() {
            let leaf = pb::Leaf::decode_length_delimited(&mut body).ok()?;
            serving.insert(key_from_proto(leaf.key?)?, leaf.value);
        }
        Some(serving)
    };
    read(&dir.join(SERVING)).ok().flatten().and_then(leaves).unwrap_or_default()
}

/// Writes the last known good versions durably.
pub(super) fn write_serving(dir: &Path, serving: &LastGoodVersions) -> io::Result<()> {
    let mut body = Vec::new();
    for (key, value) in serving {
        let leaf = pb::Leaf { key: Some(key_to_proto(key)), value: value.clone(), deleted: false };
        // Beyond the bound the file could not be read back.
        if body.len() + leaf.encoded_len() > MAX_SERVING {
            break;
        }
        body.extend_from_slice(&leaf.encode_length_delimited_to_vec());
    }
    replace(dir, SERVING, &body, true)
}

pub(super) fn encode_pairs<'a>(pairs: impl IntoIterator<Item = &'a ResourceFingerprint>, body: &mut Vec<u8>) {
    for (key, digest) in pairs {
        let leaf = pb::Leaf { key: Some(key_to_proto(key)), value: Bytes::copy_from_slice(&digest.0), deleted: false };
        body.extend_from_slice(&leaf.encode_length_delimited_to_vec());
    }
}

pub(super) fn decode_pairs(mut body: &[u8]) -> Option<Vec<ResourceFingerprint>> {
    let mut pairs = Vec::new();
    while !body.is_empty() {
        let leaf = pb::Leaf::decode_length_delimited(&mut body).ok()?;
        let digest = Digest(leaf.value.as_ref().try_into().ok()?);
        pairs.push((key_from_proto(leaf.key?)?, digest));
    }
    Some(pairs)
}

/// Reads a file and checks its digest. Returns `None` if it does not exist.
pub(super) fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut body = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut body)?;
    Ok(Some(unsealed(&body)?.to_vec()))
}

/// Checks the trailing digest, and returns the content before it.
pub(super) fn unsealed(body: &[u8]) -> io::Result<&[u8]> {
    let Some((content, digest)) = body.split_last_chunk::<DIGEST_BYTES>() else {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is truncated"));
    };
    if blake3::hash(content).as_bytes() != digest {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file's digest does not match"));
    }
    Ok(content)
}

/// Replaces a file atomically. If `sync` is set, it is on disk when this returns.
pub(super) fn replace(dir: &Path, name: &str, content: &[u8], sync: bool) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary)?;
    file.write_all(&sealed(content))?;
    if sync {
        file.sync_all()?;
    }
    fs::rename(&temporary, dir.join(name))?;
    if sync { sync_dir(dir) } else { Ok(()) }
}

/// Appends the digest to `content`.
pub(super) fn sealed(content: &[u8]) -> Vec<u8> {
    [content, blake3::hash(content).as_bytes()].concat()
}

/// Makes renames in a folder durable.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
