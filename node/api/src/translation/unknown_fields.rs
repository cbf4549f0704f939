//! Judges the unknown fields of an object in a file, which no API server has validated.
//!
//! Most fields that narrow a route default to "everything". An unknown field that may be meant as one of them refuses
//! the object. Any other is ignored with a warning.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use meshgate_core::object::ObjectKind;
use serde_json::Value;

use super::annotations::NGINX;
use super::check::{Checker, quote};
use super::probe::{self, UnknownField};
use super::{code, spelling};

/// Fields that narrow or guard what is served, by the place where they belong.
type Narrowing = &'static [(&'static str, &'static [&'static str])];

const TOP: &str = "the top level";

const EVERY_KIND: Narrowing = &[(TOP, &["metadata", "spec"]), ("metadata", &["namespace"])];

const ROUTE: Narrowing = &[
    ("spec", &["hostnames", "rules"]),
    ("spec.parentRefs[]", &["sectionName", "port"]),
    ("spec.rules[]", &["matches", "filters"]),
    ("spec.rules[].matches[]", &["path", "headers", "queryParams", "method"]),
    ("spec.rules[].matches[].path", &["type", "value"]),
    ("spec.rules[].backendRefs[]", &["weight"]),
    (
        "spec.rules[].filters[]",
        &[
            "requestHeaderModifier",
            "responseHeaderModifier",
            "requestRedirect",
            "urlRewrite",
            "extensionRef",
            "externalAuth",
        ],
    ),
];

const GATEWAY: Narrowing = &[
    ("spec", &["listeners", "addresses", "infrastructure", "allowedListeners"]),
    ("spec.infrastructure", &["parametersRef"]),
    ("spec.listeners[]", &["hostname", "tls", "allowedRoutes", "filters"]),
    ("spec.listeners[].tls", &["options"]),
    ("spec.listeners[].allowedRoutes", &["kinds", "namespaces"]),
    ("spec.listeners[].allowedRoutes.namespaces", &["selector"]),
    ("spec.tls", &["frontend"]),
    ("spec.tls.frontend.default", &["validation"]),
    ("spec.tls.frontend.default.validation", &["caCertificateRefs"]),
];

const INGRESS: Narrowing = &[
    ("metadata", &["annotations"]),
    ("spec", &["ingressClassName", "rules", "tls"]),
    ("spec.rules[]", &["host", "http"]),
    ("spec.rules[].http", &["paths"]),
    ("spec.rules[].http.paths[]", &["path", "pathType"]),
];

const PARAMETERS: Narrowing = &[
    ("spec", &["service", "proxyProtocol", "defaultPolicy", "nodeSelector", "networkPolicy"]),
    ("spec.service", &["type", "loadBalancerSourceRanges", "annotations"]),
];

/// The fields of GatewayParameters that the hint for an unknown field does not list, as in the recorded findings of 0.3.0.
const UNLISTED: [&str; 7] = [
    "trustedHops",
    "accessLogFields",
    "nodeSelector",
    "networkPolicy",
    "tlsOffloaded",
    "movedHosts",
    "generateRequestID",
];

/// Fields whose whole content is conditions or restrictions, so that no part of it may be ignored.
const CONDITIONS: &str = "matches filters parentRefs allowedRoutes allowedListeners frontend from to proxyProtocol \
                          selector podSelector namespaceSelector defaultPolicy endpointSelector subject";

/// Names that are too common to show that an unknown field holds a restriction.
const COMMON: [&str; 6] = ["type", "value", "port", "weight", "namespace", "options"];

/// What other gateways call these fields.
const SYNONYMS: [(&str, &[&str]); 4] = [
    ("hostnames", &["domain", "domains", "hosts", "fqdn"]),
    ("hostname", &["domain", "domains", "hosts", "fqdn"]),
    ("host", &["domain", "domains", "fqdn"]),
    ("path", &["prefix", "uri", "exact"]),
];

fn narrowing(kind: ObjectKind) -> impl Iterator<Item = (&'static str, &'static str)> + Clone {
    let own: Narrowing = match kind {
        _ if kind.is_route() => ROUTE,
        ObjectKind::Gateway | ObjectKind::ListenerSet => GATEWAY,
        ObjectKind::Ingress => INGRESS,
        ObjectKind::GatewayParameters => PARAMETERS,
        ObjectKind::GatewayClass => &[("spec", &["parametersRef"])],
        ObjectKind::IngressClass => &[("spec", &["parameters"])],
        ObjectKind::ReferenceGrant => &[("spec.to[]", &["name"])],
        ObjectKind::Namespace | ObjectKind::Pod => &[("metadata", &["labels"])],
        ObjectKind::AuthorizationPolicy => &[("spec", &["targetRefs", "rules", "action"])],
        ObjectKind::NetworkPolicy => &[("spec", &["podSelector", "policyTypes", "ingress", "egress"])],
        ObjectKind::ClusterNetworkPolicy => &[("spec", &["tier", "priority", "subject", "ingress", "egress"])],
        ObjectKind::EgressPolicy => &[("spec", &["podSelector", "allow"])],
        ObjectKind::RoutePolicy => &[("spec", &["targetRefs"])],
        ObjectKind::InferencePool => &[("spec", &["endpointPickerRef"])],
        ObjectKind::XBackend => &[("spec", &["tls"]), ("spec.tls.validation", &["subjectAltNames"])],
        _ => &[],
    };
    let all = own.iter().chain(if own.is_empty() { &[] } else { EVERY_KIND });
    all.flat_map(|(place, fields)| fields.iter().map(move |field| (*field, *place)))
}

