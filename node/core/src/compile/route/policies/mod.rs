//! Compiles the objects that extend routes: RoutePolicies, InferencePools, XBackends, XBackendTrafficPolicies and
//! XTelemetryPolicies.
//!
//! Each is compiled on its own, from declared objects only. Gateways and routes are compiled afterwards, and need no
//! more of a RoutePolicy than its [`PolicyEffect`].

pub(crate) mod bindings;
mod credentials;
mod experimental;
mod inference_pool;
pub(crate) mod listeners;
mod providers;
mod route_policy;
mod users;

use std::collections::BTreeMap;

use crate::compile::Condition;
use crate::compile::codes::Code;
use crate::compile::diagnostics::status::{ACCEPTED, RESOLVED_REFS, condition_false, condition_true, status};
use crate::compile::objects::attached::PolicyEffect;
use crate::compile::route::routes::RouteProblem;
use crate::compile::world::World;
use crate::compile::{ParentStatus, Settings};
use crate::intent::{ParentRef, PolicyTarget};
use crate::object::{Finding, Meta, Object, ObjectKind, ObjectRef, ObjectStatus, Spec};
use crate::resource::Resource;
use crate::snapshot::Key;

/// The kinds that this module compiles.
pub(crate) const KINDS: [ObjectKind; 5] = [
    ObjectKind::RoutePolicy,
    ObjectKind::XBackend,
    ObjectKind::BackendTrafficPolicy,
    ObjectKind::TelemetryPolicy,
    ObjectKind::InferencePool,
];

/// The most ancestors in a status. The CRDs allow no more.
const MAX_ANCESTORS: usize = 16;

/// What these objects are compiled from.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub(crate) world: &'a World,
    pub(crate) settings: &'a Settings,
    /// The key sets that have never been fetched, with the reason.
    pub(crate) key_problems: &'a BTreeMap<Key, String>,
}

/// The result of compiling one object.
#[derive(Debug, Default)]
pub(crate) struct PolicyOutput {
    pub(crate) resources: Vec<(Key, Resource)>,
    /// The certificates and CA bundles that the resources refer to.
    pub(crate) certificates: Vec<Key>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) status: Option<ObjectStatus>,
    /// For a RoutePolicy: what it does to routes.
    pub(crate) effect: Option<PolicyEffect>,
}

/// Compiles an object of one of the [`KINDS`].
pub(crate) fn compile(inputs: Inputs<'_>, object: &Object) -> PolicyOutput {
    match &object.spec {
        Spec::RoutePolicy(policy) => route_policy::compile(inputs, &object.meta, policy),
        Spec::XBackend(backend) => experimental::backend(inputs, &object.meta, backend),
        Spec::BackendTrafficPolicy(policy) => experimental::traffic_policy(inputs, &object.meta, policy),
        Spec::TelemetryPolicy(policy) => experimental::telemetry_policy(inputs, &object.meta, policy),
        Spec::InferencePool(pool) => inference_pool::compile(inputs, &object.meta, pool),
        _ => PolicyOutput::default(),
    }
}

/// An entry in a status.
struct Ancestor {
    reference: ParentRef,
    /// Why the object does not apply to it.
    refusal: RouteProblem,
    /// The first reference that does not resolve for it.
    unresolved: RouteProblem,
}

impl Ancestor {
    fn of_target(namespace: &str, target: &PolicyTarget) -> Self {
        let PolicyTarget { group, kind, name, section } = target.clone();
        let namespace = Some(namespace.to_owned());
        let reference = ParentRef { group, kind, namespace, name, section_name: section, port: None };
        Ancestor { reference, refusal: None, unresolved: None }
    }

    fn of_object(object: &ObjectRef) -> Self {
        let (group, kind) = (object.kind.group().to_owned(), object.kind.name().to_owned());
        Self::of_target(&object.namespace, &PolicyTarget { group, kind, name: object.name.to_string(), section: None })
    }

    /// The scope of its conditions: `Kind namespace/name`, then `/section` if given.
    fn scope(&self) -> String {
        let ParentRef { kind, namespace, name, section_name, .. } = &self.reference;
        let section = section_name.as_ref().map(|name| format!("/{name}")).unwrap_or_default();
        format!("{kind} {}/{name}{section}", namespace.as_deref().unwrap_or_default())
    }
}

/// A target that a policy does not apply to.
struct TargetProblem {
    code: Code,
    /// The field within the reference.
    part: &'static str,
    reason: &'static str,
    message: String,
}

impl PolicyOutput {
    /// Returns the status entry for `spec.targetRefs[index]`, and reports its problem.
    fn target(&mut self, meta: &Meta, index: usize, target: &PolicyTarget, problem: Option<TargetProblem>) -> Ancestor {
        let refusal = problem.map(|TargetProblem { code, part, reason, message }| {
            self.findings.push(code.at(&meta.object, format!("spec.targetRefs[{index}]{part}"), message.clone()));
            (reason, message)
        });
        Ancestor { refusal, ..Ancestor::of_target(&meta.object.namespace, target) }
    }

    /// Sets the status, with the first [`MAX_ANCESTORS`] distinct ancestors.
    fn report(&mut self, meta: &Meta, ancestors: impl IntoIterator<Item = Ancestor>) {
        self.report_with(meta, ancestors, |_| None);
    }

    /// Like [`Self::report`]. `more` gives another condition for the scope of each ancestor.
    fn report_with(
        &mut self,
        meta: &Meta,
        ancestors: impl IntoIterator<Item = Ancestor>,
        more: impl Fn(&str) -> Option<Condition>,
    ) {
        let (mut parents, mut conditions) = (Vec::<ParentStatus>::new(), Vec::new());
        for ancestor in ancestors {
            let scope = ancestor.scope();
            if parents.len() == MAX_ANCESTORS || parents.iter().any(|parent| parent.scope == scope) {
                continue;
            }
            for (kind, problem) in [(ACCEPTED, ancestor.refusal), (RESOLVED_REFS, ancestor.unresolved)] {
                conditions.push(match problem {
                    Some((reason, message)) => condition_false(&scope, kind, reason, message),
                    None => condition_true(&scope, kind, kind),
                });
            }
            conditions.extend(more(&scope));
            parents.push(ParentStatus { scope, reference: ancestor.reference });
        }
        let key = self.resources.first().map(|(key, _)| key.clone());
        self.status = Some(ObjectStatus { parents, ..status(meta, key, conditions) });
    }
}
