//! Translates Secrets and ConfigMaps: certificates, CA bundles, htpasswd files and opaque values. A private key is
//! returned separately and never becomes part of the intent.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use meshgate_core::intent::{Certificate, Passwords, TrustBundle};
use meshgate_core::object::Spec;
use meshgate_core::snapshot::SecretValue;
use meshgate_core::{htpasswd, text};
use rustls_pki_types::PrivateKeyDer;
use serde_json::Value;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use super::check::Checker;
use super::{code, keypair, pem, revocation};

const CHAIN: &str = "data[\"tls.crt\"]";
const KEY: &str = "data[\"tls.key\"]";

/// The data key of a CA bundle.
const CA: &str = "ca.crt";

/// The data key of the revocation lists for a CA bundle.
const CRL: &str = "ca.crl";

/// Maximum number of certificates in a CA bundle.
const MAX_BUNDLE: usize = 500;

/// Maximum number of certificates in a chain.
const MAX_CHAIN: usize = 16;

/// A private key and the hash that identifies it. The key is never logged or persisted.
#[derive(Clone)]
pub struct PrivateKey {
    /// SHA-256 of the public key's SubjectPublicKeyInfo, which is how resources name it.
    pub key_hash: [u8; 32],
    /// The key.
    pub der: Arc<PrivateKeyDer<'static>>,
}

impl PartialEq for PrivateKey {
    fn eq(&self, other: &Self) -> bool {
        self.key_hash == other.key_hash && self.der.secret_der() == other.der.secret_der()
    }
}

impl fmt::Debug for PrivateKey {
    /// Prints only a prefix of the hash.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(")?;
        self.key_hash.iter().take(4).try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str(", redacted)")
    }
}

/// Whether a Secret is read as a certificate: it has the type `kubernetes.io/tls`, or both `tls.crt` and `tls.key`.
/// Warns about a certificate that is ignored.
pub(super) fn is_tls(value: &Value, check: &mut Checker) -> bool {
    if has_tls_type(value) {
        return true;
    }
    if !has(value, "tls.crt") || !has(value, "tls.key") {
        if has(value, "tls.crt") && !has_bundle(value) {
            check.warn(code::CERTIFICATE, KEY, "is missing, so the certificate in tls.crt is ignored");
        }
        return false;
    }
    if has_passwords(value) && !has_bundle(value) {
        let message = "is ignored, because the Secret also has an htpasswd file; use a Secret for each";
        check.warn(code::CERTIFICATE, CHAIN, message);
        return false;
    }
    true
}

/// Whether a Secret has the type `kubernetes.io/tls`.
pub(super) fn has_tls_type(value: &Value) -> bool {
    value.get("type").and_then(Value::as_str) == Some("kubernetes.io/tls")
}

/// Reads a Secret for which [`is_tls`] holds, and puts its private key into `key`. With `has_fallback`, a certificate
/// that meshgate cannot use may be meant for another program, and must not cost the CA bundle beside it.
pub(super) fn tls(
    secret: Secret,
    has_fallback: bool,
    key: &mut Option<PrivateKey>,
    check: &mut Checker,
) -> Option<Spec> {
    let fallback = has_fallback.then(|| secret.clone());
    let mut trial = check.trial();
    let read = certificate(secret, &mut trial);
    if let (None, Some(secret)) = (&read, fallback) {
        check.warn(code::CERTIFICATE, CHAIN, format!("is ignored, and only {CA} is used: {}", trial.errors()));
        return trust_bundle(secret, check).map(Spec::TrustBundle);
    }
    check.adopt(trial);
    let (certificate, private) = read?;
    *key = Some(private);
    Some(Spec::Certificate(certificate))
}

