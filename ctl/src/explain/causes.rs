//! Names the findings that may be why a URL has no listener or route of its own.

use meshgate_core::compile::codes;

use crate::analyze;
use crate::output::Finding;
use crate::screen::note;

/// The most findings that are printed.
const MAX_SHOWN: usize = 5;

/// The findings that keep a Gateway, listener or route out of the table.
const UNSERVED: &[&str] = &[
    codes::PARENT_NOT_FOUND.id,
    codes::CLASS_NOT_FOUND.id,
    codes::PROTOCOL_UNSUPPORTED.id,
    codes::LISTENER_NAME_DUPLICATE.id,
    codes::LISTENER_CONFLICT.id,
    codes::PROTOCOL_CONFLICT.id,
    codes::ROUTE_KIND_UNSUPPORTED.id,
    codes::ADDRESSES_EXHAUSTED.id,
    codes::PARAMETERS_UNKNOWN.id,
    codes::LISTENER_UNSUPPORTED.id,
    codes::ADDRESS_UNSUPPORTED.id,
    codes::ADDRESS_NOT_USABLE.id,
    codes::PORT_UNAVAILABLE.id,
    codes::ADDRESS_ROUTABILITY.id,
    codes::LISTENER_SET_NOT_ALLOWED.id,
    codes::LISTENER_SET_WITHOUT_GATEWAY.id,
    codes::NO_MATCHING_LISTENER.id,
    codes::NOT_ALLOWED_BY_LISTENERS.id,
    codes::NO_MATCHING_HOSTNAME.id,
    codes::REGEX_INVALID.id,
    codes::NO_PARENT.id,
    codes::ROUTE_KIND_CONFLICT.id,
    codes::SERVICE_PARENT.id,
    codes::NO_INGRESS_CLASS.id,
    codes::TOO_MANY_ALIASES.id,
    codes::SUCCESSOR_NOT_FOUND.id,
];

/// Likewise, but only for HTTPS.
const UNSERVED_OVER_TLS: &[&str] = &[
    codes::CERTIFICATE_NOT_FOUND.id,
    codes::CERTIFICATE_KIND.id,
    codes::CERTIFICATE_NOT_PERMITTED.id,
    codes::CERTIFICATE_MISSING.id,
    codes::AUTHORITY_NOT_FOUND.id,
    codes::AUTHORITY_KIND.id,
    codes::AUTHORITY_NOT_PERMITTED.id,
    codes::DEFAULT_CERTIFICATE_NOT_FOUND.id,
];

/// The findings that may concern a URL, errors first. A finding has no host or port, so only the scheme narrows them.
pub fn among<'f>(findings: &'f [Finding], url: &str) -> Vec<&'f Finding> {
    let is_https = url.to_ascii_lowercase().starts_with("https:");
    let mut causes = Vec::from_iter(findings.iter().filter(|finding| {
        let code = finding.code.as_str();
        UNSERVED.contains(&code) || (is_https && UNSERVED_OVER_TLS.contains(&code))
    }));
    causes.sort_by_key(|finding| finding.severity != "error");
    causes
}

/// Prints them to stderr.
pub fn print(causes: &[&Finding]) {
    if !causes.is_empty() {
        note("A listener or route for this URL may be declared but not served:");
    }
    for finding in causes.iter().take(MAX_SHOWN) {
        note(&format!("  {}", analyze::sentence(finding)));
    }
    if causes.len() > MAX_SHOWN {
        note(&format!("  and {} more, which `meshctl analyze` lists", causes.len() - MAX_SHOWN));
    }
}
