//! What is in force for a rejected object in a file that has no previous version.
//!
//! Most kinds are left out, which serves less. For the kinds here, that would admit more.

mod route;

use k8s_openapi::api::networking::v1 as kube;
use meshgate_core::intent::{IngressOptions, IngressPath, IngressPathType};
use meshgate_core::object::{Object, ObjectKind, Spec};
use meshgate_core::snapshot::{IngressBehavior, Labels};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::route::closed_route;
use super::check::Checker;
use super::{Translated, code, ingress, meta, pattern, probe, spelling};

/// More than the depth of an Ingress. Correcting a field reveals the unknown fields below it.
const ROUNDS: usize = 8;

/// A creation time after that of every served Ingress or route, which therefore keeps a path that both have.
const NEWEST: i64 = u32::MAX as i64;

/// The stand-in for `translated`, if it was rejected. `source` is the manifest of an Ingress or route.
pub(super) fn of(translated: &Translated, source: Option<Value>) -> Option<Object> {
    let draft = translated.refusal.as_ref()?.draft.as_deref();
    match translated.name.as_ref()?.kind {
        // No policy would apply to a Pod that is left out.
        ObjectKind::Pod => draft.cloned(),
        // A Namespace without labels would match `NotIn` and `DoesNotExist`.
        ObjectKind::Namespace => {
            let mut namespace = draft?.clone();
            namespace.meta.labels.insert(Labels::INCOMPLETE, "");
            Some(namespace)
        }
        // Its paths would fall to other Ingresses, which lack its restrictions.
        ObjectKind::Ingress if translated.findings.iter().any(|it| is_unreadable(it.code)) => closed(source?),
        kind @ (ObjectKind::HttpRoute | ObjectKind::GrpcRoute) => closed_route(kind, &source?),
        _ => None,
    }
}

fn is_unreadable(finding: &str) -> bool {
    finding == code::UNKNOWN_FIELD || finding == code::TYPE
}

/// Says what a stand-in does, as the end of a finding's message.
pub(crate) fn effect(kind: ObjectKind) -> &'static str {
    match kind {
        ObjectKind::Ingress => "; its paths respond with 500",
        ObjectKind::HttpRoute | ObjectKind::GrpcRoute => {
            "; the object is left out, but paths with a restriction respond with 500 if they can be read"
        }
        ObjectKind::Namespace => "; no selector matches it for lacking a label",
        _ => "; its other fields are used",
    }
}

/// An Ingress that responds with 500 on the hosts and paths that the manifest is meant to have.
fn closed(mut value: Value) -> Option<Object> {
    let _ = (0..ROUNDS).find(|_| !correct_spelling::<kube::Ingress>(&mut value));
    let annotations = value.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    annotations.into_iter().for_each(|annotations| annotations.retain(|_, text| text.is_string()));
    replace_backends(&mut value);
    let mut check = Checker::new("");
    let mut meta = meta::read(&value, ObjectKind::Ingress, &mut check)?;
    meta.created = Some(NEWEST);
    let (decoded, unknown) = probe::decode::<kube::Ingress>(&value, "");
    let mut ingress = ingress::ingress(decoded.ok()?, &mut check);
    // A misplaced field may be the host, and the mistake must not close every other host.
    if unknown.iter().any(|field| !field.parent.starts_with("metadata")) {
        ingress.paths.retain(|path| path.host.is_some());
        ingress.default_backend = None;
    }
    let findings = check.into_findings();
    for path in &mut ingress.paths {
        if findings.iter().any(|finding| finding.field.strip_prefix(&path.field) == Some(".pathType")) {
            path.path_type = IngressPathType::Prefix;
        }
    }
    ingress.paths.retain(is_valid);
    let IngressOptions { regex, closes_hosts, ref canary, .. } = *ingress.options;
    // Its `server-snippet` is left out, which must not open the other Ingresses of its hosts.
    let closes_hosts = closes_hosts || ingress.options.server_snippet.iter().any(|statement| statement.restricts());
    if canary.is_some() || (ingress.paths.is_empty() && ingress.default_backend.is_none()) {
        return None;
    }
    ingress.tls.clear();
    ingress.behavior = IngressBehavior::default();
    *ingress.options = IngressOptions { regex, closes_hosts, broken: true, ..IngressOptions::default() };
    Some(Object::new(meta, Spec::Ingress(ingress.into())))
}

/// No request reaches the backends of a closed Ingress, so a mistake in one does not matter.
fn replace_backends(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(replace_backends),
        Value::Object(fields) => {
            for (name, field) in fields {
                if name != "backend" && name != "defaultBackend" {
                    replace_backends(field);
                } else if probe::decode_known::<kube::IngressBackend>(field).is_err() {
                    *field = json!({"service": {"name": "invalid", "port": {"number": 80}}});
                }
            }
        }
        _ => {}
    }
}

fn is_valid(path: &IngressPath) -> bool {
    let is_free_form = path.path_type == IngressPathType::ImplementationSpecific;
    path.host.as_deref().is_none_or(pattern::HOSTNAME.test)
        && path.path.starts_with('/')
        && (is_free_form || pattern::path_problem(&path.path).is_none())
}

/// Gives each misspelt field the name that it resembles. Returns whether there was one.
fn correct_spelling<T: DeserializeOwned>(value: &mut Value) -> bool {
    let (_, unknown) = probe::decode::<T>(value, "");
    let corrections = unknown.iter().filter_map(|field| {
        let meant = spelling::nearest(field.name, field.known.iter().copied())?;
        let pointer = pointer(&steps(&field.parent));
        (!field.siblings.contains_key(meant)).then(|| (pointer, field.name.to_owned(), meant))
    });
    let corrections: Vec<_> = corrections.collect();
    for (pointer, name, meant) in &corrections {
        if let Some(fields) = value.pointer_mut(pointer).and_then(Value::as_object_mut)
            && let Some(content) = fields.remove(name)
        {
            fields.insert((*meant).to_owned(), content);
        }
    }
    !corrections.is_empty()
}

/// The names and indexes in a field's path.
fn steps(field: &str) -> Vec<&str> {
    field.split(['.', '[', ']']).filter(|step| !step.is_empty()).collect()
}

fn pointer(steps: &[&str]) -> String {
    steps.iter().flat_map(|step| ["/", step]).collect()
}
