//! Applies RoutePolicies, and the session persistence of its backends, to a compiled Ingress.

use crate::compile::codes;
use crate::compile::diagnostics::status::{RESOLVED_REFS, condition_false};
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::policy::xbackend;
use crate::compile::route::policies::bindings::{self, RoutePolicies};
use crate::compile::route::routes::RouteOutput;
use crate::compile::world::World;
use crate::object::Meta;
use crate::resource::Resource;
use crate::snapshot::{TlsHost, feature};

/// Completes an Ingress's resource, status and findings.
pub(super) fn apply(
    world: &World,
    class: &ClassState,
    meta: &Meta,
    resource: Option<&mut Resource>,
    unit: &mut RouteOutput,
) {
    let Some(Resource::Route(route)) = resource else { return };
    for rule in route.rules.iter_mut().filter(|rule| rule.session.is_none()) {
        rule.session = xbackend::session(&world.objects, &rule.backends);
        if rule.session.is_some() && !route.needs.contains(&feature::SESSION_PERSISTENCE) {
            route.needs.push(feature::SESSION_PERSISTENCE);
        }
    }
    let own = RoutePolicies::of(world, &meta.object);
    let mut effect = class.default_policy.as_ref().map(|policy| world.policy_effect(policy)).unwrap_or_default();
    effect.add(own.effect);
    route.policies = own.bindings;
    route.needs.extend(effect.restricts.then_some(feature::ROUTE_POLICIES));
    route.needs.extend(class.counts_hops.then_some(feature::TRUSTED_HOPS));
    route.needs.extend(class.selects_nodes.then_some(feature::NODE_SETS));
    let passes_through = route.attachments.iter().any(|attachment| attachment.listener == TlsHost::PASSTHROUGH);
    let Some((reason, message)) = bindings::problem(&effect, passes_through) else { return };
    let conditions = unit.status.iter_mut().flat_map(|status| &mut status.conditions);
    for condition in conditions.filter(|condition| condition.kind == RESOLVED_REFS) {
        *condition = condition_false("", RESOLVED_REFS, reason, message.clone());
    }
    unit.findings.push(codes::CLOSED_BY_POLICY.at(&meta.object, "", message));
}
