//! Recognizes the objects and annotations with which other implementations protect a route.
//!
//! There are too many to list, so they are recognized by the words in their kinds, fields and keys.

mod replacements;
mod settings;

use std::collections::BTreeMap;
use std::fmt;

use meshgate_core::object::ObjectKind;
use serde_json::Value;

use super::annotations::{NGINX, OLD_PREFIX};
use super::check::quote;

/// Parts of names that stand for access control, in lower case and without punctuation.
const PROTECTING: &str = "auth jwt oidc apikey security whitelist allowlist blacklist denylist blocklist sourcerange \
    inboundcidr iprestriction ipfilter accesscontrol allowed rbac waf modsec appprotect shield botdetection ratelimit \
    limitrps limitreq limitconn inflightreq clientvalidation clientca verifyclient mtls csrf snippet extproc wasm \
    termination forcessl skipperfilter plugin chain requestbuffer connectionlimit minversion earlyrequestheaders";

/// Names that stand for access control, but are too short to search for within others.
const PROTECTING_NAMES: [&str; 6] = ["acl", "iap", "opa", "policy", "policies", "verify"];

/// Parts of the annotation prefixes of gateways and load balancers.
const VENDORS: &str = "ingress konghq traefik nginx haproxy contour envoy istio apisix ambassador pomerium higress \
    zalando citrix cloud.google.com gke.io azure aws alibabacloud oraclecloud";

/// Kinds that have no target of their own. An annotation attaches them.
const ATTACHED_KINDS: [&str; 5] =
    ["KongPlugin", "KongClusterPlugin", "Middleware", "BackendConfig", "ApisixPluginConfig"];

/// The ends of the annotation keys that attach them.
const ATTACHING: [&str; 4] = ["/plugins", ".middlewares", "/backend-config", "/plugin-config-name"];

/// Policies in this namespace apply to all others.
const ISTIO_ROOT: &str = "istio-system";

pub(crate) type Labels = BTreeMap<String, String>;

/// What a review needs to know about one of meshgate's objects, beyond its intent.
#[derive(Default)]
pub(crate) struct Facts {
    pub(crate) labels: Labels,
    /// The pod selector of a Service.
    pub(crate) selector: Labels,
    pub(crate) annotations: Vec<Annotation>,
}

/// An annotation that meshgate ignores and that may protect a route.
pub(crate) struct Annotation {
    pub(crate) key: String,
    /// The names of the plugins or middlewares that it attaches.
    pub(crate) attaches: Vec<String>,
}

/// An object of a kind that meshgate does not read. It protects routes, can be attached to them, or has known settings.
pub(crate) struct ForeignObject {
    kind: String,
    group: String,
    namespace: String,
    name: String,
    pub(crate) protects: bool,
    pub(crate) targets: Vec<Target>,
    /// What replaces its settings, if its kind is known.
    pub(crate) advice: Option<String>,
}

/// What a policy applies to. `None` matches everything.
pub(crate) enum Target {
    Objects { kind: String, namespace: Option<String>, name: Option<String>, section: Option<String>, labels: Labels },
    Workloads { namespace: Option<String>, labels: Labels },
    Everything,
}

impl Facts {
    pub(crate) fn of(kind: ObjectKind, value: &Value) -> Self {
        use ObjectKind::{Gateway, Ingress, ListenerSet, Service};
        if !kind.is_route() && !matches!(kind, Gateway | Ingress | ListenerSet | Service) {
            return Facts::default();
        }
        let metadata = &value["metadata"];
        let all = metadata["annotations"].as_object().into_iter().flatten();
        // Translation deals with those of ingress-nginx on an Ingress.
        // One with its old prefix is often kept beside the same one with the new prefix.
        let has_twin = |name: &str| metadata["annotations"].get(format!("{NGINX}{name}")).is_some();
        let is_read = |key: &str| key.starts_with(NGINX) || key.strip_prefix(OLD_PREFIX).is_some_and(has_twin);
        let ignored = all.filter(|(key, _)| kind != Ingress || !is_read(key));
        let annotations = ignored.filter_map(|(key, value)| annotation(key, value.as_str()?.trim())).collect();
        Facts { labels: labels(&metadata["labels"]), selector: labels(&value["spec"]["selector"]), annotations }
    }
}

