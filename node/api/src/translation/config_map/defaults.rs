//! The keys that are defaults of annotations. The annotations' own parsers read them.

use std::collections::BTreeMap;

use meshgate_core::compile::codes;
use meshgate_core::intent::{IngressOptions, Severity};
use meshgate_core::object::{ControllerSettings, Finding};

use super::keys;
use super::reader::{Reader, field, list};
use crate::translation::annotations::{self, NGINX, boolean};
use crate::translation::check::Checker;

/// The values that ingress-nginx uses for absent keys, where meshgate's own defaults differ.
const ABSENT: [(&str, &str); 3] =
    [("proxy-body-size", "1m"), ("proxy-read-timeout", "60"), ("proxy-send-timeout", "60")];

pub(super) fn read(reader: &mut Reader<'_>, settings: &mut ControllerSettings) {
    // Unlike the annotations, these keys may have empty entries.
    let lists = ["denylist-source-range", "whitelist-source-range"]
        .map(|key| (key, list(reader.text(key).unwrap_or_default()).collect::<Vec<_>>().join(",")));
    let mut values: BTreeMap<&str, &str> = ABSENT.into();
    values.extend(lists.iter().filter(|(_, text)| !text.is_empty()).map(|(key, text)| (*key, text.as_str())));
    values.extend(keys::DEFAULTS.split_whitespace().filter_map(|key| Some((key, reader.text(key)?))));
    values.extend(["location-snippet", "server-snippet"].into_iter().filter_map(|key| Some((key, reader.text(key)?))));
    settings.retry_non_idempotent = reader.flag("retry-non-idempotent") == Some(true);
    settings.no_ssl_redirect = values.get("ssl-redirect").and_then(|text| boolean(text)) == Some(false);
    let (options, invalid) = translate(reader, &values);
    // An invalid value leaves the default in place.
    let lost: Vec<_> = ABSENT.into_iter().filter(|(key, _)| invalid.contains(key)).collect();
    settings.defaults = options;
    if !lost.is_empty() {
        values.extend(lost);
        (settings.defaults, _) = annotations::options(&as_annotations(&values), &mut reader.check.trial());
    }
}

/// Reads the `global-auth-*` keys. If they are unusable, only the Ingresses that depend on them are closed.
pub(super) fn global_auth(data: &BTreeMap<String, String>, reader: &mut Reader<'_>, settings: &mut ControllerSettings) {
    for key in keys::GLOBAL_AUTH.split_whitespace() {
        reader.raw(key);
    }
    let mut trial = reader.check.trial();
    settings.global_auth = annotations::global_auth(data, &mut trial);
    for finding in trial.into_findings() {
        let Finding { field, message, .. } = &finding;
        if finding.severity == Severity::Warning {
            reader.check.warn(codes::SETTING_IGNORED.id, field, message);
        } else if settings.global_auth.broken && !Checker::is_ignored_value(&finding) {
            reader.check.error(codes::SETTING_DENIES.id, field, message);
        } else {
            reader.check.error(codes::SETTING_INVALID.id, field, message);
        }
    }
}

/// The annotation whose parser reads a key.
fn annotation_of(key: &str) -> &str {
    if key == "location-snippet" { "configuration-snippet" } else { key }
}

fn as_annotations(values: &BTreeMap<&str, &str>) -> BTreeMap<String, String> {
    values.iter().map(|(key, value)| (format!("{NGINX}{}", annotation_of(key)), (*value).to_owned())).collect()
}

/// Translates the keys and reports the findings under their names. Also returns the keys that have errors.
fn translate<'a>(reader: &mut Reader<'_>, values: &BTreeMap<&'a str, &str>) -> (IngressOptions, Vec<&'a str>) {
    let mut trial = reader.check.trial();
    let (options, _) = annotations::options(&as_annotations(values), &mut trial);
    let (mut invalid, mut is_denied) = (Vec::new(), false);
    for finding in trial.into_findings() {
        let is_about = |key: &&str| finding.field.contains(&format!("/{}\"]", annotation_of(key)));
        let key = values.keys().copied().find(is_about).unwrap_or_default();
        if finding.severity == Severity::Warning {
            reader.warn(key, finding.message);
            continue;
        }
        invalid.push(key);
        if options.broken && !Checker::is_ignored_value(&finding) {
            is_denied = true;
            reader.close(key, finding.message.replace("the Ingress", "every Ingress"));
        } else {
            reader.check.error(codes::SETTING_INVALID.id, &field(key), finding.message);
        }
    }
    if options.broken && !is_denied {
        reader.deny(invalid.first().copied().unwrap_or_default(), "cannot be applied");
    }
    (options, invalid)
}
