//! Reads an object's kind, name and other metadata.

use std::collections::BTreeMap;

use meshgate_core::intent::{Finding, Meta, ObjectKind, ObjectRef, Severity};
use serde_json::Value;

use super::check::{Checker, quote};
use super::{code, pattern, unnamed};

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
                let message = format!(
                    "{} {} of {} is ignored: meshgate does not support this kind or API version",
                    text("kind"),
                    quote(name),
                    quote(&text("apiVersion"))
                );
                vec![unnamed(code::UNKNOWN_KIND, Severity::Warning, message, origin)]
            }
        }
    }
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
    check.text(
        "metadata.name",
        name,
        if kind == ObjectKind::Namespace { &pattern::LABEL } else { &pattern::SUBDOMAIN },
    );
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
    let object = ObjectRef::new(kind, namespace, name);
    let mut labels = BTreeMap::new();
    if matches!(kind, ObjectKind::Namespace | ObjectKind::Gateway | ObjectKind::Pod) {
        let declared = meta.get("labels").and_then(Value::as_object).into_iter().flatten();
        labels.extend(declared.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))));
    }
    if kind == ObjectKind::Namespace {
        labels.insert("kubernetes.io/metadata.name".to_owned(), name.to_owned());
    }
    let created = text("creationTimestamp").parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_second);
    let generation = meta.get("generation").and_then(Value::as_u64).unwrap_or(0);
    Some(Meta { object, generation, created, labels })
}
