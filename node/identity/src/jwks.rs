//! JSON Web Key Sets (RFC 7517): the public keys that verify tokens.
//!
//! A key decides which algorithms it verifies, and a token only chooses among those. Symmetric keys are never used.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The most usable keys in one key set.
const MAX_KEYS: usize = 256;

/// The sizes of an RSA modulus, in bytes: 2,048 to 8,192 bits.
const RSA_SIZES: RangeInclusive<usize> = 256..=1024;

const RSA_ALGORITHMS: [Algorithm; 6] =
    [Algorithm::RS256, Algorithm::RS384, Algorithm::RS512, Algorithm::PS256, Algorithm::PS384, Algorithm::PS512];

/// The public members of a key. Private members are never read.
#[derive(Deserialize, Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct Jwk {
    #[serde(skip_serializing_if = "Option::is_none")]
    kid: Option<String>,
    kty: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    alg: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    crv: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    n: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    e: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    x: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    y: Option<String>,
}

/// A key that verifies signatures.
pub(crate) struct PublicKey {
    pub id: Option<String>,
    pub algorithms: Vec<Algorithm>,
    pub key: DecodingKey,
}

/// The usable keys of a key set.
pub struct PublicKeys(pub(crate) Vec<PublicKey>);

impl PublicKeys {
    /// Parses a key set, and skips the keys that cannot verify signatures. Fails if none is left.
    pub fn parse(json: &str) -> Result<Self, String> {
        Ok(PublicKeys(usable_keys(json)?.into_iter().map(|(_, key)| key).collect()))
    }
}

/// Reduces a key set to the public members of its usable keys. The result does not depend on their order. Fails if no key
/// is usable.
pub fn public_keys(json: &str) -> Result<String, String> {
    let keys: Vec<Jwk> = usable_keys(json)?.into_iter().map(|(jwk, _)| jwk).collect();
    Ok(serde_json::json!({ "keys": keys }).to_string())
}

fn usable_keys(json: &str) -> Result<Vec<(Jwk, PublicKey)>, String> {
    // The error has only a position, so it cannot reveal the text of a document that is no key set.
    let set: Value = serde_json::from_str(json)
        .map_err(|error| format!("the key set is not JSON (line {}, column {})", error.line(), error.column()))?;
    let listed = set.get("keys").and_then(Value::as_array).ok_or("the key set has no \"keys\" list")?;
    let usable = listed.iter().filter(|key| is_for_signatures(key)).filter_map(|key| {
        let jwk = Jwk::deserialize(key).ok()?;
        let key = jwk.public_key()?;
        Some((jwk, key))
    });
    let mut keys: Vec<_> = usable.take(MAX_KEYS + 1).collect();
    if keys.len() > MAX_KEYS {
        return Err(format!("the key set has more than {MAX_KEYS} keys"));
    }
    if keys.is_empty() {
        return Err("the key set has no signing key of type RSA (2048 bits or more), P-256, P-384 or Ed25519".into());
    }
    keys.sort_by(|(one, _), (other, _)| one.cmp(other));
    keys.dedup_by(|(one, _), (other, _)| one == other);
    Ok(keys)
}

fn is_for_signatures(key: &Value) -> bool {
    let verifies = |operations: &Vec<Value>| operations.iter().any(|operation| operation == "verify");
    key.get("use").is_none_or(|purpose| purpose == "sig")
        && key.get("key_ops").and_then(Value::as_array).is_none_or(verifies)
}

/// The algorithm with this name. `Ed25519` is the name that RFC 9864 gives to EdDSA on that curve.
pub(crate) fn algorithm(name: &str) -> Option<Algorithm> {
    if name == "Ed25519" { Some(Algorithm::EdDSA) } else { name.parse().ok() }
}

impl Jwk {
    fn public_key(&self) -> Option<PublicKey> {
        // Some providers pad these values, although the standard forbids it.
        let bytes = |member: &Option<String>| URL_SAFE_NO_PAD.decode(member.as_ref()?.trim_end_matches('=')).ok();
        let sized = |member: &Option<String>, size: usize| bytes(member).filter(|bytes| bytes.len() == size);
        let point = |size: usize| {
            let uncompressed = [vec![4], sized(&self.x, size)?, sized(&self.y, size)?].concat();
            Some(DecodingKey::from_ec_der(&uncompressed))
        };
        let (key, mut algorithms) = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => {
                let number = |member: &Option<String>| -> Option<Vec<u8>> {
                    Some(bytes(member)?.into_iter().skip_while(|byte| *byte == 0).collect())
                };
                let modulus = number(&self.n).filter(|modulus| RSA_SIZES.contains(&modulus.len()))?;
                let exponent = number(&self.e).filter(|exponent| !exponent.is_empty())?;
                (DecodingKey::from_rsa_raw_components(&modulus, &exponent), RSA_ALGORITHMS.to_vec())
            }
            ("EC", Some("P-256")) => (point(32)?, vec![Algorithm::ES256]),
            ("EC", Some("P-384")) => (point(48)?, vec![Algorithm::ES384]),
            ("OKP", Some("Ed25519")) => (DecodingKey::from_ed_der(&sized(&self.x, 32)?), vec![Algorithm::EdDSA]),
            _ => return None,
        };
        if let Some(declared) = &self.alg {
            algorithms.retain(|possible| Some(*possible) == algorithm(declared));
        }
        (!algorithms.is_empty()).then(|| PublicKey { id: self.kid.clone(), algorithms, key })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn ed25519(id: &str) -> Value {
        json!({"kty": "OKP", "crv": "Ed25519", "kid": id, "x": URL_SAFE_NO_PAD.encode([7; 32])})
    }

    fn with(mut key: Value, member: &str, value: Value) -> Value {
        key[member] = value;
        key
    }

    fn reduced(keys: &[Value]) -> Result<String, String> {
        public_keys(&json!({ "keys": keys }).to_string())
    }

    #[test]
    fn the_canonical_form_has_no_order_duplicates_or_private_members() {
        let canonical = reduced(&[ed25519("a"), ed25519("b")]).unwrap();
        let private = with(ed25519("a"), "d", json!("private"));
        assert_eq!(reduced(&[ed25519("b"), private, ed25519("b")]).unwrap(), canonical);
        assert_eq!(public_keys(&canonical).unwrap(), canonical);
    }

    #[test]
    fn keys_that_cannot_verify_signatures_are_skipped() {
        let unusable = [
            json!({"kty": "oct", "k": "c2VjcmV0"}),
            json!({"kty": "RSA", "n": URL_SAFE_NO_PAD.encode([255; 128]), "e": "AQAB"}),
            json!("text"),
            with(ed25519("a"), "use", json!("enc")),
            with(ed25519("a"), "key_ops", json!(["encrypt"])),
            with(ed25519("a"), "alg", json!("HS256")),
            with(ed25519("a"), "x", json!("AAAA")),
        ];
        assert!(reduced(&unusable).unwrap_err().contains("no signing key"));
        assert_eq!(reduced(&[&unusable[..], &[ed25519("b")]].concat()), reduced(&[ed25519("b")]));
    }

    #[test]
    fn other_documents_and_huge_sets_are_errors() {
        assert!(public_keys("<html>").unwrap_err().contains("not JSON"));
        assert!(public_keys("{}").unwrap_err().contains("\"keys\""));
        let many: Vec<Value> = (0..=MAX_KEYS).map(|id| ed25519(&id.to_string())).collect();
        assert!(reduced(&many).unwrap_err().contains("more than"));
    }
}
