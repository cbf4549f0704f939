//! Identity headers: the request headers in which authentication tells the backend who the client is.
//!
//! A client can send such a header too. The header stays in the request until its filter runs, because an authorization
//! service may want to check it. So whatever reads a header earlier must wait for the filter, or ignore the client's value.
//!
//! A name in this module may end with `*`; compare it by [`is_covered`].

use super::plan::Owner;
use crate::credential::Reserved;
use crate::header_name::is_covered;
use crate::snapshot::{AccessRules, Filter, Key, PolicyScope};
use crate::table::{AppliedPolicy, Matched};

/// The identity headers of some filters.
pub(crate) fn of_filters(filters: &[Filter]) -> impl Iterator<Item = &str> {
    let reserved = filters.iter().filter_map(Reserved::by).flat_map(Reserved::identity_headers);
    let of_services = filters.iter().flat_map(|filter| match filter {
        Filter::ExternalAuth(auth) => auth.headers.as_slice(),
        _ => &[],
    });
    // These two carry the client's own credentials, which a backend verifies itself.
    let is_credential = |name: &str| name.eq_ignore_ascii_case("authorization") || name.eq_ignore_ascii_case("cookie");
    reserved.map(|name| name.as_str()).chain(of_services.map(String::as_str)).filter(move |name| !is_credential(name))
}

/// The identity headers of a policy.
pub(crate) fn of_policy<'t>(policy: &'t AppliedPolicy, access: &'t AccessRules) -> impl Iterator<Item = &'t str> {
    of_filters(&policy.policy.filters).chain(access.identity_headers())
}

/// Whether some identity headers include a header.
pub(crate) fn includes<'t>(mut names: impl Iterator<Item = &'t str>, header: &str) -> bool {
    names.any(|name| is_covered(name, header))
}

/// Whether a policy belongs to a Gateway's operator. Another team could otherwise lift the Gateway's
/// AuthorizationPolicies, by setting a header from tokens that the team issues itself.
pub(crate) fn is_trusted(policy: &AppliedPolicy, gateway: &Key) -> bool {
    policy.scope == PolicyScope::Default || policy.key.namespace == gateway.namespace
}

/// The policy, rule or backend whose filters have set identity headers.
#[derive(Clone, Copy)]
pub struct HeaderOwner(pub(super) Owner);

/// A point in a rule's plan at which the Gateway's AuthorizationPolicies are evaluated: before authentication, and again
/// after each owner of identity headers.
#[derive(Clone, Copy)]
pub struct Checkpoint<'t> {
    matched: &'t Matched<'t>,
    /// The owner whose access filters have just run.
    after: Owner,
}

impl<'t> Checkpoint<'t> {
    /// The point before the rule's authentication.
    pub fn first(matched: &'t Matched<'t>) -> Self {
        Checkpoint { matched, after: Owner::Gateway }
    }

    /// The point after an owner of identity headers.
    pub fn after(matched: &'t Matched<'t>, HeaderOwner(after): HeaderOwner) -> Self {
        Checkpoint { matched, after }
    }

    /// Whether the filters just before this point have set or removed a header.
    pub fn has_verified(self, header: &str) -> bool {
        let action = self.matched.action;
        match self.after {
            Owner::Gateway | Owner::Settings => false,
            Owner::Policy(index) => {
                action.layers().nth(index).is_some_and(|(policy, access)| includes(of_policy(policy, access), header))
            }
            Owner::Rule => includes(of_filters(&action.filters), header),
            Owner::Backend(index) => {
                action.backends.get(index).is_some_and(|it| includes(of_filters(&it.filters), header))
            }
        }
    }

    /// Whether a header's value before the filters of this point came from the Gateway's operator. If those filters admit
    /// the request without setting the header, the Gateway's policies go on reading that value.
    pub fn was_verified(self, gateway: &Key, header: &str) -> bool {
        let action = self.matched.action;
        let earlier = if let Owner::Policy(index) = self.after { index } else { usize::MAX };
        let before_routing = action.policies.iter().flat_map(|policies| policies.listener_filters());
        let policies = before_routing.chain(action.layers().take(earlier));
        let setter = policies.filter(|(policy, access)| includes(of_policy(policy, access), header)).last();
        setter.is_some_and(|(policy, _)| is_trusted(policy, gateway))
    }

    /// Whether the filters just before this point belong to the Gateway's operator, and the Gateway's policies have waited
    /// for them. Otherwise the earlier values of their headers had to pass too.
    pub fn is_trusted(self, gateway: &Key) -> bool {
        match self.after {
            Owner::Gateway | Owner::Settings => true,
            Owner::Policy(index) => {
                self.matched.action.layers().nth(index).is_some_and(|(policy, _)| is_trusted(policy, gateway))
            }
            Owner::Rule => self.matched.route.namespace == gateway.namespace,
            Owner::Backend(_) => false,
        }
    }

    /// The headers that a later filter of the Gateway's operator sets. Another checkpoint follows that filter.
    pub fn pending_headers(self, gateway: &Key) -> Vec<&'t str> {
        let Matched { action, route, .. } = *self.matched;
        let passed = match self.after {
            Owner::Gateway | Owner::Settings => 0,
            Owner::Policy(index) => index + 1,
            Owner::Rule | Owner::Backend(_) => return Vec::new(),
        };
        let policies = action.layers().skip(passed).filter(|(policy, _)| is_trusted(policy, gateway));
        let of_rule = of_filters(&action.filters).filter(|_| route.namespace == gateway.namespace);
        policies.flat_map(|(policy, access)| of_policy(policy, access)).chain(of_rule).collect()
    }
}
