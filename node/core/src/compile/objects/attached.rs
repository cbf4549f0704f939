//! Finds the policies that are attached to an object, and describes what they do to a route.

use std::cmp::Reverse;

use super::store::Objects;
use crate::intent::{Object, ObjectKind, ObjectRef, PolicyTarget, RoutePolicy, Spec};
use crate::snapshot::{Filter, Key, Kind, PolicyBinding, PolicyScope};

/// What the compilation of a route must know about one or more RoutePolicies and listener filters.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PolicyEffect {
    /// A peer that ignored them would let requests through.
    pub(crate) restricts: bool,
    /// They respond in place of a backend.
    pub(crate) responds: bool,
    /// A policy with a restriction that can be enforced only on HTTP requests.
    pub(crate) needs_http: Option<ObjectRef>,
    /// Why requests fail, as the reason and message of a condition.
    pub(crate) problem: Option<(&'static str, String)>,
}

impl PolicyEffect {
    /// The effect of something that cannot be enforced.
    pub(crate) fn closed(reason: &'static str, message: String) -> Self {
        PolicyEffect { restricts: true, problem: Some((reason, message)), ..PolicyEffect::default() }
    }

    /// Adds the effect of further policies.
    pub(crate) fn add(&mut self, other: PolicyEffect) {
        self.restricts |= other.restricts;
        self.responds |= other.responds;
        self.needs_http = self.needs_http.take().or(other.needs_http);
        self.problem = self.problem.take().or(other.problem);
    }
}

/// The name of a RoutePolicy.
pub(crate) fn policy_name(namespace: &str, name: &str) -> ObjectRef {
    ObjectRef::new(ObjectKind::RoutePolicy, namespace, name)
}

/// The key of a RoutePolicy's resource.
pub(crate) fn policy_key(policy: &ObjectRef) -> Key {
    Key { kind: Kind::RoutePolicy, namespace: policy.namespace.clone(), name: policy.name.clone() }
}

/// The message for a RoutePolicy that is named but missing.
pub(crate) fn not_found(policy: &ObjectRef) -> String {
    format!("{policy} does not exist or is invalid, so requests get 500; create it or correct the name")
}

/// Binds a RoutePolicy.
pub(crate) fn binding(policy: &ObjectRef, scope: PolicyScope) -> PolicyBinding {
    PolicyBinding { policy: policy_key(policy), scope }
}

/// Returns whether a RoutePolicy can keep requests from a backend. One that is missing does.
pub(crate) fn restricts(objects: &Objects, policy: &ObjectRef) -> bool {
    match objects.named(policy) {
        Some(Object { meta, spec: Spec::RoutePolicy(policy) }) if !meta.has_extended_restriction() => {
            policy.broken.is_some() || authenticates(policy) || policy.filters.iter().any(Filter::restricts)
        }
        _ => true,
    }
}

/// Returns whether a policy asks clients for credentials.
pub(crate) fn authenticates(policy: &RoutePolicy) -> bool {
    policy.basic_auth.is_some() || policy.api_keys.is_some() || policy.jwt.is_some() || policy.oidc.is_some()
}

/// The policies of a kind that target an object or a section of it, the newest first.
fn targeting<'a>(objects: &'a Objects, kind: ObjectKind, target: &ObjectRef) -> Vec<&'a Object> {
    let names = objects.policy_links.of(target).filter(|name| name.kind == kind);
    let mut all: Vec<&Object> = names.filter_map(|name| objects.named(name)).collect();
    all.sort_by_key(|policy| Reverse((policy.meta.created.unwrap_or(0), &policy.meta.object.name)));
    all
}

/// The oldest policy of a kind that targets an object.
pub(crate) fn oldest<'a>(objects: &'a Objects, kind: ObjectKind, target: &ObjectRef) -> Option<&'a Object> {
    targeting(objects, kind, target).pop()
}

/// The RoutePolicies that target a section of an object or, without a section, all of it. The newest comes first.
pub(crate) fn route_policies(objects: &Objects, target: &ObjectRef, section: Option<&str>) -> Vec<ObjectRef> {
    // An Ingress has no sections, and ignoring a restriction would leave it open.
    let has_section = |to: &PolicyTarget| target.kind == ObjectKind::Ingress || to.section.as_deref() == section;
    let is_target = |to: &PolicyTarget| to.object(&target.namespace).as_ref() == Some(target) && has_section(to);
    let all = targeting(objects, ObjectKind::RoutePolicy, target).into_iter();
    all.filter(|policy| policy.spec.targets().iter().any(is_target)).map(|policy| policy.meta.object.clone()).collect()
}

/// Returns whether a RoutePolicy restricts access to an Ingress.
pub(crate) fn is_restricted(objects: &Objects, ingress: &ObjectRef) -> bool {
    route_policies(objects, ingress, None).iter().any(|policy| restricts(objects, policy))
}
