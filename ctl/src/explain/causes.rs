//! Names the findings that may be why a URL has no listener or route of its own.

use meshgate_core::compile::code_groups::{CERTIFICATES, UNSERVED};

use crate::analyze;
use crate::output::Finding;
use crate::screen::note;

/// The most findings that are printed.
const MAX_SHOWN: usize = 5;

/// The findings that may concern a URL, errors first. A finding has no host or port, so only the scheme narrows them.
pub fn among<'f>(findings: &'f [Finding], url: &str) -> Vec<&'f Finding> {
    let is_https = url.to_ascii_lowercase().starts_with("https:");
    let mut causes = Vec::from_iter(findings.iter().filter(|finding| {
        let code = finding.code.as_str();
        UNSERVED.contains(&code) || (is_https && CERTIFICATES.contains(&code))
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
