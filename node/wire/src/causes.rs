//! Tells which findings follow from others, so that one mistake is shown as one cause.
//!
//! A finding names other objects only in its message, and peers of every release must be understood. So the codes say
//! which findings can be effects, and the message says of what. A finding that cannot be traced stays a cause.

use std::collections::HashMap;

use meshgate_core::compile::code_groups::UNATTACHED;
use meshgate_core::compile::codes;
use meshgate_proto::admin::Finding;

/// Begins the line of a finding that follows from the one above it.
pub const EFFECT: &str = "  ->";

/// Codes below this one come from reading an object.
const AFTER_READING: &str = "MG0030";
const REQUIRED: &str = "MG0011";
const COUNT: &str = "MG0014";
const DENIES: &str = "MG0016";
const UNKNOWN_FIELD: &str = "MG0017";

/// A field is missing or empty, as when its name is misspelt.
const ABSENT: [&str; 3] = [REQUIRED, COUNT, codes::RULE_WITHOUT_BACKEND.id];

/// The object that the message names is missing or not served, as when it could not be read.
const NOT_FOUND: [&str; 8] = [
    codes::ROUTE_POLICY_TARGET.id,
    codes::PARENT_NOT_FOUND.id,
    codes::CERTIFICATE_NOT_FOUND.id,
    codes::BACKEND_NOT_FOUND.id,
    codes::AUTHORITY_NOT_FOUND.id,
    codes::ROUTE_POLICY_NOT_FOUND.id,
    codes::CONFIG_MAP_NOT_FOUND.id,
    codes::DEFAULT_CERTIFICATE_NOT_FOUND.id,
];

/// The most steps from an effect to its first cause.
const MAX_DEPTH: usize = 4;

/// A kind, and `namespace/name`.
type Object<'a> = (&'a str, String);

/// For each finding, the index of the finding that causes it. That is its own index if it is a cause itself.
pub fn causes(findings: &[Finding]) -> Vec<usize> {
    let mut by_object: HashMap<Object<'_>, Vec<usize>> = HashMap::new();
    for (index, finding) in findings.iter().enumerate() {
        by_object.entry(object_of(finding)).or_default().push(index);
    }
    let first = |object: &Object<'_>, is_cause: &dyn Fn(&Finding) -> bool| {
        by_object.get(object)?.iter().copied().find(|index| is_cause(&findings[*index]))
    };
    let mut first_about_missing = HashMap::new();
    let direct = Vec::from_iter(findings.iter().enumerate().map(|(index, finding)| {
        let code = finding.code.as_str();
        let cause = if ABSENT.contains(&code) {
            first(&object_of(finding), &|other| is_misspelling_of(other, &finding.field))
        } else if code == DENIES {
            first(&object_of(finding), &|other| is_error(other) && other.code != DENIES)
        } else if code == codes::CLOSED_BY_POLICY.id {
            named_object(finding).and_then(|policy| first(&policy, &is_error))
        } else if code == codes::NOT_ALLOWED_BY_LISTENERS.id {
            // A listener with an unknown protocol allows no kind of route.
            named_object(finding)
                .and_then(|gateway| first(&gateway, &|other| other.code == codes::PROTOCOL_UNSUPPORTED.id))
        } else if NOT_FOUND.contains(&code) {
            named_object(finding).map(|missing| {
                let unread = first(&missing, &|other| {
                    let is_unattached =
                        code == codes::ROUTE_POLICY_TARGET.id && UNATTACHED.contains(&other.code.as_str());
                    is_unattached || (is_error(other) && other.code.as_str() < AFTER_READING)
                });
                unread.unwrap_or_else(|| *first_about_missing.entry(missing).or_insert(index))
            })
        } else {
            None
        };
        cause.unwrap_or(index)
    }));
    let root = |index: usize| {
        let last = (0..MAX_DEPTH).fold(index, |at, _| direct[at]);
        if direct[last] == last { last } else { index }
    };
    (0..findings.len()).map(root).collect()
}

fn is_error(finding: &Finding) -> bool {
    finding.severity == "error"
}

fn object_of(finding: &Finding) -> Object<'_> {
    (&finding.kind, format!("{}/{}", finding.namespace, finding.name))
}

/// The first object in a message, which is written as `Service shop/cart`.
fn named_object(finding: &Finding) -> Option<Object<'_>> {
    let words = finding.message.split([' ', ',', ':', ';']);
    let is_object = |(kind, name): &(&str, &str)| kind.starts_with(char::is_uppercase) && name.contains('/');
    words.clone().zip(words.skip(1)).find(is_object).map(|(kind, name)| (kind, name.to_owned()))
}

/// Whether a finding is about an unknown field beside `field`, and suggests that one.
fn is_misspelling_of(finding: &Finding, field: &str) -> bool {
    let (parent, name) = field.rsplit_once('.').unwrap_or(("", field));
    finding.code == UNKNOWN_FIELD
        && finding.field.rsplit_once('.').map_or("", |(parent, _)| parent) == parent
        && finding.message.contains(&format!("`{name}`"))
}
