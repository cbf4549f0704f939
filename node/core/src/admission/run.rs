//! Takes one request through the steps of a plan.

use super::check::{self, Context};
use super::identity::HeaderOwner;
use super::need::{Need, Outcome, Request};
use super::plan::{Check, GatewayPlan, Owner, PLAIN, Stage, Step};
use super::replies::direct_response;
use super::{any_of, exemption};
use crate::credential::Reserved;
use crate::local_reply::{CLIENT_DENIED, LocalReply, NOT_EXEMPT, RULE_BROKEN, TRACE_DENIED};
use crate::snapshot::{
    AccessMethod, AccessRules, DirectResponse, ErrorPages, ExternalAuth, Filter, InspectedRequest, PolicyScope,
};
use crate::table::{AppliedPolicy, Matched, Table};

/// Which steps of a plan run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Phase {
    /// The restrictions of the rule that the table has made for a listener filter.
    ListenerFilter,
    /// Everything before the choice of a backend.
    Admission,
    /// Only the policies' changes to the response, for a request that is already refused.
    Settings,
    /// The admission of an authentication subrequest to another host.
    Subrequest,
    /// The same on the client's own host. Of the rule's own access filters only the password is checked: such a path is
    /// often open only to the proxy itself.
    OwnHostSubrequest,
    /// The restrictions of a Service's own rule, for a request that another route leads to its pods.
    Producer,
    /// That rule's changes to request headers, which may remove a forged one.
    ProducerHeaders,
    /// Everything after the choice of the backend with this index.
    Forwarding(usize),
}

impl Phase {
    fn includes(self, step: &Step) -> bool {
        match self {
            Phase::ListenerFilter | Phase::Producer | Phase::Subrequest | Phase::OwnHostSubrequest
                if matches!(step.check, Check::Reauthorization) =>
            {
                false
            }
            Phase::ListenerFilter => matches!(step.stage, Stage::Policies | Stage::Access | Stage::Password),
            Phase::Producer => !matches!(step.stage, Stage::Entry | Stage::Redirect),
            Phase::ProducerHeaders => step.owner == Owner::Rule && matches!(step.check, Check::Filter(_)),
            Phase::Admission => true,
            Phase::Settings => step.owner == Owner::Settings,
            Phase::Subrequest => step.stage != Stage::Entry,
            Phase::OwnHostSubrequest => !matches!(step.stage, Stage::Entry | Stage::Access),
            Phase::Forwarding(chosen) => !matches!(step.owner, Owner::Backend(index) if index != chosen),
        }
    }
}

/// What earlier steps have decided for later ones. It passes from each [`Run`] of a request to the next.
#[derive(Clone, Copy, Default)]
pub struct Progress<'t> {
    /// That of the outermost policy. It is sent once all restrictions have admitted the request.
    direct_response: Option<&'t DirectResponse>,
    error_pages: Option<&'t ErrorPages>,
    /// The current step belongs to the Gateway's operator, and not to the route's owner.
    is_at_operator_step: bool,
}

impl<'t> Progress<'t> {
    /// The rule's own error pages, if they apply. They must not serve what the Gateway's operator refuses.
    #[inline]
    pub fn error_pages(&self) -> Option<&'t ErrorPages> {
        self.error_pages.filter(|_| !self.is_at_operator_step)
    }

    /// Whether an earlier run has left work for the next, even if its rule has no steps.
    #[inline]
    pub fn is_pending(&self) -> bool {
        self.direct_response.is_some()
    }
}

/// The position of a request in the plan of its rule.
pub struct Run<'t> {
    context: Context<'t>,
    phase: Phase,
    steps: &'t [Step],
    /// The Gateway's steps, which come before the remaining `steps`.
    inserted: &'t [Step],
    passed: &'t [AppliedPolicy],
    exempt: Option<Owner>,
    /// The method that the current policy has chosen, if it has alternatives.
    chosen: Option<AccessMethod>,
    /// The step that has run last.
    current: Option<&'t Step>,
    progress: Progress<'t>,
}

impl<'t> Run<'t> {
    /// Starts a phase.
    pub fn new(
        table: &'t Table,
        gateway: Option<&'t GatewayPlan>,
        matched: &'t Matched<'t>,
        phase: Phase,
        progress: Progress<'t>,
    ) -> Self {
        let plan = matched.action.plan.as_deref().unwrap_or_else(|| &PLAIN);
        let steps =
            if let Phase::Forwarding(_) | Phase::ProducerHeaders = phase { &plan.forwarding } else { &plan.admission };
        let context = Context { table, gateway, matched };
        Run { context, phase, steps, inserted: &[], passed: &[], exempt: None, chosen: None, current: None, progress }
    }

    /// For a subrequest, skips the policies that have admitted the client's request already.
    pub fn skipping(self, passed: &'t [AppliedPolicy]) -> Self {
        Run { passed, ..self }
    }

