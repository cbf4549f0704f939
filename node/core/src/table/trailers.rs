//! Keeps a request's trailers from passing for the headers that meshgate sets or checks. Some backends merge the two.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};

use super::listener_policies::BoundListener;
use super::policy_set::Target;
use super::underscores::{filters_of, headers_of};
use super::{AdmittedTraffic, Matched, OwnedMatch, Permission, Table};
use crate::header_name::{is_covered, remove_where};
use crate::sanitize::{Inspection, request_trailers};
use crate::snapshot::{Key, Kind};

/// The listener and the rules that a request has passed. Their header names are collected only if trailers arrive.
#[derive(Debug)]
pub struct TrailerRules {
    listener: Option<Arc<BoundListener>>,
    rule: OwnedMatch,
    producers: Vec<OwnedMatch>,
}

impl Table {
    /// The rules that a request has passed, or `None` if no filter or policy can have set or checked a header.
    pub fn trailer_rules(
        &self,
        gateway: &Key,
        matched: &Matched<'_>,
        producers: &[AdmittedTraffic],
    ) -> Option<TrailerRules> {
        let listener = self.route_policies.listener(gateway, matched.listener);
        let is_checked = listener.is_some()
            || !producers.is_empty()
            || matched.route.kind == Kind::Ingress
            || matched.action.policies.is_some()
            || filters_of(matched.action).next().is_some()
            || self.has_header_policies()
            || self.generates_request_id(gateway);
        is_checked.then(|| TrailerRules {
            listener: listener.cloned(),
            rule: matched.owned(),
            producers: producers.iter().map(AdmittedTraffic::rule).collect(),
        })
    }

    /// Removes each trailer that is named like a header which a filter or the Gateway sets, removes or reads.
    pub fn remove_checked_trailers(&self, gateway: &Key, passed: &TrailerRules, fields: &mut HeaderMap) {
        let own = passed.rule.matched();
        let rules = Vec::from_iter(passed.producers.iter().chain([&passed.rule]).map(OwnedMatch::matched));
        let of_listener = passed.listener.iter().flat_map(|it| &it.filters).map(|it| &it.rule.action);
        let of_class = self.traffic(gateway, own.route).into_iter().flat_map(|traffic| &traffic.filters);
        let mut names = Vec::from_iter(of_class.flat_map(headers_of));
        names.extend(self.generates_request_id(gateway).then_some("x-request-id"));
        for action in of_listener.chain(rules.iter().map(|rule| rule.action)) {
            names.extend(filters_of(action).flat_map(headers_of).chain(action.identity_headers()));
        }
        remove_where(fields, |name| {
            names.iter().any(|known| is_covered(known, name.as_str()))
                || rules.iter().any(|rule| rule.sets_header(name.as_str()))
                || self.is_read_by_policy(gateway, name)
        });
    }

    /// Whether an AuthorizationPolicy of the Gateway reads a header.
    fn is_read_by_policy(&self, gateway: &Key, name: &HeaderName) -> bool {
        let targeting = |denies| self.mesh.policies.targeting(Target::Gateway(gateway), denies);
        let rules = [false, true].into_iter().flat_map(targeting).flat_map(|policy| &policy.rules.rules);
        rules.flat_map(|rule| &rule.http).any(|condition| condition.may_read_header(name))
    }
}

impl Permission {
    /// Sanitizes a request's trailers for the pod that this verdict is about, so that none passes for a header that a
    /// condition reads. `head` says how far the request's head was sanitized.
    pub fn sanitize_trailers(&self, fields: &mut HeaderMap, head: Inspection) {
        if !self.depends_on_request() && self.denial().is_some() {
            // The verdict has changed during the request, and no longer says which headers are read.
            fields.clear();
        }
        request_trailers(fields, head.max(self.inspection()));
        let conditions = self.conditions();
        remove_where(fields, |name| conditions.iter().any(|(condition, _)| condition.may_read_header(name)));
    }
}
