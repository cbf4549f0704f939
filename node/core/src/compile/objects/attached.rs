//! Finds the policies that are attached to an object, and describes what they do to a route.

use std::cmp::Reverse;

use super::store::Objects;
use crate::intent::PolicyTarget;
use crate::object::{GatewayParameters, Object, ObjectKind, ObjectRef, RoutePolicy, Spec};
use crate::snapshot::{Filter, Key, Kind, PolicyBinding, PolicyScope};

/// Ends the name that stands for a restriction whose `sectionName` does not exist.
const UNATTACHED: &str = "(unattached)";

/// What the compilation of a route must know about one or more RoutePolicies and listener filters.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PolicyEffect {
    /// A peer that ignored them would let requests through.
    pub(crate) restricts: bool,
    /// The Gateway finds its clients' addresses by `trustedHops`.
    pub(crate) counts_hops: bool,
    /// The Gateway has a `nodeSelector`.
    pub(crate) selects_nodes: bool,
    /// The listener checks client certificates against revocation lists.
    pub(crate) checks_revocation: bool,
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
        self.counts_hops |= other.counts_hops;
        self.selects_nodes |= other.selects_nodes;
        self.checks_revocation |= other.checks_revocation;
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
    if *policy.name == *GatewayParameters::UNKNOWN_POLICY {
        return "the class's GatewayParameters are missing or invalid and may have a restriction, so the class is closed; \
                correct them or the reference"
            .to_owned();
    }
    if let Some(name) = policy.name.strip_suffix(UNATTACHED) {
        let policy = policy_name(&policy.namespace, name);
        return format!(
            "{policy} restricts a rule or listener that does not exist, so requests get 500; correct its sectionName"
        );
    }
    format!("{policy} does not exist or is invalid, so requests get 500; create it or correct the name")
}

/// Binds a RoutePolicy.
pub(crate) fn binding(policy: &ObjectRef, scope: PolicyScope) -> PolicyBinding {
    PolicyBinding { policy: policy_key(policy), scope }
}

/// Returns whether a RoutePolicy can keep requests from a backend. One that is missing does.
pub(crate) fn restricts(objects: &Objects, policy: &ObjectRef) -> bool {
    match objects.named(policy) {
        Some(Object { spec: Spec::RoutePolicy(policy), .. }) if policy.needs.is_empty() => {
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

/// The names of an object's rules or listeners.
pub(crate) fn sections(object: &Object) -> impl Iterator<Item = &str> {
    let rules = object.spec.as_route().into_iter().flat_map(|route| &route.rules);
    let listeners = object.spec.listeners().iter().map(|listener| listener.name.as_str());
    rules.filter_map(|rule| rule.name.as_deref()).chain(listeners)
}

/// The RoutePolicies that target a section of an object or, without a section, all of it. The newest comes first.
///
/// A restriction for a section that the object lacks closes all of it, as a policy that cannot exist.
pub(crate) fn route_policies(objects: &Objects, target: &ObjectRef, section: Option<&str>) -> Vec<ObjectRef> {
    let is_missing = |wanted: &str| objects.named(target).is_some_and(|it| sections(it).all(|name| name != wanted));
    let mut found = Vec::new();
    for policy in targeting(objects, ObjectKind::RoutePolicy, target) {
        let name = &policy.meta.object;
        let Spec::RoutePolicy(policy) = &policy.spec else { continue };
        let is_target = |to: &&PolicyTarget| to.object(&target.namespace).as_ref() == Some(target);
        let mut wanted = candidates(policy, target).filter(is_target).map(|to| to.section.as_deref());
        // An Ingress has no sections, and ignoring a restriction would leave it open.
        let is_ingress = target.kind == ObjectKind::Ingress;
        if wanted.clone().any(|wanted| is_ingress || wanted == section) {
            found.push(name.clone());
        } else if section.is_none() && wanted.any(|wanted| wanted.is_some_and(is_missing)) && restricts(objects, name) {
            found.push(policy_name(&name.namespace, &format!("{}{UNATTACHED}", name.name)));
        }
    }
    found
}

/// The targets of a policy that may be this object: the declared ones, and one of the selected ones, which are sorted.
fn candidates<'a>(
    policy: &'a RoutePolicy,
    target: &ObjectRef,
) -> impl Iterator<Item = &'a PolicyTarget> + Clone + use<'a> {
    let selected = &policy.selected_targets;
    let place = selected.partition_point(|to| to.object(&target.namespace).as_ref() < Some(target));
    policy.targets.iter().chain(selected.get(place))
}

/// Returns whether a RoutePolicy restricts access to an Ingress.
pub(crate) fn is_restricted(objects: &Objects, ingress: &ObjectRef) -> bool {
    route_policies(objects, ingress, None).iter().any(|policy| restricts(objects, policy))
}
