//! Runs the request rules of a routed request. They may give it another path, and so another route rule.

use http::{HeaderName, StatusCode};

use super::path::Candidate;
use super::{Decision, Denial, Matched, Permission, RequestHead, Ruling, Table};
use crate::admission::identity::includes;
use crate::credential::RedactedRequest;
use crate::evaluate::{self, Plan, RuleReply, Site};
use crate::snapshot::rules::{Condition, RequestRules, UNMATCHED};
use crate::snapshot::{Filter, HostPattern, InspectedRequest, Key, Kind, PathMatch, RequestMatch, Rule};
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
        let path = (!self.by.is_for_unmatched()).then_some(&self.by.compiled().path);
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
    /// The credentials that the serving rule removes decide conditions, but are in none of the resulting values. A client's
    /// values for identity headers are not read at all.
    pub fn steer<'t>(
        &'t self,
        (gateway, port): (&Key, u16),
        head: &RequestHead<'_>,
        holder: Matched<'t>,
        request: RequestVariables<'_>,
    ) -> Option<(Matched<'t>, Plan<'t>)> {
        let (serving, first) = self.run_rules(gateway, port, head, holder, request, &[])?;
        let is_forged = |name: &HeaderName| {
            [holder, serving].iter().any(|rule| includes(rule.action.headers_set_after_routing(), name.as_str()))
        };
        if [holder, serving].iter().any(|rule| rule.action.headers_set_after_routing().next().is_some())
            && request.headers.keys().any(is_forged)
        {
            let others = request.headers.iter().filter(|(name, _)| !is_forged(name));
            let headers = &others.map(|(name, value)| (name.clone(), value.clone())).collect();
            return self.steer((gateway, port), head, holder, RequestVariables { headers, ..request });
        }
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
            let decision = self.decide(gateway, port, &RequestHead { path, ..*head });
            let next = if let Decision::Rule(next) = &decision { next.action } else { holder.action };
            let unknown =
                Vec::from_iter(holder.action.headers_set_after_routing().chain(next.headers_set_after_routing()));
            let permission = self.authorize_client(gateway, port, request.client);
            let result = authorize_rewrite(&permission, head, path, &unknown);
            result.map_err(|denial| RuleReply::new(403, denial.name()))?;
            match decision {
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

/// Decides whether a request may be routed again with another path, while the headers in `unverified` are not known yet.
/// The checks after authentication see only the client's path. They suffice if no rule tells the two paths apart.
fn authorize_rewrite(
    permission: &Permission,
    head: &RequestHead<'_>,
    path: &str,
    unverified: &[&str],
) -> Result<(), Denial> {
    let request =
        |path| InspectedRequest::new(head.method.as_str(), path, Some(head.headers)).with_host(Some(head.host));
    let at_best = |path| request(path).with_pending_headers(unverified);
    let at_worst = |path| request(path).with_unknown_headers(unverified);
    let treats_alike = |(http, ruling): (&RequestMatch, &Ruling)| {
        let denies = ruling.denial.is_some();
        let may_match = |path| http.selects(if denies { at_worst(path) } else { at_best(path) }, denies);
        may_match(head.path) == may_match(path)
    };
    let is_checked_later = permission.conditions().into_iter().all(treats_alike);
    permission.of_request(if is_checked_later { at_best(path) } else { at_worst(path) }).result()
}
