//! Checks the ConfigMap of ingress-nginx. meshgate does not apply it, so its global access restrictions would be lost
//! silently in a migration.

use serde_json::Value;

use super::check::Checker;
use super::code;

const SNIPPET: &str = "snippets are never run; if this one restricts access, add the restriction to each Ingress";
const FIREWALL: &str = "run a web application firewall in front of the gateway or in the application";

/// Settings that restrict access, each with its replacement. The names are specific enough to identify the ConfigMap.
const RESTRICTIONS: [(&str, &str); 12] = [
    ("block-cidrs", "give each Ingress the annotation denylist-source-range"),
    ("block-referers", FIREWALL),
    ("block-user-agents", FIREWALL),
    ("denylist-source-range", "give each Ingress the annotation of that name"),
    ("enable-modsecurity", FIREWALL),
    ("force-ssl-redirect", "give each Ingress the annotation of that name"),
    ("global-auth-url", "give each Ingress the annotation auth-url"),
    ("http-snippet", SNIPPET),
    ("location-snippet", SNIPPET),
    ("server-snippet", SNIPPET),
    ("stream-snippet", SNIPPET),
    ("whitelist-source-range", "give each Ingress the annotation allowlist-source-range"),
];

/// Reports an error for each setting that restricts access.
pub(super) fn check(map: &Value, check: &mut Checker) {
    let text = |name: &str| map.get("data")?.get(name)?.as_str().map(str::trim);
    for (name, action) in RESTRICTIONS {
        if text(name).is_some_and(|value| !["", "false", "off"].contains(&value)) {
            let message = format!("restricts all Ingresses in ingress-nginx, but has no effect in meshgate: {action}");
            check.error(code::UNSUPPORTED, &format!("data[{name:?}]"), message);
        }
    }
}
