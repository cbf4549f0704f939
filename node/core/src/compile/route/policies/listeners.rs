//! Adds policies, listener filters and tracing settings to the compiled Gateways.

use std::sync::Arc;

use super::{experimental, users};
use crate::compile::codes;
use crate::compile::diagnostics::status::{RESOLVED_REFS, condition_false};
use crate::compile::gateway::gateways::Output;
use crate::compile::gateway::listeners::declared_name;
use crate::compile::gateway::parameters;
use crate::compile::objects::attached::{self, PolicyEffect};
use crate::compile::objects::certificates;
use crate::compile::route::backends::{self, ReferenceStyle};
use crate::compile::route::routes::RouteProblem;
use crate::compile::world::World;
use crate::intent::Filter;
use crate::object::{Finding, ObjectKind, ObjectRef, ObjectStatus, Spec};
use crate::resource::Resource;
use crate::snapshot::{
    BackendTarget, ExternalAccess, ExternalAuth, ListenerFilter, ListenerPolicies, PolicyScope, Tracing,
};

/// Completes all Gateways in `output`.
pub(crate) fn apply(world: &World, output: &mut Output) {
    let objects = &world.objects;
    for (key, resource) in &mut output.resources {
        let name = ObjectRef { kind: ObjectKind::Gateway, namespace: key.namespace.clone(), name: key.name.clone() };
        let (Resource::Gateway(gateway), Some(object)) = (resource, objects.named(&name)) else { continue };
        let Spec::Gateway(declared) = &object.spec else { continue };
        let access = users::class_access(objects, ObjectKind::GatewayClass, &declared.class);
        gateway.parameters.tracing = tracing(world, &name, &access);
        let class = objects.get(ObjectKind::GatewayClass, "", &declared.class);
        let mut shared = Vec::new();
        for holder in class.into_iter().chain([object]) {
            let Some((policy, finding)) = parameters::default_policy(objects, holder) else { continue };
            output.findings.extend(finding);
            shared.push((policy, PolicyScope::Default));
        }
        shared.extend(attached::route_policies(objects, &name, None).into_iter().map(|it| (it, PolicyScope::Gateway)));
        let counts_hops = parameters::trusted_hops(objects, key).is_some();
        let selects_nodes = parameters::node_selector(objects, key).is_some();
        for listener in &mut gateway.listeners {
            let owner = match listener.name.split('/').collect::<Vec<_>>()[..] {
                [namespace, set, _] => ObjectRef::new(ObjectKind::ListenerSet, namespace, set),
                _ => name.clone(),
            };
            let section = declared_name(listener).to_owned();
            let mut bundles = listener.clients.iter().flat_map(|clients| &clients.trust);
            let checks_revocation = bundles.any(|bundle| certificates::has_revocation_lists(objects, bundle));
            output.gateways.have_revocation_lists |= checks_revocation;
            let mut compiler = ListenerCompiler {
                world,
                owner: &owner,
                section: &section,
                findings: &mut output.findings,
                policies: ListenerPolicies::default(),
                effect: PolicyEffect { counts_hops, selects_nodes, checks_revocation, ..PolicyEffect::default() },
                unresolved: None,
            };
            compiler.filters(&access);
            compiler.bind(shared.clone());
            let ListenerCompiler { policies, effect, unresolved, .. } = compiler;
            listener.policies = policies;
            output.gateways.set_effect(&owner, &section, effect);
            if let Some(problem) = unresolved {
                report(&mut output.statuses, &owner, &section, problem);
            }
        }
    }
}

/// The settings of the oldest XTelemetryPolicy of a Gateway. If its collector does not resolve, no span is exported.
fn tracing(world: &World, gateway: &ObjectRef, access: &ExternalAccess) -> Option<Arc<Tracing>> {
    let object = attached::oldest(&world.objects, ObjectKind::TelemetryPolicy, gateway)?;
    let Spec::TelemetryPolicy(policy) = &object.spec else { return None };
    let collector = experimental::collector(world, &object.meta, policy, access)
        .unwrap_or_else(|error| Some(BackendTarget::Invalid { reason: error.reason.to_owned() }));
    Some(Arc::new(Tracing { collector, ..policy.tracing.clone() }))
}