/// Checks the metadata, which the types of several kinds do not decode.
pub(super) fn check_metadata(value: &Value, check: &mut Checker) {
    let metadata = &value["metadata"];
    let (_, unknown) = probe::decode::<ObjectMeta>(metadata, "metadata");
    unknown.iter().for_each(|field| judge(field, check));
    let labels = metadata["labels"].as_object().into_iter().flatten();
    for (key, _) in labels.filter(|(key, _)| key.starts_with(NGINX)) {
        let message = "is not a label; move it to metadata.annotations";
        check.refuse(code::UNKNOWN_FIELD, &format!("metadata.labels[{key:?}]"), message);
    }
}

/// Turns the unquoted booleans and numbers among the labels into strings. Dropping such a label could make a selector
/// admit more.
pub(super) fn quote_labels(value: &mut Value, check: &mut Checker) {
    let labels = match value.pointer_mut("/metadata/labels") {
        Some(Value::Object(labels)) => labels,
        None | Some(Value::Null) => return,
        Some(_) => return check.refuse(code::TYPE, "metadata.labels", "must be a mapping of names to strings"),
    };
    for (key, label) in labels.iter_mut().filter(|(_, label)| !label.is_string()) {
        let field = format!("metadata.labels[{key:?}]");
        match label {
            Value::Null => *label = "".into(),
            Value::Bool(_) | Value::Number(_) => {
                let text = label.to_string();
                let message = format!("must be a string: put it in quotes. It is read as {}", quote(&text));
                check.warn(code::TYPE, &field, message);
                *label = text.into();
            }
            _ => check.refuse(code::TYPE, &field, "must be a string"),
        }
    }
}

/// Reports the unknown fields outside the metadata.
pub(super) fn report(unknown: &[UnknownField<'_>], check: &mut Checker) {
    let is_class = check.kind().is_some_and(|kind| matches!(kind, ObjectKind::GatewayClass | ObjectKind::Mesh));
    for field in unknown {
        let is_unused = match field.parent.as_str() {
            "" => matches!(field.name, "apiVersion" | "kind" | "metadata" | "status"),
            // The type has only the few fields of a Pod that meshgate reads.
            _ if check.kind() == Some(ObjectKind::Pod) => true,
            "spec" => is_class && field.name == "description",
            parent => parent.starts_with("metadata") || parent.starts_with("status"),
        };
        if !is_unused {
            judge(field, check);
        }
    }
}

fn judge(field: &UnknownField<'_>, check: &mut Checker) {
    let Some(kind) = check.kind() else { return };
    let UnknownField { parent, name, siblings, known } = field;
    let known: Vec<&str> = known.iter().copied().filter(|name| !UNLISTED.contains(name)).collect();
    let narrowing = narrowing(kind);
    let narrows = |name: &str| narrowing.clone().any(|(field, _)| field == name);
    let in_conditions = narrowing.clone().next().is_some()
        && parent.split(['.', '[']).any(|part| CONDITIONS.split(' ').any(|it| it == part));
    let place_of = |name: &str| narrowing.clone().find(|(field, _)| *field == name);
    let synonym = SYNONYMS.iter().filter(|(_, others)| others.contains(name)).find_map(|(ours, _)| place_of(ours));
    let similar = || place_of(spelling::nearest(name, narrowing.clone().map(|(field, _)| field))?);
    let emptied = known.iter().find(|known| narrows(known) && siblings.get(**known).is_some_and(Value::is_null));
    let nested = || narrowing.clone().find(|(field, _)| !COMMON.contains(field) && has_key(&siblings[*name], field));
    let (widens, hint) = if let Some(meant) = spelling::nearest(name, known.iter().copied()) {
        check.misspelt_namespace |= narrows(meant) && (parent.as_str(), meant) == ("metadata", "namespace");
        (narrows(meant), format!("did you mean `{meant}`?"))
    } else if let Some((meant, place)) = synonym.or_else(similar).or_else(nested) {
        let is_in_place = place == parent && !has_key(&siblings[*name], meant) && !known.contains(&meant);
        (true, if is_in_place { format!("did you mean `{meant}`?") } else { format!("`{meant}` belongs in {place}") })
    } else if let Some(emptied) = emptied {
        (true, format!("indent it under `{emptied}`"))
    } else if name.contains('/') && (narrows("annotations") || narrows("labels")) {
        (true, "it belongs in metadata.annotations or metadata.labels".to_owned())
    } else {
        (false, format!("the fields here are {}", known.join(", ")))
    };
    let name = name.escape_debug();
    let path = if parent.is_empty() { name.to_string() } else { format!("{parent}.{name}") };
    if widens || in_conditions {
        let message = format!("is not a field here, and ignoring it could admit more traffic ({hint})");
        check.refuse(code::UNKNOWN_FIELD, &path, message);
    } else {
        check.warn(code::UNKNOWN_FIELD, &path, format!("is not a field here, so it is ignored ({hint})"));
    }
}

/// Whether a key occurs at any depth.
pub(super) fn has_key(value: &Value, key: &str) -> bool {
    match value {
        Value::Object(fields) => fields.iter().any(|(name, value)| name == key || has_key(value, key)),
        Value::Array(items) => items.iter().any(|item| has_key(item, key)),
        _ => false,
    }
}
