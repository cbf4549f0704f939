//! The keys that are defaults of annotations. The annotations' own parsers read them.

use std::collections::BTreeMap;

use meshgate_core::compile::codes;
use meshgate_core::intent::{ControllerSettings, IngressOptions, Severity};

use super::keys;
use super::reader::{Reader, field};
use crate::translate::annotations::{self, NGINX, boolean};
use crate::translate::check::Checker;

/// The values that ingress-nginx uses for absent keys, where meshgate's own defaults differ.
const ABSENT: [(&str, &str); 3] =
    [("proxy-body-size", "1m"), ("proxy-read-timeout", "60"), ("proxy-send-timeout", "60")];

/// The annotation that a key is the default of.
fn annotation_of(key: &str) -> &str {
    match key {
        "location-snippet" => "configuration-snippet",
        key => key.strip_prefix("global-").unwrap_or(key),
    }
}

pub(super) fn read(reader: &mut Reader<'_>, settings: &mut ControllerSettings) {
    let mut values: BTreeMap<&str, &str> = ABSENT.into();
    values.extend(keys::DEFAULTS.split_whitespace().filter_map(|key| Some((key, reader.text(key)?))));
    for key in ["global-auth-url", "location-snippet", "server-snippet"] {
        if reader.text(key).is_some() {
            reader.deny(key, "is not supported");
        }
    }
    settings.no_ssl_redirect = values.get("ssl-redirect").and_then(|text| boolean(text)) == Some(false);
    let (options, invalid) = translate(reader, &values);
    // An invalid value leaves the default in place.
    let lost: Vec<_> = ABSENT.into_iter().filter(|(key, _)| invalid.contains(key)).collect();
    settings.defaults = options;
    if !lost.is_empty() {
        values.extend(lost);
        settings.defaults = annotations::options(&as_annotations(&values), &mut reader.check.trial());
    }
}

fn as_annotations(values: &BTreeMap<&str, &str>) -> BTreeMap<String, String> {
    values.iter().map(|(key, value)| (format!("{NGINX}{}", annotation_of(key)), (*value).to_owned())).collect()
}

/// Translates the keys and reports the findings under their names. Also returns the keys that have errors.
fn translate<'a>(reader: &mut Reader<'_>, values: &BTreeMap<&'a str, &str>) -> (IngressOptions, Vec<&'a str>) {
    let mut trial = reader.check.trial();
    let options = annotations::options(&as_annotations(values), &mut trial);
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
