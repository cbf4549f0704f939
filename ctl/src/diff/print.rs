//! Prints the report.

use std::collections::BTreeMap;

use crate::failure::Failure;
use crate::human;
use crate::output::diff::{Change, ChangeKind, Diff, Example};
use crate::screen::Screen;
use crate::table::{Cell, Tint, plain};

/// Prints a report as text, or as a document with `-o json` or `-o yaml`.
pub fn print(screen: &Screen, diff: &Diff) -> Result<(), Failure> {
    if screen.is_document() {
        return screen.document(diff);
    }
    let mut lines = Vec::new();
    let groups = grouped(&diff.changes, screen.is_wide());
    for (change, hosts) in &groups {
        lines.extend(describe(change, hosts));
        lines.push(Vec::new());
    }
    let mut uncovered: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for item in &diff.uncovered {
        uncovered.entry((item.kind, &item.message)).or_default().push(&item.host);
    }
    if !uncovered.is_empty() {
        lines.push(vec![Cell::new("Not covered:", Tint::Warn)]);
        let line =
            |((_, message), hosts): (&(_, &String), &Vec<&str>)| format!("  {}: {message}", human::some_of(hosts));
        lines.extend(uncovered.iter().map(|item| vec![plain(line(item))]));
        lines.push(Vec::new());
    }
    let requests = human::count(diff.requests, "request");
    let lost = groups.iter().filter(|(change, _)| change.kind == ChangeKind::LostRestriction).count();
    lines.push(vec![match groups.len() {
        0 if uncovered.is_empty() => Cell::new(format!("No difference in {requests}."), Tint::Good),
        0 => Cell::new(format!("No difference in {requests}, but not everything was covered."), Tint::Warn),
        all => {
            plain(format!("{} in {requests}; {}.", human::count(all, "change"), human::count(lost, "lost restriction")))
        }
    }]);
    screen.lines(&lines)
}

/// Joins the same change on several hosts, unless `is_wide`. That of a header or setting is also joined across rules.
fn grouped(changes: &[Change], is_wide: bool) -> Vec<(&Change, Vec<&str>)> {
    let mut groups: Vec<(&Change, Vec<&str>)> = Vec::new();
    let mut positions = BTreeMap::new();
    for change in changes {
        let mut position = groups.len();
        if !is_wide {
            let rules = (change.kind < ChangeKind::RequestHeader).then_some([&change.before_rule, &change.after_rule]);
            let identity = (change.kind, &change.subject, &change.before, &change.after, rules);
            position = *positions.entry(identity).or_insert(position);
        }
        match groups.get_mut(position) {
            Some((_, hosts)) if hosts.last() == Some(&change.host.as_str()) => {}
            Some((_, hosts)) => hosts.push(&change.host),
            None => groups.push((change, vec![&change.host])),
        }
    }
    groups
}

fn describe(change: &Change, hosts: &[&str]) -> Vec<Vec<Cell>> {
    let title = match change.kind {
        ChangeKind::LostRestriction => Cell::new("Lost restriction", Tint::Bad),
        ChangeKind::ChangedRestriction => Cell::new("Changed restriction", Tint::Bad),
        ChangeKind::AddedRestriction => Cell::new("Added restriction", Tint::Warn),
        ChangeKind::Status => Cell::new("Status", Tint::Warn),
        ChangeKind::Backend => Cell::new("Backend", Tint::Warn),
        ChangeKind::Target => Cell::new("Target", Tint::Warn),
        ChangeKind::RequestHeader => Cell::new("Request header", Tint::Warn),
        ChangeKind::ResponseHeader => Cell::new("Response header", Tint::Warn),
        ChangeKind::Setting => Cell::new("Setting", Tint::Warn),
    };
    let place =
        if change.common { "common to all Ingresses".to_owned() } else { format!("on {}", human::some_of(hosts)) };
    let side = |label: &str, value: &Option<String>, rule: &Option<String>| {
        let rule = rule.as_ref().map(|rule| format!("  ({rule})")).unwrap_or_default();
        vec![plain(format!("  {label} {}{rule}", value.as_deref().unwrap_or("none")))]
    };
    let mut lines = vec![vec![title, plain(format!("{place}: {}", change.subject))]];
    lines.extend(change.example.iter().map(|example| vec![plain(format!("  example: {}", request(example)))]));
    lines.push(side("before: ", &change.before, &change.before_rule));
    lines.push(side("after:  ", &change.after, &change.after_rule));
    lines
}

fn request(example: &Example) -> String {
    let headers: String = example.headers.iter().map(|header| format!(" -H {header:?}")).collect();
    format!("{} {}{headers}", example.method, example.url)
}
