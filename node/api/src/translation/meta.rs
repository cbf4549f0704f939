//! Reads an object's kind, name and other metadata.

use meshgate_core::intent::{EndpointSlice, Severity};
use meshgate_core::object::{AuthorizationPolicy, Finding, Meta, ObjectKind, ObjectLabels, ObjectRef};
use meshgate_core::snapshot::Frontend;
use serde_json::Value;

use super::check::{Checker, quote};
use super::{code, pattern, spelling, unnamed};

/// The released Rust API keeps data of its own under this label, so a manifest cannot set it.
const RESERVED_LABEL: &str = "=extensions";

/// The kinds that meshgate supports.
pub fn kinds() -> impl Iterator<Item = ObjectKind> {
    ObjectKind::ALL.iter().copied().filter(|kind| kind.is_supported())
}

/// The accepted API versions of a kind, the preferred one first.
pub fn versions(kind: ObjectKind) -> &'static [&'static str] {
    kind.versions()
}

/// The reason why a document's kind is not recognized.
pub(super) enum KindError {
    /// No `apiVersion` or no `kind`.
    NotAnObject,
    /// An unknown kind or API version.
    Unknown,
}

impl KindError {
    /// Converts the error into findings.
    pub(super) fn into_finding(self, value: &Value, origin: &str) -> Vec<Finding> {
        let text = |field: &str| value.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
        match self {
            KindError::NotAnObject => {
                let message = "is not a Kubernetes object: apiVersion and kind are required".to_owned();
                vec![unnamed(code::UNNAMED, Severity::Error, message, origin)]
            }
            KindError::Unknown => {
                let name = value.pointer("/metadata/name").and_then(Value::as_str).unwrap_or("(unnamed)");
                let meant = meant_kind(value);
                let hint = meant.map(|kind| {
                    let api_version = [kind.group(), kind.versions()[0]].join("/");
                    format!(" (did you mean {} of {}?)", kind.name(), api_version.trim_start_matches('/'))
                });
                let hint = hint.unwrap_or_default();
                let is_policy = meant.is_some_and(|kind| kind.name().ends_with("Policy"));
                let severity = if is_policy { Severity::Error } else { Severity::Warning };
                let message = format!(
                    "{} {} of {} is ignored: meshgate does not support this kind or API version{hint}",
                    text("kind").escape_debug(),
                    quote(name),
                    quote(&text("apiVersion"))
                );
                vec![unnamed(code::UNKNOWN_KIND, severity, message, origin)]
            }
        }
    }
}

/// The kind that an object with a wrong kind, group or version is probably meant to have.
fn meant_kind(value: &Value) -> Option<ObjectKind> {
    let (kind, group) = (value["kind"].as_str()?, group_of(value));
    let is_built_in = !group.contains('.') || group == "networking.k8s.io";
    let may_be_meant = |known: &ObjectKind| {
        let same_group = group == known.group() || spelling::is_close(group, known.group());
        (same_group || is_built_in || group.contains("meshgate") || group.starts_with("gateway.networking."))
            && spelling::is_close(kind, known.name())
    };
    let candidates = kinds().filter(may_be_meant);
    candidates.min_by_key(|known| strsim::osa_distance(&kind.to_lowercase(), &known.name().to_lowercase()))
}

fn group_of(value: &Value) -> &str {
    value["apiVersion"].as_str().and_then(|text| text.split_once('/')).map_or("", |(group, _)| group)
}

/// Whether an object of an unknown kind is meant to affect routing, unlike a Deployment or a ServiceAccount.
pub(super) fn concerns_routing(value: &Value) -> bool {
    let (kind, group) = (value["kind"].as_str().unwrap_or_default(), group_of(value));
    meant_kind(value).is_some()
        || group.starts_with("gateway.networking.")
        || group.contains("meshgate")
        || ["Route", "Gateway", "VirtualService", "VirtualServer", "HTTPProxy"].iter().any(|end| kind.ends_with(end))
        || (group == "gateway.envoyproxy.io" && kind.ends_with("Policy"))
        || (kind.ends_with("List") && !group.contains('.'))
}

/// The kind of an object.
pub(super) fn kind_of(value: &Value) -> Result<ObjectKind, KindError> {
    let text = |field: &str| value.get(field).and_then(Value::as_str).filter(|text| !text.is_empty());
    let (Some(api_version), Some(kind)) = (text("apiVersion"), text("kind")) else {
        return Err(KindError::NotAnObject);
    };
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    ObjectKind::ALL
        .iter()
        .copied()
        .find(|known| known.name() == kind && known.group() == group && known.versions().contains(&version))
        .ok_or(KindError::Unknown)
}

/// Reads the metadata of an object. Returns `None` if its name or namespace is invalid.
pub(super) fn read(value: &Value, kind: ObjectKind, check: &mut Checker) -> Option<Meta> {
    let meta = value.get("metadata").unwrap_or(&Value::Null);
    let text = |field: &str| meta.get(field).and_then(Value::as_str).unwrap_or_default();
    for field in ["name", "namespace"] {
        if meta.get(field).is_some_and(|value| !value.is_string() && !value.is_null()) {
            check.refuse(code::TYPE, &format!("metadata.{field}"), "must be a string: put it in quotes");
            return None;
        }
    }
    let name = text("name");
    let constraints = match kind {
        ObjectKind::Namespace => &pattern::LABEL,
        ObjectKind::ClusterTrustBundle => &pattern::TRUST_BUNDLE_NAME,
        _ => &pattern::SUBDOMAIN,
    };
    check.text("metadata.name", name, constraints);
    let namespace = match text("namespace") {
        _ if !kind.is_namespaced() => "",
        "" => "default",
        namespace => {
            check.text("metadata.namespace", namespace, &pattern::LABEL);
            namespace
        }
    };
    if check.refused {
        return None;
    }
    let mut read = Meta::new(ObjectRef::new(kind, namespace, name));
    read.labels = labels(value, &read.object);
    read.created = text("creationTimestamp").parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_second);
    read.generation = meta.get("generation").and_then(Value::as_u64).unwrap_or(0);
    Some(read)
}

/// The labels of an object, if its kind can be selected by them. A Service, an EndpointSlice and an IngressClass keep
/// the one label that meshgate reads.
pub(super) fn labels(value: &Value, object: &ObjectRef) -> ObjectLabels {
    let mut labels = Vec::new();
    if matches!(object.kind, ObjectKind::Namespace | ObjectKind::Pod)
        || crate::types::route_policy::TARGET_KINDS.contains(&object.kind)
    {
        let declared = value["metadata"]["labels"].as_object().into_iter().flatten();
        labels.extend(declared.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))));
        labels.retain(|(name, _)| *name != RESERVED_LABEL);
    }
    let own = match object.kind {
        ObjectKind::Service => Some(Frontend::HTTP_LABEL),
        ObjectKind::EndpointSlice => Some(EndpointSlice::IMPORT_LABEL),
        ObjectKind::IngressClass => Some(AuthorizationPolicy::NAMESPACE_LABEL),
        _ => None,
    };
    labels.extend(own.and_then(|name| Some((name, value["metadata"]["labels"][name].as_str()?))));
    if object.kind == ObjectKind::Namespace {
        labels.push(("kubernetes.io/metadata.name", &object.name));
    }
    labels.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_manifest_cannot_set_the_reserved_label() {
        let pod = json!({"metadata": {"labels": {"app": "web", "=extensions": "{}"}}});
        let labels = labels(&pod, &ObjectRef::new(ObjectKind::Pod, "shop", "web"));
        assert_eq!(Vec::from_iter(labels.iter()), [("app", "web")]);
    }
}