/// Reads the certificate and key of a TLS Secret. Returns `None` if they cannot be used.
fn certificate(secret: Secret, check: &mut Checker) -> Option<(Certificate, PrivateKey)> {
    let mut data = secret.data.unwrap_or_default();
    // Merge `stringData` into `data`, as the API server does.
    for (name, text) in secret.string_data.unwrap_or_default() {
        data.insert(name, ByteString(text.into_bytes()));
    }
    let chain = chain(data.get("tls.crt").map(|bytes| bytes.0.as_slice()), check);
    let key = key(data.get("tls.key").map(|bytes| bytes.0.as_slice()), check);
    let (chain, key) = (chain?, key?);
    let authorities = match data.get(CA) {
        Some(bytes) if !bytes.0.is_empty() => bundle(&format!("data[{CA:?}]"), &bytes.0, check).unwrap_or_default(),
        _ => Vec::new(),
    };
    let leaf = match X509Certificate::from_der(chain.first()?) {
        Ok((_, leaf)) => leaf,
        Err(error) => {
            check.refuse(code::CERTIFICATE, CHAIN, format!("the first certificate cannot be parsed: {error}"));
            return None;
        }
    };
    let Some(public) = keypair::public_key(&key) else {
        let message =
            "the key is not supported: RSA of at least 2048 bits, ECDSA P-256, P-384, P-521 and Ed25519 are allowed";
        check.refuse(code::CERTIFICATE, KEY, message);
        return None;
    };
    if !public.encodings.iter().any(|encoding| encoding[..] == leaf.public_key().subject_public_key.data[..]) {
        let message = "the private key does not belong to the first certificate in tls.crt";
        check.refuse(code::KEY_MISMATCH, KEY, message);
        return None;
    }
    check_validity(&leaf, check);
    let key_hash = public.hash;
    let not_after = leaf.validity().not_after.timestamp();
    let dns_names = dns_names(&leaf);
    let revocations = revocation::lists(data.get(CRL).map(|bytes| bytes.0.as_slice()), &authorities, check);
    let certificate = Certificate { key_hash, dns_names, not_after, chain, authorities, revocations };
    Some((certificate, PrivateKey { key_hash, der: Arc::new(key) }))
}

/// Reads the CA bundle of a ConfigMap.
pub(super) fn config_map(map: ConfigMap, check: &mut Checker) -> Option<TrustBundle> {
    bundle_with_lists(map.data.unwrap_or_default(), map.binary_data.unwrap_or_default(), check)
}

/// Reads the CA bundle of a Secret that is not a TLS Secret.
pub(super) fn trust_bundle(secret: Secret, check: &mut Checker) -> Option<TrustBundle> {
    bundle_with_lists(secret.string_data.unwrap_or_default(), secret.data.unwrap_or_default(), check)
}

/// Reads `ca.crt` and `ca.crl` from the text and binary entries of an object.
fn bundle_with_lists(
    mut texts: BTreeMap<String, String>,
    mut data: BTreeMap<String, ByteString>,
    check: &mut Checker,
) -> Option<TrustBundle> {
    let mut take =
        |key: &str| texts.remove(key).map(String::into_bytes).or_else(|| data.remove(key).map(|bytes| bytes.0));
    let certificates = bundle(&format!("data[{CA:?}]"), &take(CA)?, check)?;
    let revocations = revocation::lists(take(CRL).as_deref(), &certificates, check);
    Some(TrustBundle { certificates, revocations })
}

/// Whether a Secret or ConfigMap has a CA bundle.
pub(super) fn has_bundle(value: &Value) -> bool {
    has(value, CA)
}

/// Whether a Secret or ConfigMap has a data key. An empty value counts as missing.
fn has(value: &Value, key: &str) -> bool {
    let is_there =
        |data: &Value| data.get(key).is_some_and(|text| text.as_str().is_none_or(|text| !text.trim().is_empty()));
    ["data", "stringData"].iter().any(|data| value.get(data).is_some_and(is_there))
}

/// The data key of an htpasswd file (ingress-nginx's `auth-secret`).
const AUTH: &str = "auth";

/// Whether a Secret has an htpasswd file.
pub(super) fn has_passwords(value: &Value) -> bool {
    ["data", "stringData"].iter().any(|data| value.get(data).is_some_and(|data| data.get(AUTH).is_some()))
}

