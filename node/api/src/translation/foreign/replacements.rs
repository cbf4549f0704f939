//! Tells which field of meshgate replaces each setting in an object of Envoy Gateway, Traefik or Istio.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::settings::{ANY_SETTING, KINDS, NOT_NEEDED, Settings};

/// The fields that say what an object applies to.
const TARGETS: &str = "targetRef targetRefs targetSelectors selector workloadSelector host hosts gateways exportTo";

/// The most settings without an equivalent that are named.
const MAX_NAMED: usize = 16;
/// The most characters of a setting's name. Unknown names are the user's text.
const MAX_NAME: usize = 80;

/// Sentences that name the replacements for the settings of an object. Returns `None` if it has none, or an unknown kind.
pub(super) fn advice(group: &str, kind: &str, spec: &Value) -> Option<String> {
    let (.., settings) = KINDS.iter().find(|(vendor, known, _)| group.contains(vendor) && *known == kind)?;
    if let [(ANY_SETTING, replacement)] = settings {
        return Some(match *replacement {
            "" => "It has no equivalent".to_owned(),
            _ => format!("Replace it with {replacement}"),
        });
    }
    let mut found = Found::new();
    collect(settings, "", spec, &mut found);
    let sentence = |(replacement, names): (Option<&str>, BTreeSet<String>)| {
        let mut listed = Vec::from_iter(names.iter().take(MAX_NAMED).map(String::as_str)).join(", ");
        if names.len() > MAX_NAMED {
            listed += " and others";
        }
        match replacement {
            None => format!("There is no equivalent for {listed}"),
            Some(NOT_NEEDED) => format!("meshgate needs no setting for {listed}"),
            Some(replacement) => format!("For {listed}, use {replacement}"),
        }
    };
    // The settings without an equivalent come last.
    let sentences = Vec::from_iter(found.into_iter().rev().map(sentence));
    (!sentences.is_empty()).then(|| sentences.join(". "))
}

/// The names of settings, by their replacement.
type Found = BTreeMap<Option<&'static str>, BTreeSet<String>>;

/// Adds the fields of `value`, whose own name with a final dot is `prefix`. It goes only as deep as `settings` does.
fn collect(settings: Settings, prefix: &str, value: &Value, found: &mut Found) {
    for item in value.as_array().into_iter().flatten().filter(|item| item.is_object()) {
        collect(settings, prefix, item, found);
    }
    for (key, value) in value.as_object().into_iter().flatten() {
        let name = format!("{prefix}{key}");
        let below = format!("{name}.");
        let replacement = settings.iter().find(|(names, _)| names.split(' ').any(|known| known == name));
        let has_parts = settings.iter().flat_map(|(names, _)| names.split(' ')).any(|known| known.starts_with(&below));
        if has_parts && replacement.is_none() {
            collect(settings, &below, value, found);
        } else if !TARGETS.split(' ').any(|target| target == name) {
            let shown = name.escape_debug().take(MAX_NAME).collect();
            found.entry(replacement.map(|(_, replacement)| *replacement)).or_default().insert(shown);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_setting_gets_its_replacement_or_none() {
        let spec = json!({
            "targetRefs": [{"kind": "Gateway", "name": "web"}],
            "clientIPDetection": {"xForwardedFor": {"numTrustedHops": 2}},
            "tcpKeepalive": {},
            "timeout": {"tcp": {"idleTimeout": "1m"}, "new\nfield": 1},
        });
        assert_eq!(
            advice("gateway.envoyproxy.io", "ClientTrafficPolicy", &spec).unwrap(),
            "For clientIPDetection.xForwardedFor.numTrustedHops, use GatewayParameters trustedHops with trustedProxies. \
             There is no equivalent for tcpKeepalive, timeout.new\\nfield, timeout.tcp"
        );
        assert_eq!(advice("example.com", "ClientTrafficPolicy", &spec), None);
    }

    #[test]
    fn the_named_fields_are_in_the_reference() {
        let page =
            |name| std::fs::read_to_string(format!("{}/../../docs/reference/{name}", env!("CARGO_MANIFEST_DIR")));
        let reference = page("route-policy.md").unwrap() + &page("crds.md").unwrap();
        let mut count = 0;
        for (_, replacement) in KINDS.iter().flat_map(|(.., settings)| *settings) {
            let words = Vec::from_iter(replacement.split(' '));
            let ["RoutePolicy" | "GatewayParameters" | "AuthorizationPolicy" | "EgressPolicy", field, ..] = words[..]
            else {
                continue;
            };
            let field = field.trim_end_matches(',');
            let is_documented = ["`", ".", "["].iter().any(|end| reference.contains(&format!("| `{field}{end}")));
            assert!(is_documented, "{replacement}");
            count += 1;
        }
        assert!(count > 50, "{count}");
    }
}
