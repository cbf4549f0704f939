//! Keeps a fault that affects many objects from flooding the log.

use std::collections::BTreeMap;

use meshgate_core::object::Finding;
use tracing::warn;

/// How many objects with the same fault are named in the log at once. The others are counted.
pub(crate) const MAX_LOGGED: usize = 10;

/// Logs the findings that one pass brought.
pub(crate) fn log_findings(findings: &[Finding]) {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for finding in findings {
        let count = counts.entry(finding.code).or_default();
        *count += 1;
        if *count <= MAX_LOGGED {
            let object = finding.object.as_ref().map(ToString::to_string).unwrap_or_default();
            warn!(code = finding.code, origin = finding.origin, "{}", finding.describe(&object));
        }
    }
    for (code, count) in counts.into_iter().filter(|(_, count)| *count > MAX_LOGGED) {
        warn!(code, "and {} more findings with this code; `meshctl analyze` shows all", count - MAX_LOGGED);
    }
}