/// Whether a Secret has users as its keys and their password hashes as values (`auth-secret-type: auth-map`).
pub(super) fn has_user_map(value: &Value) -> bool {
    let values = |data: &str| value.get(data).and_then(Value::as_object).into_iter().flat_map(|data| data.values());
    let is_short = |value: &&Value| value.as_str().is_some_and(|text| text.len() < 256);
    let decoded = |value: &Value| serde_json::from_value::<ByteString>(value.clone()).ok();
    values("stringData").filter_map(Value::as_str).any(|text| hash(text.as_bytes()).is_some())
        || values("data").filter(is_short).filter_map(decoded).any(|bytes| hash(&as_text(bytes.0)).is_some())
}

/// A value as UTF-8 with plain line ends, however it was saved. Anything else stays as it is.
fn as_text(bytes: Vec<u8>) -> Vec<u8> {
    let decoded = text::decode(&bytes).ok().map(|text| text.into_owned().into_bytes());
    decoded.unwrap_or(bytes)
}

/// A value that is one password hash in the notation of `crypt` or LDAP.
fn hash(value: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(value).ok()?.trim();
    let starts = ["$1$", "$2", "$5$", "$6$", "$apr1$", "{SHA}", "{SSHA}"].iter().any(|start| text.starts_with(start));
    (starts && !text.contains(['\n', ':'])).then_some(text)
}

/// The htpasswd file of a Secret, or one that is put together from its keys.
pub(super) fn passwords(secret: Secret) -> Passwords {
    let mut data = secret.data.unwrap_or_default();
    data.extend(secret.string_data.into_iter().flatten().map(|(key, text)| (key, ByteString(text.into_bytes()))));
    data.values_mut().for_each(|value| value.0 = as_text(std::mem::take(&mut value.0)));
    // `auth` can also be the name of a user.
    if let Some(file) = data.get(AUTH).filter(|file| hash(&file.0).is_none()) {
        return Passwords::Plain(file.0.clone());
    }
    // Other values may be secrets of any kind, so they are left out. Their users get a finding.
    let lines = data.iter().map(|(user, value)| format!("{user}:{}\n", hash(&value.0).unwrap_or_default()));
    Passwords::Plain([htpasswd::FROM_MAP, lines.collect::<String>().as_bytes()].concat())
}

/// Whether a Secret has the type `Opaque`. A policy must not be able to send a Secret of another type, such as the token
/// of a service account, to an identity provider.
pub(super) fn has_opaque_type(value: &Value) -> bool {
    value["type"].is_null() || value["type"] == "" || value["type"] == "Opaque"
}

/// The entries of a Secret, without the white space around each value. The Secret may belong to an application, so an
/// invalid entry is only left out.
pub(super) fn opaque(value: &Value, check: &mut Checker) -> BTreeMap<String, SecretValue> {
    let mut entries = BTreeMap::new();
    for section in ["data", "stringData"] {
        for (key, entry) in value[section].as_object().into_iter().flatten().filter(|(_, entry)| !entry.is_null()) {
            let (bytes, problem) = match entry.as_str() {
                None => (None, "is not a string, so it is ignored; put it in quotes"),
                Some(text) if section == "data" => {
                    let encoded = Value::from(text.replace(['\r', '\n'], ""));
                    let decoded = serde_json::from_value::<ByteString>(encoded).ok();
                    (decoded.map(|bytes| bytes.0), "is not base64, so it is ignored; plain text belongs in stringData")
                }
                Some(text) => (Some(text.as_bytes().to_vec()), ""),
            };
            // A client sends the bytes of a key that is not Unicode as they are.
            match bytes.map(|bytes| if text::is_guessed(&bytes) { bytes } else { as_text(bytes) }) {
                Some(bytes) => drop(entries.insert(key.clone(), SecretValue::Plain(bytes.trim_ascii().to_vec()))),
                None => check.warn(code::TYPE, &format!("{section}[{key:?}]"), problem),
            }
        }
    }
    entries
}

