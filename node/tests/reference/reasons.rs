//! `reasons.md`. The reasons are compared with the source, and a status is generated if the source has it beside its
//! reason. The causes and remedies are written on the page.

use std::collections::{BTreeMap, BTreeSet};

use http::StatusCode;

use crate::page::{Page, table};
use crate::source;

/// The crates that respond to clients.
const CRATES: [&str; 3] = ["node/core/src", "node/dataplane/src", "node/http/src"];

/// Files in which every literal in snake case is a reason.
const REASON_FILES: [&str; 9] = [
    "node/core/src/evaluate/reply.rs",
    "node/core/src/local_reply/catalog.rs",
    "node/core/src/table/verdict.rs",
    "node/dataplane/src/proxy/layer4/connect.rs",
    "node/dataplane/src/proxy/layer4/flow.rs",
    "node/dataplane/src/proxy/layer4/session.rs",
    "node/dataplane/src/proxy/reason.rs",
    "node/dataplane/src/proxy/upstream/failure.rs",
    "node/http/src/h1/refused.rs",
];

fn is_name(literal: &str) -> bool {
    literal.starts_with(char::is_lowercase) && literal.chars().all(|c| c.is_ascii_lowercase() || c == '_')
}

/// The status with which a piece of source ends, as `error(StatusCode::FORBIDDEN, ` does.
fn trailing_status(code: &str) -> Option<u16> {
    if code.ends_with(" unauthorized(") {
        return Some(StatusCode::UNAUTHORIZED.as_u16());
    }
    let code = code.trim_end().trim_end_matches("reason:").trim_end().strip_suffix(',')?;
    let phrase = code.rsplit_once("StatusCode::")?.1.replace('_', " ");
    (100..600).find(|number| {
        let known = StatusCode::from_u16(*number).unwrap().canonical_reason();
        known.is_some_and(|known| known.eq_ignore_ascii_case(&phrase))
    })
}

/// The reasons that directly follow a status in the source.
fn statuses(code: &str) -> BTreeMap<&str, BTreeSet<u16>> {
    let mut statuses = BTreeMap::<_, BTreeSet<_>>::new();
    for (before, literal) in code.split('"').zip(code.split('"').skip(1)).filter(|(_, literal)| is_name(literal)) {
        if let Some(status) = trailing_status(before) {
            statuses.entry(literal).or_default().insert(status);
        }
    }
    statuses
}

/// The reasons in the files that define them, with or without a status.
fn defined() -> Vec<String> {
    let files = REASON_FILES.map(source::read).concat();
    let sanitizer = source::read_all("node/core/src/sanitize").concat();
    // The faults of a response are only logged. The client gets `response_refused`.
    let of_requests = source::identifiers(&sanitizer, "").filter(|name| !name.starts_with("upstream_"));
    let names = source::identifiers(&files, "").chain(of_requests);
    names.filter(|name| is_name(name) && name.contains('_')).map(str::to_owned).collect()
}

#[test]
fn the_page_lists_every_reason_with_its_status() {
    let code = CRATES.map(source::read_all).concat().concat();
    let statuses = statuses(&code);
    let mut missing = BTreeSet::from_iter(defined());
    missing.extend(statuses.keys().map(|reason| (*reason).to_owned()));
    let mut page = Page::open("reasons.md");
    let mut rows = Vec::new();
    for line in page.text.lines().filter(|line| line.starts_with("| `")) {
        let cells = Vec::from_iter(line.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()));
        let [reasons, written, cause] = <[String; 3]>::try_from(cells).unwrap();
        let mut found = BTreeSet::new();
        for reason in reasons.split(", ").map(|reason| reason.trim_matches('`')) {
            assert!(code.contains(&format!("\"{reason}\"")), "{reason} is not in the code");
            missing.remove(reason);
            found.extend(statuses.get(reason).into_iter().flatten().map(u16::to_string));
        }
        let status = if found.is_empty() { written } else { Vec::from_iter(found).join(", ") };
        rows.push([reasons, status, cause]);
    }
    assert!(missing.is_empty(), "not on the page: {missing:?}");
    rows.sort();
    page.fill("reasons", &table(["Reason", "Status", "Cause and remedy"], rows));
    page.assert_current();
}