    /// What the steps so far have decided.
    pub fn progress(&self) -> Progress<'t> {
        self.progress
    }

    /// Runs checks up to the next need. Returns `None` once the request has passed all steps.
    ///
    /// # Errors
    /// The reply that ends the request.
    pub fn next_need(&mut self, request: &dyn Request) -> Outcome<'t> {
        while let Some(step) = self.inserted.split_off_first().or_else(|| self.steps.split_off_first()) {
            let policy = self.policy(step.owner);
            let is_passed = policy.is_some_and(|policy| self.passed.iter().any(|passed| passed.key == policy.key));
            if is_passed || !self.phase.includes(step) {
                continue;
            }
            self.current = Some(step);
            self.progress.is_at_operator_step = step.owner == Owner::Gateway
                || matches!(step.check, Check::Reauthorization)
                || policy.is_some_and(|policy| policy.scope < PolicyScope::Route);
            if let Some(need) = self.check(step, request)? {
                return Ok(Some(need));
            }
        }
        self.progress.is_at_operator_step = false;
        Ok(None)
    }

    /// Completes the reply that has ended the run. If one of several alternative methods sends a 401, the client must
    /// learn of the other methods: git sends its password only after a `Basic` challenge.
    pub fn offer_alternatives(&self, reply: &mut LocalReply) {
        if let Some(&Step { owner, check: Check::Filter(index), .. }) = self.current
            && let Some(layer) = self.policy(owner)
            && let Some(method @ (AccessMethod::Login | AccessMethod::ExternalAuth)) =
                self.filter(owner, index).and_then(any_of::method_of)
            && self.access(owner).any_of.contains(&method)
            && reply.status == http::StatusCode::UNAUTHORIZED
        {
            any_of::add_challenges(&self.access(owner).any_of, &layer.policy.filters, reply);
        }
    }

    /// What the steps that have not run would reserve. A refused request may still go to an error backend.
    pub fn unreached(&self) -> impl Iterator<Item = Reserved<'t>> {
        self.steps.iter().filter_map(|step| match &step.check {
            Check::Reserve(index) => Reserved::by(self.filter(step.owner, *index)?),
            Check::ReserveHeader(name) => Some(Reserved::header(name)),
            _ => None,
        })
    }

    /// The authorization services that have not admitted a refused request. The request still has the client's values for
    /// their headers.
    pub fn unpassed_services(&self) -> impl Iterator<Item = &'t ExternalAuth> {
        self.current.into_iter().chain(self.steps).filter_map(|step| {
            let Check::Filter(index) = step.check else { return None };
            if let Filter::ExternalAuth(auth) = self.filter(step.owner, index)? { Some(auth) } else { None }
        })
    }

    fn policy(&self, owner: Owner) -> Option<&'t AppliedPolicy> {
        let Owner::Policy(index) = owner else { return None };
        self.context.matched.action.policies.as_ref()?.layers.get(index)
    }

    fn access(&self, owner: Owner) -> &'t AccessRules {
        match (owner, &self.context.matched.action.policies) {
            (Owner::Policy(index), Some(policies)) => policies.access(index),
            _ => AccessRules::none(),
        }
    }

    /// Whether a filter is left out, because the request is exempt or another method decides.
    fn skips(&self, owner: Owner, filter: &Filter) -> bool {
        let is_alternative = |method| self.access(owner).any_of.contains(&method) && self.chosen != Some(method);
        self.exempt == Some(owner) || any_of::method_of(filter).is_some_and(is_alternative)
    }

    fn reserve(&self, owner: Owner, index: usize, request: &dyn Request) -> Option<Need<'t>> {
        let filter = self.filter(owner, index)?;
        // Another scheme in `Authorization` is meant for another method, or for the backend.
        if matches!(filter, Filter::BasicAuth(_)) && self.skips(owner, filter) && !any_of::has_password(request) {
            return None;
        }
        if let Filter::ApiKeys(keys) = filter
            && self.exempt != Some(owner)
            && self.skips(owner, filter)
            && any_of::has_only_token(keys, &self.policy(owner)?.policy.filters, request)
        {
            return Some(Need::Reserve(Reserved::header(&keys.client_header)));
        }
        Reserved::by(filter).map(Need::Reserve)
    }

    fn choose_method(&mut self, owner: Owner, request: &dyn Request) -> Outcome<'t> {
        self.chosen = None;
        let filters = self.policy(owner).map_or(&[][..], |layer| &layer.policy.filters);
        if self.exempt == Some(owner) {
            return Ok(None);
        } else if request.client().is_some_and(|client| any_of::is_denied(filters, client)) {
            return Err(CLIENT_DENIED);
        } else if !exemption::is_challenge(self.context.matched, request) {
            self.chosen = Some(any_of::choose(&self.access(owner).any_of, filters, request)?);
        }
        Ok(None)
    }

    fn check_claims(&self, owner: Owner, request: &dyn Request) -> Option<Need<'t>> {
        if exemption::is_challenge(self.context.matched, request) {
            return Some(Need::Challenge);
        }
        (self.exempt != Some(owner)).then(|| Need::Claims(&self.access(owner).claims))
    }

    fn filter(&self, owner: Owner, index: usize) -> Option<&'t Filter> {
        let action = self.context.matched.action;
        match owner {
            Owner::Gateway => self.context.gateway?.settings.filters.get(index),
            Owner::Settings => action.policies.as_ref()?.settings.get(index),
            Owner::Policy(_) => self.policy(owner)?.policy.filters.get(index),
            Owner::Rule => action.filters.get(index),
            Owner::Backend(backend) => action.backends.get(backend)?.filters.get(index),
        }
    }

    fn check(&mut self, step: &'t Step, request: &dyn Request) -> Outcome<'t> {
        let Context { table, gateway, matched } = self.context;
        match &step.check {
            Check::RedirectWithoutTls(_) if request.has_tls() => Ok(None),
            Check::RedirectIfInsecure(_) if request.is_secure() => Ok(None),
            Check::Filter(index) | Check::RedirectWithoutTls(index) | Check::RedirectIfInsecure(index) => {
                self.check_filter(step.owner, *index, request)
            }
            Check::Reserve(index) => Ok(self.reserve(step.owner, *index, request)),
            Check::ReserveHeader(name) => Ok(Some(Need::Reserve(Reserved::header(name)))),
            Check::Exempt => {
                let access = self.access(step.owner);
                let is_exempt =
                    |policy: &AppliedPolicy| exemption::is_exempt(table, policy.scope, access, matched, request);
                self.exempt = self.policy(step.owner).is_some_and(is_exempt).then_some(step.owner);
                Ok(None)
            }
            Check::StillExempt if exemption::leaves_exemption(table, matched, request) => Err(NOT_EXEMPT),
            Check::StillExempt => Ok(None),
            Check::AnyOf => self.choose_method(step.owner, request),
            Check::Claims => Ok(self.check_claims(step.owner, request)),
            Check::GatewaySteps => {
                if let Some(GatewayPlan { plan, .. }) = gateway {
                    self.inserted = if step.stage == Stage::Forwarding { &plan.forwarding } else { &plan.admission };
                }
                Ok(None)
            }
            Check::Closed => Err(RULE_BROKEN),
            Check::Trace if request.parts().method == http::Method::TRACE => Err(TRACE_DENIED),
            Check::Trace => Ok(None),
            Check::LastSlash => self.context.last_slash(request),
            Check::UnderscoreHeaders => Ok(Some(Need::UnderscoreHeaders)),
            Check::RequestId if gateway.is_some_and(|gateway| gateway.settings.omit_request_id) => Ok(None),
            Check::RequestId => Ok(Some(Need::RequestId)),
            Check::Authorization => Ok(Some(Need::Authorization)),
            Check::Reauthorization => {
                // A request that overrides its method keeps its headers for the policies that come later.
                let is_needed =
                    table.has_header_policies() || InspectedRequest::overrides_method(&request.parts().headers);
                Ok(is_needed.then_some(Need::Reauthorization(HeaderOwner(step.owner))))
            }
            Check::VerifiedMatch => Ok(matched.is_unverified().then_some(Need::VerifiedMatch)),
            Check::IngressHeaders => Ok(Some(Need::IngressHeaders)),
            Check::RuleResult => check::rule_result(request),
            Check::RuleHeaders => Ok(request.evaluated_rules().map(|_| Need::RuleHeaders)),
            Check::RemoveCredentials => Ok(Some(Need::RemoveCredentials)),
            Check::DirectResponse => match self.progress.direct_response {
                Some(_) if matched.action.broken => Err(RULE_BROKEN),
                Some(response) => Err(direct_response(response)),
                None => Ok(None),
            },
        }
    }

    fn check_filter(&mut self, owner: Owner, index: usize, request: &dyn Request) -> Outcome<'t> {
        let Context { table, matched, .. } = self.context;
        let Some(filter) = self.filter(owner, index) else { return Err(RULE_BROKEN) };
        let is_policy = matches!(owner, Owner::Policy(_));
        match filter {
            _ if self.phase == Phase::ProducerHeaders && !matches!(filter, Filter::RequestHeaders(_)) => {
                return Ok(None);
            }
            _ if is_policy && filter.authenticates() && exemption::is_challenge(matched, request) => {
                return Ok(Some(Need::Challenge));
            }
            Filter::ExternalAuth(auth) if self.skips(owner, filter) => return Ok(Some(Need::SkipSubrequest(auth))),
            _ if self.skips(owner, filter) => return Ok(None),
            Filter::ExternalAuth(auth) if is_policy && auth.options.standard.is_none() => {
                let need = if self.access(owner).has_nginx_auth { Need::Subrequest } else { Need::ForwardAuth };
                return Ok(Some(need(auth)));
            }
            Filter::ResponseDefaults(headers) if owner == Owner::Settings => {
                return Ok(Some(Need::PolicyHeaders(headers)));
            }
            Filter::DirectResponse(response) => _ = self.progress.direct_response.get_or_insert(response),
            // A gRPC client cannot read a page, and a broken rule must say so.
            Filter::ErrorPages(pages)
                if !matched.action.broken && !table.is_rpc(matched.action, &request.parts().headers) =>
            {
                self.progress.error_pages.get_or_insert(pages);
            }
            _ => {}
        }
        self.context.check(filter, self.access(owner), request)
    }
}