fn annotation(key: &str, value: &str) -> Option<Annotation> {
    let (prefix, name) = key.split_once('/')?;
    let protecting = |attaches| Some(Annotation { key: key.to_owned(), attaches });
    if matches!((name, value), ("ingress.allow-http", "false") | ("scheme", "internal") | ("use-private-ip", "true")) {
        return protecting(Vec::new());
    }
    let is_off = ["", "false", "off", "none"].contains(&value.to_ascii_lowercase().as_str());
    if is_off || !VENDORS.split(' ').any(|vendor| prefix.contains(vendor)) {
        return None;
    }
    if ATTACHING.iter().any(|end| key.ends_with(end)) {
        return protecting(match serde_json::from_str::<Value>(value) {
            Ok(json) => labels(&json).into_values().chain(labels(&json["ports"]).into_values()).collect(),
            Err(_) => value.split(',').map(|name| name.trim().to_owned()).collect(),
        });
    }
    is_protecting(name).then(Vec::new).and_then(protecting)
}

impl ForeignObject {
    /// Returns `None` if the object has no known settings, and no bearing on the protection of routes.
    pub(crate) fn of(value: &Value) -> Option<Self> {
        let (kind, (group, _)) = (value["kind"].as_str()?, value["apiVersion"].as_str()?.split_once('/')?);
        let (metadata, spec) = (&value["metadata"], &value["spec"]);
        let namespace = text(&metadata["namespace"]).unwrap_or_else(|| "default".to_owned());
        let mut targets = targets(spec, &namespace);
        if targets.is_empty() && (group == "security.istio.io" || matches!(kind, "WasmPlugin" | "EnvoyFilter")) {
            let namespace = Some(namespace.clone()).filter(|namespace| namespace != ISTIO_ROOT);
            let selector = spec.pointer("/workloadSelector/labels").unwrap_or(&spec["selector"]["matchLabels"]);
            targets.push(Target::Workloads { namespace, labels: labels(selector) });
        }
        let is_default = kind == "TLSOption" && metadata["name"] == "default";
        if is_default || kind == "KongClusterPlugin" && metadata["labels"]["global"] == "true" {
            targets.push(Target::Everything);
        }
        let is_attached = ATTACHED_KINDS.contains(&kind);
        let protects = match value["plugin"].as_str() {
            Some(plugin) => is_protecting(plugin) && value["disabled"] != true,
            None if kind == "PeerAuthentication" => spec.to_string().contains("STRICT"),
            // These name Envoy's filters in their values.
            None if matches!(kind, "EnvoyFilter" | "EnvoyPatchPolicy") => is_protecting(&spec.to_string()),
            None => (!is_attached && is_protecting(kind)) || has_protecting_key(spec, if is_attached { 1 } else { 3 }),
        };
        let advice = replacements::advice(group, kind, spec);
        let is_relevant = is_attached || (protects && !targets.is_empty()) || advice.is_some();
        let (kind, group, name) = (kind.to_owned(), group.to_owned(), text(&metadata["name"]).unwrap_or_default());
        is_relevant.then_some(ForeignObject { kind, group, namespace, name, protects, targets, advice })
    }

    /// Whether an annotation in `namespace` means this object by `name`.
    pub(crate) fn is_attached_as(&self, name: &str, namespace: &str) -> bool {
        (name == self.name && (namespace == self.namespace || self.kind == "KongClusterPlugin"))
            || name == format!("{}-{}@kubernetescrd", self.namespace, self.name)
    }
}

impl fmt::Display for ForeignObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} of {}", self.kind.escape_debug(), quote(&self.name), self.group.escape_debug())
    }
}

/// The targets of a policy in the Gateway API's style.
fn targets(spec: &Value, own: &str) -> Vec<Target> {
    let lists = ["targetRefs", "targetSelectors"].into_iter().filter_map(|list| spec[list].as_array()).flatten();
    let target = |reference: &Value| {
        let kind = text(&reference["kind"])?;
        if kind == ObjectKind::Namespace.name() {
            return Some(Target::Workloads { namespace: text(&reference["name"]), labels: Labels::new() });
        }
        Some(Target::Objects {
            kind,
            namespace: text(&reference["namespace"]).or_else(|| Some(own.to_owned())),
            name: text(&reference["name"]),
            section: text(&reference["sectionName"]),
            labels: labels(&reference["matchLabels"]),
        })
    };
    lists.chain([&spec["targetRef"]]).filter_map(target).collect()
}

fn is_protecting(name: &str) -> bool {
    let name: String = name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect();
    PROTECTING_NAMES.contains(&name.as_str()) || PROTECTING.split(' ').any(|word| name.contains(word))
}

fn has_protecting_key(value: &Value, depth: usize) -> bool {
    let mut fields = value.as_object().into_iter().flatten();
    depth > 0 && fields.any(|(key, value)| is_protecting(key) || has_protecting_key(value, depth - 1))
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn labels(value: &Value) -> Labels {
    value.as_object().into_iter().flatten().filter_map(|(key, value)| Some((key.clone(), text(value)?))).collect()
}
