//! The private keys of listeners, indexed by the hash of their public key. They are held in memory and on tmpfs, so
//! that they survive a restart of the process. They are never part of a snapshot.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use meshgate_core::collections::Counts;
use parking_lot::RwLock;
use rustls::sign::SigningKey;
use rustls_pki_types::PrivateKeyDer;

use super::error::io_error;
use super::files::write_private;
use super::{IdentityError, NodeName, RunDir};

/// SHA-256 of a public key's SubjectPublicKeyInfo in DER.
pub type KeyHash = [u8; 32];

/// Maximum number of keys. Each listener certificate has one.
const MAX_KEYS: usize = 100_000;
/// Largest key file that is read.
const MAX_KEY_BYTES: u64 = 64 * 1024;
const SUFFIX: &str = "key";

/// The private keys that this peer holds. Share it with an `Arc`.
pub struct KeyStore {
    folder: PathBuf,
    keys: RwLock<Keys>,
}

#[derive(Default)]
struct Keys {
    entries: HashMap<KeyHash, Entry>,
    /// Reference counts of the keys whose certificates this process publishes as the leader.
    published: Counts<KeyHash>,
}

#[derive(Clone)]
struct Entry {
    signing: Arc<dyn SigningKey>,
    der: Arc<Secret>,
    /// This process derived the key itself, and never forgets it.
    own: bool,
}

/// Bytes that are zeroed on drop. This is best effort: copies inside the TLS library are out of reach.
struct Secret(Vec<u8>);

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.fill(0);
        std::hint::black_box(&self.0);
    }
}

impl KeyStore {
    /// Opens the node's key folder under the run folder, creating it if needed. Call [`KeyStore::load`] next.
    pub fn open(run: &RunDir, node: &NodeName) -> Result<Self, IdentityError> {
        Self::in_folder(run.keys_dir(node))
    }

    /// Opens a store in `folder`, creating it if needed.
    pub fn in_folder(folder: PathBuf) -> Result<Self, IdentityError> {
        DirBuilder::new().recursive(true).mode(0o700).create(&folder).map_err(io_error(&folder))?;
        Ok(KeyStore { folder, keys: RwLock::default() })
    }

    /// Loads the keys that an earlier process stored, and returns how many there are. A file whose content does not
    /// match its name is removed.
    pub fn load(&self) -> Result<usize, IdentityError> {
        for file in fs::read_dir(&self.folder).map_err(io_error(&self.folder))? {
            let path = file.map_err(io_error(&self.folder))?.path();
            let entry = hash_of(&path).and_then(|hash| Some((hash, read_key(&path, &hash)?)));
            match entry {
                Some((hash, entry)) => self.put(hash, entry)?,
                None => {
                    tracing::warn!(file = %path.display(), "removing an invalid key file");
                    let _ = fs::remove_file(&path);
                }
            }
        }
        Ok(self.len())
    }

    /// Stores a key in memory and in the folder. Fails if it does not match `hash`.
    pub fn insert(&self, hash: KeyHash, key: PrivateKeyDer<'_>) -> Result<(), IdentityError> {
        let entry = Entry::belonging(&key, &hash)?;
        if self.get(&hash).is_some() {
            return Ok(());
        }
        let path = self.path(&hash);
        let temporary = path.with_extension(format!("tmp-{:016x}", rand::random::<u64>()));
        write_private(&temporary, &entry.der.0)
            .and_then(|()| fs::rename(&temporary, &path))
            .inspect_err(|_| {
                let _ = fs::remove_file(&temporary);
            })
            .map_err(io_error(&path))?;
        self.put(hash, entry)
    }

    /// Adds a key that this process can derive again. It stays in memory until the process ends, and is not written to
    /// the folder. Returns the hash of its public key.
    pub fn keep(&self, key: &PrivateKeyDer<'_>) -> Result<KeyHash, IdentityError> {
        let (hash, entry) = Entry::new(key)?;
        self.put(hash, Entry { own: true, ..entry })?;
        Ok(hash)
    }

    /// Adds a key that this process has derived as the leader, and [gives it out](Self::give_out). Returns its hash.
    pub fn publish(&self, key: PrivateKeyDer<'_>) -> Result<KeyHash, IdentityError> {
        let (hash, entry) = Entry::new(&key)?;
        self.give_out(&[hash], &[]);
        // Peers need the key even if this one's folder is full.
        self.insert(hash, key).or_else(|_| self.put(hash, entry))?;
        Ok(hash)
    }

    /// The key, ready to sign.
    pub fn get(&self, hash: &KeyHash) -> Option<Arc<dyn SigningKey>> {
        self.read(|keys| keys.get(hash).map(|entry| entry.signing.clone()))
    }