/// Parses a PEM bundle, in which every certificate must be valid DER.
pub(super) fn bundle(field: &str, pem: &[u8], check: &mut Checker) -> Option<Vec<Vec<u8>>> {
    let parsed: Option<Vec<_>> =
        pem::certificates(pem).map(|all| all.into_iter().filter(|one| !one.rejected).map(|one| one.der).collect());
    let good = |der: &Vec<u8>| X509Certificate::from_der(der).is_ok();
    match parsed {
        Some(bundle) if (1..=MAX_BUNDLE).contains(&bundle.len()) && bundle.iter().all(good) => {
            check_expiry(field, &bundle, check);
            Some(bundle)
        }
        Some(bundle) if bundle.iter().all(good) => {
            let message = format!("holds {} PEM certificates; 1 to {MAX_BUNDLE} are allowed", bundle.len());
            check.error(code::CERTIFICATE, field, message);
            None
        }
        _ => {
            check.error(code::CERTIFICATE, field, "is not a list of PEM certificates");
            None
        }
    }
}

/// Warns about a bundle in which every CA has expired. Public bundles and rotations often leave single expired CAs.
fn check_expiry(field: &str, bundle: &[Vec<u8>], check: &mut Checker) {
    let now = jiff::Timestamp::now().as_second();
    let mut authorities = bundle.iter().filter_map(|der| X509Certificate::from_der(der).ok());
    if authorities.all(|(_, authority)| authority.validity().not_after.timestamp() < now) {
        check.warn(code::EXPIRED, field, "every CA certificate has expired, so no client or backend can be verified");
    }
}

fn chain(pem: Option<&[u8]>, check: &mut Checker) -> Option<Vec<Vec<u8>>> {
    let Some(pem) = pem.filter(|pem| !pem.is_empty()) else {
        check.refuse(code::REQUIRED, CHAIN, "is required: a PEM certificate chain, leaf first");
        return None;
    };
    match pem::certificates(pem) {
        Some(chain) if (1..=MAX_CHAIN).contains(&chain.len()) => {
            Some(chain.into_iter().map(|certificate| certificate.der).collect())
        }
        Some(chain) => {
            let message = format!("holds {} PEM certificates; 1 to {MAX_CHAIN} are allowed", chain.len());
            check.refuse(code::CERTIFICATE, CHAIN, message);
            None
        }
        None => {
            check.refuse(code::CERTIFICATE, CHAIN, "is not valid PEM");
            None
        }
    }
}

fn key(pem: Option<&[u8]>, check: &mut Checker) -> Option<PrivateKeyDer<'static>> {
    let Some(pem) = pem.filter(|pem| !pem.is_empty()) else {
        check.refuse(code::REQUIRED, KEY, "is required: a PEM private key");
        return None;
    };
    let key = pem::private_key(pem);
    if key.is_none() {
        // Omit the parser's message, which might quote the key.
        let message = "is not a PEM private key: PKCS#8, PKCS#1 and SEC1 are allowed, without a passphrase";
        check.refuse(code::CERTIFICATE, KEY, message);
    }
    key
}

fn check_validity(leaf: &X509Certificate<'_>, check: &mut Checker) {
    let now = jiff::Timestamp::now().as_second();
    let validity = leaf.validity();
    if now > validity.not_after.timestamp() {
        let message = format!("the certificate has expired: it was valid until {}", validity.not_after);
        check.warn(code::EXPIRED, CHAIN, message);
    } else if now < validity.not_before.timestamp() {
        let message = format!("the certificate is not valid yet: it becomes valid at {}", validity.not_before);
        check.warn(code::EXPIRED, CHAIN, message);
    }
}

fn dns_names(leaf: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(names)) = leaf.subject_alternative_name() else { return Vec::new() };
    let names = names.value.general_names.iter();
    names
        .filter_map(|name| if let GeneralName::DNSName(name) = name { Some((*name).to_owned()) } else { None })
        .collect()
}
