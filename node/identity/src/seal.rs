//! Encrypts data that only mesh peers may read, with a key that they all hold.

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// The key derivation context for htpasswd files.
pub const PASSWORDS: &str = "meshgate 2026-12 passwords of users";

/// Deterministic authenticated encryption with AES-256-GCM-SIV.
pub struct Seal(LessSafeKey);

impl Seal {
    /// Derives a key from a private key and a purpose. Data sealed for one purpose cannot be opened for another.
    /// Returns `None` if the crypto library rejects the key.
    pub fn new(purpose: &str, private: &[u8]) -> Option<Self> {
        let key = blake3::derive_key(purpose, private);
        Some(Seal(LessSafeKey::new(UnboundKey::new(&AES_256_GCM_SIV, &key).ok()?)))
    }

    /// The nonce is fixed. With this cipher (RFC 8452), that reveals only whether two plaintexts are equal.
    fn nonce() -> Nonce {
        Nonce::assume_unique_for_key([0; NONCE_LEN])
    }

    /// Encrypts `bytes`, with `label` as associated data.
    pub fn seal(&self, label: &str, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        self.0.seal_in_place_append_tag(Self::nonce(), Aad::from(label), &mut bytes).ok()?;
        Some(bytes)
    }

    /// Decrypts in place. Returns `None` if the key or label differs, or the data was altered.
    pub fn open<'b>(&self, label: &str, bytes: &'b mut [u8]) -> Option<&'b mut [u8]> {
        self.0.open_in_place(Self::nonce(), Aad::from(label), bytes).ok()
    }
}
