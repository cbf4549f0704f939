//! Derives the public key from a private key.

use aws_lc_rs::encoding::{AsBigEndian, AsDer, EcPublicKeyCompressedBin, PublicKeyX509Der};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, ECDSA_P521_SHA512_ASN1_SIGNING, EcdsaKeyPair,
    Ed25519KeyPair, KeyPair as _,
};
use aws_lc_rs::{digest, rsa};
use rustls_pki_types::PrivateKeyDer;

/// The public half of a private key.
pub(super) struct PublicKey {
    /// SHA-256 of the usual SubjectPublicKeyInfo, which is how the key store names the key. A certificate may spell it
    /// otherwise, for example with explicit curve parameters.
    pub hash: [u8; 32],
    /// What the bit string of a SubjectPublicKeyInfo may hold.
    pub encodings: Vec<Vec<u8>>,
}

impl PublicKey {
    fn of(key: &(impl AsRef<[u8]> + AsDer<PublicKeyX509Der<'static>>)) -> Option<Self> {
        Some(PublicKey { hash: sha256(key.as_der().ok()?.as_ref()), encodings: vec![key.as_ref().to_vec()] })
    }
}

/// Returns the public key, or `None` for an unsupported key.
pub(super) fn public_key(key: &PrivateKeyDer<'_>) -> Option<PublicKey> {
    let der = key.secret_der();
    match key {
        PrivateKeyDer::Pkcs1(_) => PublicKey::of(rsa::KeyPair::from_der(der).ok()?.public_key()),
        PrivateKeyDer::Sec1(_) => elliptic(der),
        PrivateKeyDer::Pkcs8(_) => elliptic(der)
            .or_else(|| PublicKey::of(Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok()?.public_key()))
            .or_else(|| PublicKey::of(rsa::KeyPair::from_pkcs8(der).ok()?.public_key())),
        _ => None,
    }
}

fn elliptic(der: &[u8]) -> Option<PublicKey> {
    let curves = [&ECDSA_P256_SHA256_ASN1_SIGNING, &ECDSA_P384_SHA384_ASN1_SIGNING, &ECDSA_P521_SHA512_ASN1_SIGNING];
    let pair = curves.into_iter().find_map(|curve| EcdsaKeyPair::from_private_key_der(curve, der).ok())?;
    let mut public = PublicKey::of(pair.public_key())?;
    let compressed: EcPublicKeyCompressedBin<'_> = pair.public_key().as_be_bytes().ok()?;
    public.encodings.push(compressed.as_ref().to_vec());
    Some(public)
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut out = [0; 32];
    out.copy_from_slice(digest::digest(&digest::SHA256, bytes).as_ref());
    out
}
