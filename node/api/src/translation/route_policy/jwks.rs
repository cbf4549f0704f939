//! Validates a JSON Web Key Set in a policy. No finding quotes it, because it may hold a private key.

use meshgate_core::jwk::{self, SigningKey};
use serde_json::Value;

use crate::translation::check::Checker;
use crate::translation::code;
use crate::types::route_policy::MAX_INLINE;

/// The members of private and symmetric keys (RFC 7518, section 6).
const SECRET_MEMBERS: [&str; 8] = ["d", "p", "q", "dp", "dq", "qi", "oth", "k"];

pub(super) fn check_inline(field: &str, text: &str, check: &mut Checker) {
    let entries = match public_entries(text) {
        Ok(entries) => entries,
        Err(problem) => return check.refuse(code::VALUE, field, problem),
    };
    let signing = entries.iter().enumerate().filter(|(_, entry)| jwk::is_for_signatures(entry));
    let results: Vec<_> =
        signing.map(|(i, entry)| SigningKey::parse(entry).map_err(|why| format!("key {i} {why}"))).collect();
    let mut problems = results.iter().filter_map(|result| result.as_ref().err());
    if results.iter().any(Result::is_ok) {
        problems.for_each(|problem| check.warn(code::VALUE, field, format!("{problem}, so it is not used")));
    } else {
        let why = problems.next().map(|problem| format!(": {problem}")).unwrap_or_default();
        check.refuse(code::VALUE, field, format!("has no public key for signatures{why}"));
    }
}

fn public_entries(text: &str) -> Result<Vec<Value>, String> {
    if text.len() > MAX_INLINE {
        return Err(format!("is {} bytes; at most {MAX_INLINE} are allowed", text.len()));
    }
    let entries = jwk::entries(text)?;
    for (i, key) in entries.iter().enumerate() {
        if key["kty"] == "oct" {
            return Err(format!(
                "key {i} is symmetric, so whoever reads the policy could sign tokens; use a public key"
            ));
        }
        if SECRET_MEMBERS.iter().any(|member| key.get(member).is_some()) {
            return Err(format!("key {i} is a private key; replace that key, and give only the public key here"));
        }
    }
    Ok(entries)
}
