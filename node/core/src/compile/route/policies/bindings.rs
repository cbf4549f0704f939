//! Binds RoutePolicies to a route or Ingress and to its rules.

use super::route_policy::NOT_ENFORCEABLE;
use crate::compile::objects::attached::{self, PolicyEffect};
use crate::compile::route::routes::RouteProblem;
use crate::compile::world::World;
use crate::intent::{Filter, HttpRule};
use crate::object::ObjectRef;
use crate::snapshot::{PolicyBinding, PolicyScope};

/// The policies of one route.
#[derive(Debug, Default)]
pub(crate) struct RoutePolicies {
    /// The bindings, from the lowest to the highest precedence.
    pub(crate) bindings: Vec<PolicyBinding>,
    /// The effect of all of them.
    pub(crate) effect: PolicyEffect,
    /// Whether a policy of the whole route has a direct response.
    responds: bool,
}

impl RoutePolicies {
    /// Binds the policies that target the whole of a route or Ingress.
    pub(crate) fn of(world: &World, route: &ObjectRef) -> Self {
        let mut policies = RoutePolicies::default();
        let all = attached::route_policies(&world.objects, route, None);
        policies.responds = policies.bind(world, all, PolicyScope::Route);
        policies
    }

    /// Binds the policies that target a rule, and then those that it names, of which the last has precedence. Returns
    /// whether the rule gets a direct response.
    pub(crate) fn add_rule(&mut self, world: &World, route: &ObjectRef, index: usize, rule: &HttpRule) -> bool {
        let targeting = rule.name.as_deref().map(|name| attached::route_policies(&world.objects, route, Some(name)));
        let named = rule.filters.iter().filter_map(Filter::policy);
        let named = named.map(|name| attached::policy_name(&route.namespace, name));
        let scope = PolicyScope::Rule(u32::try_from(index).unwrap_or(u32::MAX));
        self.bind(world, targeting.into_iter().flatten().chain(named), scope) || self.responds
    }

    /// Returns whether one of the policies has a direct response.
    fn bind(&mut self, world: &World, policies: impl IntoIterator<Item = ObjectRef>, scope: PolicyScope) -> bool {
        let mut responds = false;
        for policy in policies {
            let (binding, effect) = (attached::binding(&policy, scope), world.policy_effect(&policy));
            self.bindings.retain(|other| *other != binding);
            self.bindings.push(binding);
            responds |= effect.responds;
            self.effect.add(effect);
        }
        responds
    }
}

/// Why policies make a route's requests fail. `is_opaque` is true if the route's connections are not read as HTTP.
pub(crate) fn problem(effect: &PolicyEffect, is_opaque: bool) -> RouteProblem {
    let closes = effect.needs_http.as_ref().filter(|_| is_opaque).map(|policy| {
        let message = format!(
            "{policy} has authentication, a rate limit or a direct response, which need HTTP, so connections are \
             refused; attach it to \
             HTTP listeners or routes only"
        );
        (NOT_ENFORCEABLE, message)
    });
    closes.or_else(|| effect.problem.clone())
}
