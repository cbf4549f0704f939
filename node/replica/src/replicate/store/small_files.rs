//! Small files that are written whole: the fence, the suspects, the quarantine, what serves instead of it.
//! Each ends with a digest of what precedes it, so that half a file is no file.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use bytes::Bytes;
use meshgate_core::snapshot::Digest;
use meshgate_proto::snapshot as pb;
use meshgate_wire::{key_from_proto, key_to_proto};
use prost::Message;

use super::{Pair, Serving};

/// The highest epoch ever accepted.
const FENCE: &str = "fence";
/// What is held back because it killed the process twice.
const QUARANTINE: &str = "quarantine";

/// What serves for resources that are held back.
const SERVING: &str = "serving";

/// Resources that are quarantined at most.
const MAX_QUARANTINED: usize = 16 * 1024;

/// The largest of these files.
pub(super) const MAX_BYTES: u64 = 32 * 1024 * 1024;

/// The largest content of one that is written with resources.
const MAX_SERVING: usize = 24 * 1024 * 1024;

const DIGEST_BYTES: usize = 32;

/// How many of the files can't be believed; says which, and what follows.
pub(super) fn count_damaged(dir: &Path) -> usize {
    let files = [
        (FENCE, "only the stored head keeps older leaders out"),
        (QUARANTINE, "what killed two processes is applied again"),
        (SERVING, "resources that are held back are not served"),
    ];
    let damaged = |(name, consequence): &(&str, &str)| {
        let error = read(&dir.join(name)).err()?;
        tracing::error!(file = name, %error, "a file of the state folder can't be used: {consequence}");
        Some(())
    };
    files.iter().filter_map(damaged).count()
}

/// Reads the fence; 0 when there is none, or none that can be believed.
pub(super) fn read_fence(dir: &Path) -> u64 {
    let body = read(&dir.join(FENCE)).ok().flatten();
    body.and_then(|body| body.as_slice().try_into().ok()).map_or(0, u64::from_be_bytes)
}

/// Writes the fence: on disk when this returns.
pub(super) fn write_fence(dir: &Path, epoch: u64) -> io::Result<()> {
    replace(dir, FENCE, &epoch.to_be_bytes(), true)
}

/// The quarantine. It is by content: a resource that changes leaves it by itself. And by executable: another one may have
/// been made because of it.
pub(super) fn read_quarantine(dir: &Path) -> BTreeSet<Pair> {
    let Some(body) = read(&dir.join(QUARANTINE)).ok().flatten() else { return BTreeSet::new() };
    let Some(pairs) = body.strip_prefix(executable().as_bytes()) else {
        tracing::info!("what the last version of meshgate died of is tried again with this one");
        return BTreeSet::new();
    };
    decode_pairs(pairs).map(BTreeSet::from_iter).unwrap_or_default()
}

/// Tells this build from others by version, size and age: a start does not wait for all of its file to be read.
fn executable() -> blake3::Hash {
    let meta = fs::metadata("/proc/self/exe").ok();
    let stamp = meta.map(|meta| (meta.len(), meta.modified().ok()));
    blake3::hash(format!("{} {stamp:?}", env!("CARGO_PKG_VERSION")).as_bytes())
}

/// Writes it: on disk when this returns.
pub(super) fn write_quarantine(dir: &Path, pairs: &BTreeSet<Pair>) -> io::Result<()> {
    let mut body = executable().as_bytes().to_vec();
    // Beyond the bound the file could not be read back.
    encode_pairs(pairs.iter().take(MAX_QUARANTINED), &mut body);
    replace(dir, QUARANTINE, &body, true)
}

/// Reads what serves for held resources; nothing when that can't be believed.
pub(super) fn read_serving(dir: &Path) -> Serving {
    let leaves = |body: Vec<u8>| {
        let (mut body, mut serving) = (Bytes::from(body), Serving::new());
        while !body.is_empty() {
            let leaf = pb::Leaf::decode_length_delimited(&mut body).ok()?;
            serving.insert(key_from_proto(leaf.key?)?, leaf.value);
        }
        Some(serving)
    };
    read(&dir.join(SERVING)).ok().flatten().and_then(leaves).unwrap_or_default()
}

/// Writes it: on disk when this returns.
pub(super) fn write_serving(dir: &Path, serving: &Serving) -> io::Result<()> {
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

pub(super) fn encode_pairs<'a>(pairs: impl IntoIterator<Item = &'a Pair>, body: &mut Vec<u8>) {
    for (key, digest) in pairs {
        let leaf = pb::Leaf { key: Some(key_to_proto(key)), value: Bytes::copy_from_slice(&digest.0), deleted: false };
        body.extend_from_slice(&leaf.encode_length_delimited_to_vec());
    }
}

pub(super) fn decode_pairs(mut body: &[u8]) -> Option<Vec<Pair>> {
    let mut pairs = Vec::new();
    while !body.is_empty() {
        let leaf = pb::Leaf::decode_length_delimited(&mut body).ok()?;
        let digest = Digest(leaf.value.as_ref().try_into().ok()?);
        pairs.push((key_from_proto(leaf.key?)?, digest));
    }
    Some(pairs)
}

/// Reads such a file; `None` when there is none.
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

/// What is before a digest that matches.
pub(super) fn unsealed(body: &[u8]) -> io::Result<&[u8]> {
    let Some((content, digest)) = body.split_last_chunk::<DIGEST_BYTES>() else {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it is cut off"));
    };
    if blake3::hash(content).as_bytes() != digest {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "its digest does not match"));
    }
    Ok(content)
}

/// Replaces such a file in one step; `sync`: it is on disk when this returns.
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

/// A content with its digest.
pub(super) fn sealed(content: &[u8]) -> Vec<u8> {
    [content, blake3::hash(content).as_bytes()].concat()
}

/// Makes renames in a folder durable.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
