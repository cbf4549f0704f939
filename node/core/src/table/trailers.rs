//! Keeps a request's trailers from passing for the headers that meshgate sets or checks. Some backends merge the two.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};

use super::listener_policies::BoundListener;
use super::policy_set::Target;
use super::underscores::{filters_of, headers_of};
use super::{AdmittedTraffic, Matched, OwnedMatch, Table};
use crate::header_name::is_covered;
use crate::snapshot::{BackendTarget, Key, Kind};

/// The listener and the rules that a request has passed. Their header names are collected only if trailers arrive.
#[derive(Debug)]
pub struct PassedRules {
    listener: Option<Arc<BoundListener>>,
    rule: OwnedMatch,
    producers: Vec<OwnedMatch>,
}

impl Table {
    /// The rules that a request has passed, or `None` if no filter or policy can have set or checked a header.
    pub fn passed_rules(
        &self,
        gateway: &Key,
        matched: &Matched<'_>,
        producers: &[AdmittedTraffic],
    ) -> Option<PassedRules> {
        let listener = self.route_policies.listener(gateway, matched.listener);
        let is_checked = listener.is_some()
            || !producers.is_empty()
            || matched.route.kind == Kind::Ingress
            || matched.action.policies.is_some()
            || filters_of(matched.action).next().is_some()
            || self.mesh.policies.counts.authorization > 0;
        is_checked.then(|| PassedRules {
            listener: listener.cloned(),
            rule: matched.owned(),
            producers: producers.iter().map(AdmittedTraffic::rule).collect(),
        })
    }

    /// Removes each trailer that is named like a header which a filter or an AuthorizationPolicy sets, removes or reads.
    pub fn remove_checked_trailers(&self, gateway: &Key, passed: &PassedRules, fields: &mut HeaderMap) {
        let own = passed.rule.matched();
        let rules = Vec::from_iter(passed.producers.iter().chain([&passed.rule]).map(OwnedMatch::matched));
        let of_listener = passed.listener.iter().flat_map(|it| &it.filters).map(|it| &it.rule.action);
        let of_class = self.traffic(gateway, own.route).into_iter().flat_map(|traffic| &traffic.filters);
        let mut names = Vec::from_iter(of_class.flat_map(headers_of));
        for action in of_listener.chain(rules.iter().map(|rule| rule.action)) {
            names.extend(filters_of(action).flat_map(headers_of).chain(action.identity_headers()));
        }
        let is_checked = |name: &&HeaderName| {
            names.iter().any(|known| is_covered(known, name.as_str()))
                || rules.iter().any(|rule| rule.sets_header(name.as_str()))
                || self.is_read_by_policy(gateway, &own, name)
        };
        for name in Vec::from_iter(fields.keys().filter(is_checked).cloned()) {
            fields.remove(name);
        }
    }

    /// Whether an AuthorizationPolicy of the Gateway, or in a backend's namespace, reads a header. An implicit route
    /// considers only its client's policies, in [`Table::sanitize_trailers`].
    fn is_read_by_policy(&self, gateway: &Key, matched: &Matched<'_>, name: &HeaderName) -> bool {
        if gateway.is_implicit_frontend() {
            return false;
        }
        let policies = &self.mesh.policies;
        let namespaces = matched.action.backends.iter().filter_map(|backend| match &backend.target {
            BackendTarget::Service { service, .. } => Some(&*service.namespace),
            _ => None,
        });
        let of_backends = namespaces.flat_map(|namespace| policies.authorizations_in(namespace));
        let of_gateway =
            [false, true].into_iter().flat_map(|denies| policies.targeting(Target::Gateway(gateway), denies));
        let rules = of_gateway.chain(of_backends).flat_map(|policy| &policy.rules.rules);
        rules.flat_map(|rule| &rule.http).any(|condition| condition.may_read_header(name))
    }
}