/// Sets `ResolvedRefs` to False for a listener and its Gateway, unless it already reports another problem.
fn report(statuses: &mut [ObjectStatus], owner: &ObjectRef, section: &str, (reason, message): (&'static str, String)) {
    let conditions = statuses.iter_mut().filter(|status| status.object == *owner).flat_map(|it| &mut it.conditions);
    for condition in conditions.filter(|condition| condition.kind == RESOLVED_REFS && condition.status) {
        if condition.scope == section {
            *condition = condition_false(section, RESOLVED_REFS, reason, message.clone());
        } else if condition.scope.is_empty() {
            let message = format!("listener {section}: {message}");
            *condition = condition_false("", RESOLVED_REFS, "ListenersNotResolved", message);
        }
    }
}

/// Collects what applies to one listener.
struct ListenerCompiler<'a> {
    world: &'a World,
    /// The Gateway or ListenerSet that declares it.
    owner: &'a ObjectRef,
    /// Its declared name.
    section: &'a str,
    findings: &'a mut Vec<Finding>,
    policies: ListenerPolicies,
    effect: PolicyEffect,
    /// The first filter that cannot be enforced.
    unresolved: RouteProblem,
}

impl ListenerCompiler<'_> {
    /// Resolves `filters.requests`. A reference that does not resolve closes the listener.
    fn filters(&mut self, access: &ExternalAccess) {
        let (world, owner) = (self.world, self.owner);
        let listeners = world.objects.named(owner).map(|object| object.spec.listeners()).unwrap_or_default();
        let Some((number, listener)) = listeners.iter().enumerate().find(|(_, it)| it.name == self.section) else {
            return;
        };
        let at = |index: &usize, part: &str| format!("spec.listeners[{number}].filters.requests[{index}].{part}");
        for filter in &listener.filters {
            self.effect.restricts = true;
            match filter {
                Filter::ExternalAuth { index, backend, filter } => {
                    let from = (owner.kind, &*owner.namespace);
                    match backends::resolve_external(world, from, backend, ReferenceStyle::Route, access) {
                        Ok(target) => {
                            let filter = ExternalAuth { target: Some(target), ..filter.clone() };
                            self.policies.filters.push(ListenerFilter::ExternalAuth(Box::new(filter)));
                        }
                        Err(error) => {
                            let field = at(index, "externalAuth.backendRef") + error.field;
                            self.close(error.code, field, (error.reason, error.message));
                        }
                    }
                }
                Filter::Policy { index, name } => {
                    let policy = attached::policy_name(&owner.namespace, name);
                    let effect = world.policy_effect(&policy);
                    match effect.problem.clone() {
                        Some(problem) if world.objects.named(&policy).is_none() => {
                            self.close(codes::ROUTE_POLICY_NOT_FOUND, at(index, "extensionRef.name"), problem);
                        }
                        problem => {
                            self.unresolved = self.unresolved.take().or(problem);
                            self.policies.filters.push(ListenerFilter::Policy(attached::policy_key(&policy)));
                            self.effect.add(effect);
                        }
                    }
                }
                Filter::Plain(_) | Filter::Mirror { .. } => {
                    let message = "only ExternalAuth and ExtensionRef can run before a route is chosen".to_owned();
                    let field = format!("spec.listeners[{number}].filters.requests");
                    self.close(codes::LISTENER_UNSUPPORTED, field, ("UnsupportedValue", message));
                }
            }
        }
    }

    fn close(&mut self, code: codes::Code, field: String, (reason, message): (&'static str, String)) {
        let (owner, section) = (self.owner, self.section);
        let for_routes = format!("a filter of listener {section} of {owner} closes the route: {message}");
        self.effect.add(PolicyEffect::closed(super::route_policy::NOT_ENFORCEABLE, for_routes));
        self.policies.broken = true;
        self.findings.push(code.at(owner, field, message.clone()));
        self.unresolved.get_or_insert((reason, message));
    }

    /// Binds the policies of the whole Gateway, and then the more specific ones.
    fn bind(&mut self, mut all: Vec<(ObjectRef, PolicyScope)>) {
        let (objects, owner) = (&self.world.objects, self.owner);
        let mut add = |section: Option<&str>, scope: PolicyScope| {
            all.extend(attached::route_policies(objects, owner, section).into_iter().map(|it| (it, scope)));
        };
        if owner.kind == ObjectKind::ListenerSet {
            add(None, PolicyScope::ListenerSet);
        }
        add(Some(self.section), PolicyScope::Listener);
        for (policy, scope) in all {
            let binding = attached::binding(&policy, scope);
            // A policy that is attached twice applies once, with the higher precedence.
            self.policies.bindings.retain(|other| other.policy != binding.policy);
            self.policies.bindings.push(binding);
            self.effect.add(self.world.policy_effect(&policy));
        }
    }
}
