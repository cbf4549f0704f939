//! Seals what only peers of the mesh may read, with a key that all of them have.

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// What htpasswd files are sealed for.
pub const PASSWORDS: &str = "meshgate 2026-12 passwords of users";

/// Seals and opens.
pub struct Seal(LessSafeKey);

impl Seal {
    /// With a key that is made of a private one for a purpose: what was sealed for another can't be opened.
    /// `None`: the library can't.
    pub fn new(purpose: &str, private: &[u8]) -> Option<Self> {
        let key = blake3::derive_key(purpose, private);
        Some(Seal(LessSafeKey::new(UnboundKey::new(&AES_256_GCM_SIV, &key).ok()?)))
    }

    /// Always the same: with this cipher (RFC 8452) it shows no more than that two texts are equal.
    fn nonce() -> Nonce {
        Nonce::assume_unique_for_key([0; NONCE_LEN])
    }

    /// Seals bytes together with a label, without which they can't be opened.
    pub fn seal(&self, label: &str, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        self.0.seal_in_place_append_tag(Self::nonce(), Aad::from(label), &mut bytes).ok()?;
        Some(bytes)
    }

    /// Opens what was sealed with the same label.
    pub fn open<'b>(&self, label: &str, bytes: &'b mut [u8]) -> Option<&'b mut [u8]> {
        self.0.open_in_place(Self::nonce(), Aad::from(label), bytes).ok()
    }
}
