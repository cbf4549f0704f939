//! The errors of whole files. The leader repeats each for every object that it holds back.

use std::collections::HashMap;

use meshgate_api::translation::code;

use super::not_in_effect::{Checked, Subject, leader_findings};
use crate::connect::Mesh;
use crate::human;
use crate::kinds::Object;
use crate::output::Finding;
use crate::screen::note;

/// Whether a finding says that a file cannot be read. Such a file may declare anything.
pub fn is_file_error(finding: &Finding) -> bool {
    let has_code = [code::FILE, code::SYNTAX, code::CUT_OFF].contains(&finding.code.as_str());
    finding.severity == "error" && (has_code || finding.object.kind.is_empty())
}

/// Keeps the first copy of each file's error, and adds the number of other objects to its message.
pub fn once_per_file(findings: &[Finding]) -> Vec<Finding> {
    let key = |it: &Finding| (it.code.clone(), it.origin.clone(), it.message.clone());
    let mut counts: HashMap<_, usize> = HashMap::new();
    for finding in findings.iter().filter(|it| is_file_error(it)) {
        *counts.entry(key(finding)).or_default() += 1;
    }
    let kept = findings.iter().filter_map(|finding| {
        let count = if is_file_error(finding) { counts.remove(&key(finding))? } else { 1 };
        let mut finding = finding.clone();
        if count > 1 {
            finding.message =
                format!("{}; this also affects {}", finding.message, human::count(count - 1, "other object"));
        }
        Some(finding)
    });
    kept.collect()
}

/// Prints the files' errors to stderr, unless the object has one as its own finding.
pub async fn warn(mesh: &Mesh, object: &Object) {
    let findings = leader_findings(mesh).await;
    let is_own = |it: &Finding| is_file_error(it) && object.is(&it.object.kind, &it.object.namespace, &it.object.name);
    if findings.iter().flatten().any(is_own) {
        return;
    }
    let checked = Checked::new((), Subject::Files, findings);
    if checked.has_findings() {
        note("warning: a file has an error, so an edit of this object may not have been read:");
        checked.notes().iter().for_each(|text| note(text));
    }
}
