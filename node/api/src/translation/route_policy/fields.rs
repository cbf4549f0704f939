//! The types of value that several sections of a RoutePolicy have: sizes, statuses, headers, paths and references.

use std::ops::RangeInclusive;

use http::uri::Authority;
use http::{HeaderName, HeaderValue};
use meshgate_core::filter::modifiable;
use meshgate_core::header_value;
use meshgate_core::intent::BackendRef;
use meshgate_core::object::ObjectKind;
use serde_json::Value;

use crate::translation::backend_ref::object_reference;
use crate::translation::check::{Checker, quote};
use crate::translation::code;
use crate::translation::pattern::{self, StringConstraints};
use crate::types::BackendObjectReference;
use crate::types::route_policy::{self as types, MAX_STATUS};

/// The name of a claim.
pub(super) const CLAIM: StringConstraints = StringConstraints {
    test: is_plain_text,
    max: types::MAX_TEXT,
    allowed: "a claim's name without control characters is allowed",
};

/// The value of `Host`.
pub(super) const HOST: StringConstraints = StringConstraints {
    test: |text| !text.contains('@') && text.parse::<Authority>().is_ok(),
    max: types::MAX_HOST,
    allowed: "a host with an optional port is allowed",
};

/// A path of the same host.
pub(super) const LOCAL_PATH: StringConstraints = StringConstraints {
    test: is_local_path,
    max: types::MAX_PATH,
    allowed: "a path that starts with one '/' is allowed, without a host, query, '.' or '..'",
};

/// A path of the same host, with an optional query.
pub(super) const LOCAL_TARGET: StringConstraints = StringConstraints {
    test: |text| {
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        is_local_path(path) && query.split('?').all(pattern::path_characters)
    },
    max: types::MAX_PATH,
    allowed: "a path that starts with one '/' is allowed, with an optional query and without a host, '.' or '..'",
};

fn is_local_path(text: &str) -> bool {
    pattern::path_problem(text).is_none()
        && pattern::path_characters(text)
        && meshgate_core::sanitize::path::normalise(text).is_ok()
}

/// Whether a text has something in it, and no control character.
pub(super) fn is_plain_text(text: &str) -> bool {
    !text.is_empty() && !text.contains(char::is_control)
}

/// A number or a string as text.
fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// A number of bytes, with an optional unit `Ki`, `Mi` or `Gi`.
pub(super) fn size(field: &str, value: &Value, check: &mut Checker) -> Option<u64> {
    let text = text_of(value);
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let factor = ["", "Ki", "Mi", "Gi"].iter().position(|known| *known == unit).map(|power| 1_u64 << (10 * power));
    let size = factor.and_then(|factor| digits.parse::<u64>().ok()?.checked_mul(factor));
    if size.is_none() {
        let message =
            format!("{} is not a size: a whole number of bytes, or of Ki, Mi or Gi, such as 10Mi", quote(&text));
        check.refuse(code::VALUE, field, message);
    }
    size
}

/// A list of statuses (`404`) and ranges (`"500-599"`), from `lowest` to 599.
pub(super) fn statuses(field: &str, items: &[Value], lowest: u16, check: &mut Checker) -> Vec<RangeInclusive<u16>> {
    check.count(field, items.len(), 1, types::MAX_STATUSES);
    let mut out = Vec::with_capacity(items.len());
    for (i, item) in items.iter().enumerate() {
        let text = text_of(item);
        let (first, last) = text.split_once('-').unwrap_or((text.as_str(), text.as_str()));
        let status = |text: &str| text.parse::<u16>().ok().filter(|status| (lowest..=MAX_STATUS).contains(status));
        match status(first).zip(status(last)).filter(|(first, last)| first <= last) {
            Some((first, last)) => out.push(first..=last),
            None => {
                let allowed = format!("must be a status from {lowest} to {MAX_STATUS}, or a range such as \"500-599\"");
                check.refuse(
                    code::VALUE,
                    &format!("{field}[{i}]"),
                    format!("{} is not allowed: {allowed}", quote(&text)),
                );
            }
        }
    }
    out
}

/// The name of a header that is read.
pub(super) fn header(field: &str, name: &str, check: &mut Checker) -> Option<HeaderName> {
    check.text(field, name, &pattern::HEADER_NAME);
    HeaderName::try_from(name).ok()
}

/// The name of a header that is set or removed.
pub(super) fn writable_header(field: &str, name: &str, check: &mut Checker) -> Option<HeaderName> {
    header(field, name, check)?;
    let writable = modifiable(name);
    if writable.is_none() {
        check.refuse(code::VALUE, field, format!("{} is not allowed: meshgate manages this header", quote(name)));
    }
    writable
}

/// The value of a header.
pub(super) fn header_value(field: &str, value: &str, check: &mut Checker) -> Option<HeaderValue> {
    // A block scalar ends with a line break.
    let value = value.trim();
    check.text(field, value, &pattern::HEADER_VALUE);
    header_value::from_text(value)
}

/// Rejects an item that is among the `earlier` ones of its list.
pub(super) fn check_unique<'a>(
    field: &str,
    item: &str,
    mut earlier: impl Iterator<Item = &'a str>,
    check: &mut Checker,
) {
    if earlier.any(|other| other == item) {
        check.refuse(code::CONFLICT, field, format!("{} occurs twice", quote(item)));
    }
}

/// A Service or an XBackend. The group follows from the kind.
pub(super) fn backend(at: &str, mut item: types::BackendRef, check: &mut Checker) -> BackendRef {
    // As in the references of routes, an empty value is a missing one.
    item.kind.take_if(|kind| kind.is_empty());
    item.namespace.take_if(|namespace| namespace.is_empty());
    let kinds = types::BACKEND_KINDS.map(|kind| (kind.name(), kind));
    let kind = check.choice(&format!("{at}.kind"), item.kind.as_deref(), &kinds).unwrap_or(ObjectKind::Service);
    if !item.group.is_empty() && item.group != kind.group() {
        let message = format!("{} is not the group of the kind {}: remove it", quote(&item.group), kind.name());
        check.refuse(code::VALUE, &format!("{at}.group"), message);
    }
    let group = kind.group().to_owned();
    let types::BackendRef { kind, namespace, name, port, .. } = item;
    object_reference(at, BackendObjectReference { group, kind, namespace, name, port }, check)
}
