//! Says which request headers meshgate sets for a rule, so that nothing takes a client's value for one of them.
//!
//! See [`identity`] for the order in which that happens.

use http::{HeaderMap, HeaderName};

use super::route::{Value, header_matches};
use super::{Action, AppliedPolicies, AppliedPolicy, Matched, Table};
use crate::admission::identity::{self, includes};
use crate::credential::Reserved;
use crate::header_name::INGRESS_HEADERS;
use crate::snapshot::{AccessRules, ClientCertificateCheck, ExternalAuth, Filter, Key, Kind};

impl Action {
    /// The identity headers of the policies and filters that run before a backend is chosen, without listener filters.
    pub(crate) fn admission_headers(&self) -> impl Iterator<Item = &str> {
        let of_policies = self.layers().flat_map(|(policy, access)| identity::of_policy(policy, access));
        of_policies.chain(identity::of_filters(&self.filters))
    }

    /// The identity headers of its backends' filters.
    fn backend_headers(&self) -> impl Iterator<Item = &str> {
        self.backends.iter().flat_map(|backend| identity::of_filters(&backend.filters))
    }

    /// The identity headers that still have the client's values when the request is routed.
    pub(super) fn headers_set_after_routing(&self) -> impl Iterator<Item = &str> {
        self.admission_headers().chain(self.backend_headers())
    }

    /// Whether another method of the policy that has `auth` sets a header. That method has removed the client's value.
    pub fn is_set_beside(&self, auth: &ExternalAuth, name: &HeaderName) -> bool {
        let is_auth = |filter: &Filter| matches!(filter, Filter::ExternalAuth(own) if std::ptr::eq(own, auth));
        self.layers().filter(|(layer, _)| layer.policy.filters.iter().any(is_auth)).any(|(layer, access)| {
            let mut reserved =
                layer.policy.filters.iter().filter_map(Reserved::by).flat_map(Reserved::identity_headers);
            reserved.any(|own| own == name) || includes(access.identity_headers(), name.as_str())
        })
    }

    /// All its identity headers, including those of the policies that run as listener filters.
    pub(super) fn identity_headers(&self) -> impl Iterator<Item = &str> {
        let of_policies = self.sources().flat_map(|it| identity::of_policy(&it.applied, &it.details.access));
        of_policies.chain(identity::of_filters(&self.filters)).chain(self.backend_headers())
    }
}

impl AppliedPolicies {
    /// The policies that have run before routing.
    pub(crate) fn listener_filters(&self) -> impl Iterator<Item = (&AppliedPolicy, &AccessRules)> {
        self.sources.policies.iter().filter(|it| !it.runs).map(|it| (&it.applied, &it.details.access))
    }

    /// The identity headers of the listener filters, and of the layers up to and including the one with this index.
    pub(crate) fn identity_headers_up_to(&self, layer: usize) -> impl Iterator<Item = &str> {
        self.listener_filters()
            .chain(self.layers_with_access().take(layer + 1))
            .flat_map(|(policy, access)| identity::of_policy(policy, access))
    }
}

impl<'t> Matched<'t> {
    /// The headers that describe the client's connection to an Ingress.
    fn connection_headers(&self) -> impl Iterator<Item = &'t str> + use<'t> {
        let is_ingress = self.route.kind == Kind::Ingress;
        let has_certificate = self.action.filters.iter().any(|filter| filter.client_certificate().is_some());
        let of_ingress: &[&str] = if is_ingress { &INGRESS_HEADERS } else { &[] };
        let of_certificate: &[&str] = if has_certificate { &ClientCertificateCheck::HEADERS } else { &[] };
        of_ingress.iter().chain(of_certificate).copied()
    }

    /// Whether the rule replaces or removes a client's value for a header.
    pub fn sets_header(&self, name: &str) -> bool {
        includes(self.action.identity_headers().chain(self.connection_headers()), name)
    }

