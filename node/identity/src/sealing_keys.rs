//! Derives the sealing keys of node sets, and encrypts a secret for several of them.
//!
//! A secret for all nodes is sealed with their key. Any other is an envelope: a prefix, the number of readers, a data
//! key that is sealed for each reader, and the secret sealed with that data key.

use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use super::seal::{PASSWORDS, Seal};

const ENVELOPE_PREFIX: &[u8] = b"meshgate envelope 1";
/// The key derivation context for data keys.
const DATA_KEYS: &str = "meshgate 2026-12 data keys";
/// A data key and its authentication tag.
const SEALED_KEY_BYTES: usize = 32 + 16;

/// The secret from which sealing keys are derived. Only reconcilers have it.
#[derive(Clone)]
pub struct SealingRoot([u8; 32]);

impl SealingRoot {
    pub(super) fn new(ca_secret: &[u8]) -> Self {
        SealingRoot(blake3::derive_key("meshgate 2026-12 sealing root", ca_secret))
    }

    fn derive(&self, parts: &[&[u8]]) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        for part in parts {
            hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
        }
        hasher.finalize().into()
    }

    /// The key of a node set in a generation.
    pub fn key(&self, node_set: &str, generation: &str) -> PrivateKeyDer<'static> {
        private_key(self.derive(&[b"node set", node_set.as_bytes(), generation.as_bytes()]))
    }

    /// Encrypts a secret for the holders of these keys, and for reconcilers. Every leader gets the same bytes.
    pub fn seal_for(&self, readers: &[PrivateKeyDer<'_>], secret: Vec<u8>) -> Option<Vec<u8>> {
        let own = self.own_key();
        let readers = Vec::from_iter(readers.iter().map(|key| key.secret_der()).chain([&own[..]]));
        let data_key = self.derive(&[b"data key", &readers.concat(), &secret]);
        let mut envelope = ENVELOPE_PREFIX.to_vec();
        envelope.extend(u16::try_from(readers.len()).ok()?.to_be_bytes());
        for reader in readers {
            envelope.extend(Seal::new(DATA_KEYS, reader)?.seal("", data_key.to_vec())?);
        }
        envelope.extend(Seal::new(PASSWORDS, &data_key)?.seal("", secret)?);
        Some(envelope)
    }

    /// Decrypts the result of [`Self::seal_for`].
    pub fn open(&self, envelope: &[u8]) -> Option<Vec<u8>> {
        open_secret(envelope, &self.own_key())
    }

    fn own_key(&self) -> [u8; 32] {
        self.derive(&[b"reconcilers"])
    }
}

/// Decrypts a secret of a resource. Returns `None` unless it was sealed for this key.
pub fn open_secret(sealed: &[u8], private: &[u8]) -> Option<Vec<u8>> {
    let open = |seal: &Seal, bytes: &[u8]| seal.open("", &mut bytes.to_vec()).map(|plain| plain.to_vec());
    let Some(envelope) = sealed.strip_prefix(ENVELOPE_PREFIX) else {
        return open(&Seal::new(PASSWORDS, private)?, sealed);
    };
    let (readers, rest) = envelope.split_first_chunk()?;
    let (keys, secret) = rest.split_at_checked(usize::from(u16::from_be_bytes(*readers)) * SEALED_KEY_BYTES)?;
    let seal = Seal::new(DATA_KEYS, private)?;
    let data_key = keys.chunks(SEALED_KEY_BYTES).find_map(|key| open(&seal, key))?;
    open(&Seal::new(PASSWORDS, &data_key)?, secret)
}

/// Gives a secret the form of a private key, in which peers store and fetch it.
pub(super) fn private_key(seed: [u8; 32]) -> PrivateKeyDer<'static> {
    // PKCS#8 around an ed25519 key (RFC 8410 7).
    const WRAPPING: [u8; 16] =
        [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
    PrivatePkcs8KeyDer::from([&WRAPPING[..], &seed].concat()).into()
}