    /// The key in DER, for an authenticated peer that needs it.
    pub fn der(&self, hash: &KeyHash) -> Option<PrivateKeyDer<'static>> {
        let der = self.read(|keys| keys.get(hash).map(|entry| entry.der.clone()))?;
        PrivateKeyDer::try_from(der.0.as_slice()).ok().map(|key| key.clone_key())
    }

    /// Updates the reference counts of keys that this process publishes as the leader: one more for each of `served`,
    /// and one fewer for each of `withdrawn`. A referenced key cannot be forgotten, because the next snapshot may need
    /// a key that the current table does not.
    pub fn give_out(&self, served: &[KeyHash], withdrawn: &[KeyHash]) {
        let given_out = &mut self.keys.write().published;
        given_out.add(served);
        given_out.remove(withdrawn);
    }

    /// Clears the reference counts, when this process stops publishing.
    pub fn withdraw_all(&self) {
        self.keys.write().published = Counts::default();
    }

    /// Removes these keys from memory and from the folder, except those that are published or derived by this process.
    /// Keys that are added concurrently are not affected.
    pub fn forget(&self, unwanted: &BTreeSet<KeyHash>) {
        let gone: Vec<KeyHash> = {
            let mut keys = self.keys.write();
            let Keys { entries, published: given_out } = &mut *keys;
            let goes = |hash: &KeyHash| {
                !given_out.has(hash)
                    && entries.get(hash).is_some_and(|entry| !entry.own)
                    && entries.remove(hash).is_some()
            };
            unwanted.iter().copied().filter(goes).collect()
        };
        for hash in gone {
            let path = self.path(&hash);
            if let Err(error) = fs::remove_file(&path) {
                tracing::warn!(file = %path.display(), %error, "cannot remove an unused key file");
            }
        }
    }

    /// The hashes of all keys.
    pub fn hashes(&self) -> Vec<KeyHash> {
        self.read(|keys| keys.keys().copied().collect())
    }

    /// How many keys there are.
    pub fn len(&self) -> usize {
        self.read(HashMap::len)
    }

    /// The most keys that it holds.
    pub fn max_len(&self) -> usize {
        MAX_KEYS
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn put(&self, hash: KeyHash, entry: Entry) -> Result<(), IdentityError> {
        let mut keys = self.keys.write();
        if keys.entries.len() >= MAX_KEYS && !keys.entries.contains_key(&hash) {
            return Err(IdentityError::Key(format!("more than {MAX_KEYS} keys")));
        }
        keys.entries.insert(hash, entry);
        Ok(())
    }

    fn read<T>(&self, look: impl FnOnce(&HashMap<KeyHash, Entry>) -> T) -> T {
        look(&self.keys.read().entries)
    }

    fn path(&self, hash: &KeyHash) -> PathBuf {
        self.folder.join(hex(hash)).with_extension(SUFFIX)
    }
}

impl fmt::Debug for KeyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyStore").field("keys", &self.len()).finish_non_exhaustive()
    }
}

impl Entry {
    /// Parses a key and computes the hash of its public key.
    fn new(key: &PrivateKeyDer<'_>) -> Result<(KeyHash, Self), IdentityError> {
        let signing = rustls::crypto::aws_lc_rs::sign::any_supported_type(key)
            .map_err(|error| IdentityError::Key(error.to_string()))?;
        let public = signing.public_key().ok_or_else(|| IdentityError::Key("cannot derive the public key".into()))?;
        let hash: Result<KeyHash, _> = digest(&SHA256, &public).as_ref().try_into();
        let hash = hash.map_err(|_| IdentityError::Key("unexpected length of the public key hash".into()))?;
        Ok((hash, Entry { signing, der: Arc::new(Secret(key.secret_der().to_vec())), own: false }))
    }

    /// Parses a key and checks that it matches `hash`.
    fn belonging(key: &PrivateKeyDer<'_>, hash: &KeyHash) -> Result<Self, IdentityError> {
        let (found, entry) = Entry::new(key)?;
        match found == *hash {
            true => Ok(entry),
            false => Err(IdentityError::Key(format!("does not match the public key hash {}", hex(hash)))),
        }
    }
}

fn read_key(path: &Path, hash: &KeyHash) -> Option<Entry> {
    if fs::metadata(path).ok()?.len() > MAX_KEY_BYTES {
        return None;
    }
    let secret = Secret(fs::read(path).ok()?);
    let key = PrivateKeyDer::try_from(secret.0.as_slice()).ok()?;
    Entry::belonging(&key, hash).ok()
}

fn hash_of(path: &Path) -> Option<KeyHash> {
    if path.extension()?.to_str()? != SUFFIX {
        return None;
    }
    let name = path.file_stem()?.to_str()?;
    let mut hash = [0; 32];
    if name.len() != 64 || !name.is_ascii() {
        return None;
    }
    for (byte, digits) in hash.iter_mut().zip(name.as_bytes().chunks(2)) {
        *byte = u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
    }
    Some(hash)
}

/// Formats a hash in hexadecimal.
pub(super) fn hex(hash: &KeyHash) -> String {
    use fmt::Write as _;
    hash.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