    /// Whether the client's value for a header is gone once the rule has admitted or refused the request.
    pub fn has_set_header(&self, name: &str, is_admitted: bool) -> bool {
        if is_admitted {
            return self.sets_header(name) && !self.is_set_only_for_backend(name);
        }
        let reserved = self.action.reserved().flat_map(Reserved::identity_headers).map(HeaderName::as_str);
        includes(reserved.chain(self.action.sources().flat_map(|it| it.details.access.identity_headers())), name)
    }

    fn is_set_only_for_backend(&self, name: &str) -> bool {
        includes(self.action.backend_headers(), name) && !includes(self.action.admission_headers(), name)
    }

    pub(super) fn header_conditions(&self) -> impl Iterator<Item = &'t (HeaderName, Value)> + use<'t> {
        self.by.compiled().conditions.iter().flat_map(|conditions| &conditions.headers)
    }

    /// The conditions of the match that have read a client's value for a header that the rule sets.
    pub(super) fn unverified_conditions(&self) -> impl Iterator<Item = &'t (HeaderName, Value)> {
        self.header_conditions().filter(|(name, _)| {
            includes(self.action.headers_set_after_routing().chain(self.connection_headers()), name.as_str())
        })
    }

    /// Whether the match must be checked again by [`Self::holds_for_verified`].
    pub(crate) fn is_unverified(&self) -> bool {
        self.unverified_conditions().next().is_some()
    }

    /// Whether the match still holds for the values that the rule has set.
    pub fn holds_for_verified(&self, headers: &HeaderMap) -> bool {
        self.unverified_conditions().all(|(name, value)| header_matches(headers, name, value))
    }

    /// Whether the match of a mesh route still holds for the values that only a [Service's rule](super::ProducerRule) sets.
    pub fn holds_after_producer(&self, producer: &Matched<'_>, headers: &HeaderMap) -> bool {
        self.header_conditions()
            .filter(|(name, _)| producer.sets_header(name.as_str()) && !self.sets_header(name.as_str()))
            .all(|(name, value)| header_matches(headers, name, value))
    }
}

impl Table {
    /// Whether a rate limit of a rule or listener filter would read a client's value for a header that is set later. The
    /// plan delays a limit where it can. `routed` finds the rule that follows a listener filter.
    pub fn is_set_after_limits<'t>(
        &self,
        gateway: &Key,
        matched: &Matched<'_>,
        name: &str,
        routed: impl FnOnce() -> &'t Action,
    ) -> bool {
        if matched.route.kind != Kind::Gateway {
            return matched.is_set_only_for_backend(name)
                || self.is_set_by_producer(gateway, matched, name) && !matched.sets_header(name);
        }
        let mut filters =
            self.route_policies.listener(gateway, matched.listener).into_iter().flat_map(|it| &it.filters);
        match filters.position(|filter| includes(filter.rule.action.admission_headers(), name)) {
            Some(first) => first > matched.rule(),
            None => includes(routed().headers_set_after_routing(), name),
        }
    }

    /// Whether the gateway vouches for a header of an admitted request: it is an identity header of the rule, of its
    /// listener's filters or of a rule that protects its pods, or it describes the client's connection.
    pub fn vouches_for_header(&self, gateway: &Key, matched: &Matched<'_>, name: &str) -> bool {
        matched.sets_header(name)
            || self.is_identity_header(gateway, matched, name)
            || self.is_set_by_producer(gateway, matched, name)
    }

    /// Whether a header is an identity header of a rule or of its listener's filters.
    pub fn is_identity_header(&self, gateway: &Key, matched: &Matched<'_>, name: &str) -> bool {
        let filters = self.route_policies.listener(gateway, matched.listener).into_iter().flat_map(|it| &it.filters);
        includes(
            filters.flat_map(|it| it.rule.action.admission_headers()).chain(matched.action.identity_headers()),
            name,
        )
    }

    /// The rules that hold the policies and filters of a Gateway's listeners.
    pub fn listener_rules(&self, gateway: &Key) -> Vec<Matched<'_>> {
        let listeners = self.route_policies.gateways.get(gateway).into_iter().flat_map(|it| &it.listeners);
        let rules = listeners
            .flat_map(|(name, it)| it.filters.iter().chain([&it.unrouted]).map(|rule| Matched::new(name, rule)));
        rules.collect()
    }
}
