//! Validates a JSON Web Key Set in a policy. No finding quotes it, because it may hold a private key.

use serde_json::Value;

use crate::translate::check::Checker;
use crate::translate::code;
use crate::types::route_policy::MAX_INLINE;

/// The members of private and symmetric keys (RFC 7518, section 6).
const SECRET_MEMBERS: [&str; 8] = ["d", "p", "q", "dp", "dq", "qi", "oth", "k"];

/// The length in base64url of a 2048-bit modulus.
const MIN_MODULUS: usize = 342;

pub(super) fn check_inline(field: &str, text: &str, check: &mut Checker) {
    if let Err(problem) = validate(text) {
        check.refuse(code::VALUE, field, problem);
    }
}

fn validate(text: &str) -> Result<(), String> {
    if text.len() > MAX_INLINE {
        return Err(format!("is {} bytes; at most {MAX_INLINE} are allowed", text.len()));
    }
    let set: Value = serde_json::from_str(text)
        .map_err(|error| format!("is not JSON (line {}, column {})", error.line(), error.column()))?;
    let keys = set["keys"].as_array().ok_or("must be a JSON Web Key Set: an object with the list \"keys\"")?;
    for (i, key) in keys.iter().enumerate() {
        if key["kty"] == "oct" {
            return Err(format!(
                "key {i} is symmetric, so whoever reads the policy could sign tokens; use a public key"
            ));
        }
        if SECRET_MEMBERS.iter().any(|member| key.get(member).is_some()) {
            return Err(format!("key {i} is a private key; replace that key, and give only the public key here"));
        }
    }
    let usable = "RSA of at least 2048 bits, EC with P-256 or P-384, or OKP with Ed25519";
    keys.iter().any(verifies).then_some(()).ok_or_else(|| format!("has no public key for signatures: {usable}"))
}

fn verifies(key: &Value) -> bool {
    let is_base64url = |text: &&str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let length = |member: &str| {
        key[member].as_str().map(|text| text.trim_end_matches('=')).filter(is_base64url).map_or(0, str::len)
    };
    let is_complete = match (key["kty"].as_str(), key["crv"].as_str()) {
        (Some("RSA"), _) => length("n") >= MIN_MODULUS && length("e") > 0,
        (Some("EC"), Some("P-256")) => length("x") == 43 && length("y") == 43,
        (Some("EC"), Some("P-384")) => length("x") == 64 && length("y") == 64,
        (Some("OKP"), Some("Ed25519")) => length("x") == 43,
        _ => false,
    };
    is_complete && key.get("use").is_none_or(|purpose| *purpose == "sig")
}
