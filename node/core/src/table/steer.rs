//! Runs the request rules of a routed request. They may give it another path, and so another route rule.

use http::StatusCode;

use super::path::Candidate;
use super::{Decision, Matched, RequestHead, Table};
use crate::credential::RedactedRequest;
use crate::evaluate::{self, Plan, RuleReply, Site};
use crate::snapshot::rules::{Condition, RequestRules, UNMATCHED};
use crate::snapshot::{Filter, HostPattern, InspectedRequest, Key, Kind, PathMatch, Rule};
use crate::template::RequestVariables;

impl Candidate {
    /// Whether it holds the request rules for the unmatched paths of its host.
    pub(super) fn is_for_unmatched(&self) -> bool {
        matches!(&self.compiled().path, PathMatch::Exact(path) if path == UNMATCHED)
    }
}

impl<'t> Matched<'t> {
    /// The request rules of the route rule.
    pub fn request_rules(&self) -> Option<&'t RequestRules> {
        self.action.filters.iter().find_map(|filter| match filter {
            Filter::Rules(rules) => Some(&**rules),
            _ => None,
        })
    }

    /// The route rule as request rules see it.
    pub fn site(&self) -> Site<'t> {
        let statements = self.request_rules().map_or(&[][..], |rules| rules.path.as_slice());
        let path = Some(&self.by.compiled().path).filter(|_| !self.by.is_for_unmatched());
        Site { statements, path, matched: self.path() }
    }

    /// Whether it is the default backend of the class, or one for all hosts.
    fn is_last_resort(&self) -> bool {
        let rule = &self.by.rule;
        let is_default =
            |host: &HostPattern| *host == HostPattern::Any && rule.name.as_deref() == Some(Rule::DEFAULT_BACKEND);
        self.route.kind == Kind::Ingress
            && (self.route.namespace.is_empty() || rule.host.as_deref().is_none_or(is_default))
    }
}

impl Table {
    /// Returns the route rule whose request rules apply, given what [`Table::decide`] returned. For a request that
    /// matches no path, those are the rules of its host.
    pub fn request_rules_of<'t>(
        &'t self,
        (gateway, port): (&Key, u16),
        head: &RequestHead<'_>,
        decision: &Decision<'t>,
    ) -> Option<Matched<'t>> {
        let holder = match decision {
            Decision::Rule(matched) if !matched.is_last_resort() => *matched,
            Decision::Reject(status, _) if *status != StatusCode::NOT_FOUND => return None,
            Decision::Rule(matched) => self.rule_for_unmatched((gateway, port), head).unwrap_or(*matched),
            Decision::Reject(..) => self.rule_for_unmatched((gateway, port), head)?,
        };
        holder.request_rules().filter(|_| !holder.action.broken).map(|_| holder)
    }

    /// The rule for the unmatched paths of a request's host. Only a host that has one is routed again.
    fn rule_for_unmatched(&self, (gateway, port): (&Key, u16), head: &RequestHead<'_>) -> Option<Matched<'_>> {
        let hosts = self.gateways.get(gateway)?.listener(port, head.host)?.unmatched.as_ref()?;
        hosts.find(head.host, Some)?;
        match self.decide(gateway, port, &RequestHead { path: UNMATCHED, ..*head }) {
            Decision::Rule(matched) if matched.by.is_for_unmatched() => Some(matched),
            _ => None,
        }
    }

    /// Runs the request rules of `holder`. Returns the route rule that then serves the request, or `None` if the first
    /// decision stands without them.
    ///
    /// A new path is routed like a client's, so it meets the Gateway's policies and the access filters of its rule. It
    /// never leads to a route of another namespace.
    ///
    /// The credentials that the serving rule removes decide conditions, but are in none of the resulting values.
    pub fn steer<'t>(
        &'t self,
        (gateway, port): (&Key, u16),
        head: &RequestHead<'_>,
        holder: Matched<'t>,
        request: RequestVariables<'_>,
    ) -> Option<(Matched<'t>, Plan<'t>)> {
        let (serving, first) = self.run_rules(gateway, port, head, holder, request, &[])?;
        let Some(redacted) = RedactedRequest::new(serving.action.reserved(), &request) else {
            return Some((serving, first));
        };
        match self.run_rules(gateway, port, head, holder, redacted.apply(request), &first.conditions) {
            Some((again, mut plan)) if std::ptr::eq(again.action, serving.action) => {
                plan.is_denied |= first.is_denied;
                plan.unredacted = Some(first.variables);
                Some((serving, plan))
            }
            // The credential is part of the new path, and another rule serves the path without it.
            _ => Some((serving, Plan::replying(RuleReply::BROKEN))),
        }
    }

    fn run_rules<'t>(
        &'t self,
        gateway: &Key,
        port: u16,
        head: &RequestHead<'_>,
        holder: Matched<'t>,
        request: RequestVariables<'_>,
        earlier: &[(&Condition, bool)],
    ) -> Option<(Matched<'t>, Plan<'t>)> {
        let mut serving = holder;
        let mut route = |path: &str| {
            let rewritten = InspectedRequest::new(head.method.as_str(), path, Some(head.headers));
            let result = self.authorize_entering(gateway, port).of_request(rewritten).result();
            result.map_err(|denial| RuleReply::new(403, denial.name()))?;
            match self.decide(gateway, port, &RequestHead { path, ..*head }) {
                Decision::Rule(matched) if matched.route.namespace != holder.route.namespace => Ok(Site::NONE),
                Decision::Rule(matched) if matched.action.broken => Err(RuleReply::BROKEN),
                Decision::Rule(matched) => {
                    serving = matched;
                    Ok(matched.site())
                }
                Decision::Reject(StatusCode::NOT_FOUND, _) => Ok(Site::NONE),
                Decision::Reject(status, reason) => Err(RuleReply::new(status.as_u16(), reason)),
            }
        };
        let plan = evaluate::replay(&holder.request_rules()?.host, holder.site(), request, &mut route, earlier);
        (!plan.is_unmatched || plan.path.is_some()).then_some((serving, plan))
    }
}
