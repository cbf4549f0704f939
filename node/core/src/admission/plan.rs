//! Builds the ordered steps of a rule.
//!
//! A step names a filter by its owner and index. A plan therefore copies no filter, and all rules that have the same
//! kinds of filters in the same places share one.

use std::collections::HashSet;
use std::sync::{Arc, LazyLock};

use http::HeaderName;
use parking_lot::Mutex;

use super::identity;
use super::order::{Group, position, select};
use super::plain::{is_plain_filter, is_plain_plan};
use crate::credential::Reserved;
use crate::filter::MatchedPath;
use crate::sanitize::path::{decoded, hides_dots};
use crate::snapshot::{Backend, Filter, Kind, RateLimitKey, TrafficSettings};
use crate::table::{Action, AppliedPolicies, AppliedPolicy};

/// The plan of the rules that have none of their own. Their requests may still come from another rule's rewrite.
pub(super) static PLAIN: LazyLock<Plan> = LazyLock::new(|| Inputs::default().plan(&Options::default()));

/// The distinct plans. Only the building of a table locks it.
static INTERNED: LazyLock<Mutex<HashSet<Arc<Plan>>>> = LazyLock::new(Mutex::default);

/// The steps of a rule, or those of a Gateway.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Plan {
    /// Before a backend is chosen.
    pub(super) admission: Vec<Step>,
    /// After that.
    pub(super) forwarding: Vec<Step>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Step {
    pub(super) stage: Stage,
    pub(super) owner: Owner,
    pub(super) check: Check,
}

/// The parts of a plan, from which a [`Phase`](super::Phase) selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Stage {
    Entry,
    Policies,
    Redirect,
    Access,
    /// The basic authentication among the access filters.
    Password,
    Admitted,
    Forwarding,
}

/// Whose step it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Owner {
    Gateway,
    /// The merged settings of the policies.
    Settings,
    /// The policy with this index among the rule's layers.
    Policy(usize),
    Rule,
    /// The backend with this index. The step runs only if that one is chosen.
    Backend(usize),
}

/// What a step does. A number is an index among the owner's filters. Other steps carry their own settings.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum Check {
    Filter(usize),
    /// Reserves the filter's credentials and identity headers. It runs even if the filter does not.
    Reserve(usize),
    /// A redirect, only on a connection without TLS.
    RedirectWithoutTls(usize),
    /// A redirect, only if no trusted proxy has terminated TLS either.
    RedirectIfInsecure(usize),
    /// Removes a header that only the policy may set. It runs even if the policy's filters do not.
    ReserveHeader(HeaderName),
    /// Skips the policy's remaining steps for the requests that it exempts.
    Exempt,
    /// Refuses a request that a listener filter has exempted, if the rule rewrites it to a path that is not exempt.
    StillExempt,
    /// Chooses among the policy's alternative methods.
    AnyOf,
    /// The policy's rules on claims.
    Claims,
    /// Runs the steps of the [`GatewayPlan`], which changes without the rule.
    GatewaySteps,
    /// A restriction cannot be enforced.
    Closed,
    /// Refuses the method TRACE.
    Trace,
    /// Redirects a request that lacks only the last slash of the rule's prefix.
    LastSlash,
    UnderscoreHeaders,
    RequestId,
    Authorization,
    /// Repeats the authorization after the owner has set its identity headers.
    Reauthorization,
    /// Refuses a request that has matched by its own value for a header that the rule sets.
    VerifiedMatch,
    IngressHeaders,
    /// The reply and the address lists of request rules, which may be those of another rule.
    RuleResult,
    RuleHeaders,
    RemoveCredentials,
    DirectResponse,
}

/// What shapes a plan besides the rule's filters and policies.
#[derive(Default)]
pub(crate) struct Options {
    /// The filters of the rule and of its backends keep their declared order. Policies still come first.
    pub(crate) declared_order: bool,
}

impl Plan {
    /// The plan of a rule in a route of this kind. Returns `None` if the rule has no steps of its own.
    pub(crate) fn of(action: &Action, route: Kind, options: &Options) -> Option<Arc<Plan>> {
        let inputs = Inputs {
            filters: &action.filters,
            backends: &action.backends,
            policies: action.policies.as_deref(),
            is_broken: action.broken,
            is_ingress: route == Kind::Ingress,
            is_directory: action.ingress.is_directory(),
            refuses_trace: action.refuses_trace(),
            keeps_underscores: action.keeps_underscores(),
            has_gateway_steps: GatewayPlan::applies_to(route),
        };
        let plan = inputs.plan(options);
        (plan != *PLAIN).then(|| intern(plan))
    }
}

fn intern(plan: Plan) -> Arc<Plan> {
    let mut known = INTERNED.lock();
    if let Some(shared) = known.get(&plan) {
        return Arc::clone(shared);
    }
    if known.len() == known.capacity() {
        known.retain(|plan| Arc::strong_count(plan) > 1);
        // As many slots again, so that the cost of this sweep is amortized.
        let in_use = known.len();
        known.reserve(in_use);
    }
    let plan = Arc::new(plan);
    known.insert(Arc::clone(&plan));
    plan
}

/// The settings for all traffic of a Gateway, and the steps of their filters.
#[derive(Debug)]
pub struct GatewayPlan {
    pub(super) settings: TrafficSettings,
    pub(super) plan: Plan,
    replaces_nginx: bool,
    is_plain: bool,
}

impl GatewayPlan {
    /// Whether routes of this kind run its steps. The rules of a listener have the Gateway as their route.
    pub(crate) fn applies_to(route: Kind) -> bool {
        matches!(route, Kind::Ingress | Kind::Gateway)
    }

    /// Whether the Gateway is that of an IngressClass which replaces ingress-nginx.
    #[inline]
    pub fn replaces_nginx(&self) -> bool {
        self.replaces_nginx
    }

    /// The path from which a rewrite takes its groups, if that is another. nginx decodes it, and merges its slashes.
    pub fn path_to_rewrite(&self, path: &str, matched: MatchedPath<'_>) -> Option<String> {
        let MatchedPath::Regex(regex) = matched else { return None };
        let may_differ = self.replaces_nginx && (path.contains('%') || path.contains("//")) && !hides_dots(path);
        may_differ.then(|| decoded(path)).flatten().filter(|decoded| regex.is_match(decoded))
    }

    /// Returns `None` if the Gateway has no steps.
    pub(crate) fn of(settings: Option<&TrafficSettings>, replaces_nginx: bool) -> Option<Self> {
        let settings = settings.cloned().or_else(|| replaces_nginx.then(TrafficSettings::default))?;
        let filters = &settings.filters;
        let mut admission = Steps::new(Stage::Entry, false);
        admission.group(Owner::Gateway, filters, Group::Entry);
        if filters.iter().any(|filter| filter.restricts() && position(filter).0 != Group::Entry) {
            admission.push(Owner::Gateway, Check::Closed);
        }
        if replaces_nginx {
            admission.push(Owner::Gateway, Check::Trace);
        }
        let mut forwarding = Steps::new(Stage::Forwarding, false);
        forwarding.group(Owner::Gateway, filters, Group::Transform);
        let plan = Plan { admission: admission.all, forwarding: forwarding.all };
        let is_plain = is_plain_plan(&plan) && filters.iter().all(is_plain_filter);
        Some(GatewayPlan { settings, plan, replaces_nginx, is_plain })
    }

    /// Whether all its steps are [plain](super::plain).
    pub(crate) fn is_plain(&self) -> bool {
        self.is_plain
    }
}

#[derive(Default)]
struct Inputs<'a> {
    filters: &'a [Filter],
    backends: &'a [Backend],
    policies: Option<&'a AppliedPolicies>,
    is_broken: bool,
    is_ingress: bool,
    is_directory: bool,
    refuses_trace: bool,
    keeps_underscores: bool,
    has_gateway_steps: bool,
}

impl Inputs<'_> {
    fn plan(&self, options: &Options) -> Plan {
        let mut steps = Steps::new(Stage::Entry, options.declared_order);
        self.entry(&mut steps);
        steps.stage = Stage::Policies;
        let mut last_limits = Steps::new(Stage::Policies, false);
        self.restrictions(&mut steps, &mut last_limits);
        steps.stage = Stage::Redirect;
        steps.group(Owner::Rule, self.filters, Group::Redirect);
        steps.stage = Stage::Access;
        steps.push(Owner::Rule, Check::RuleResult);
        steps.group(Owner::Rule, self.filters, Group::Access);
        steps.reauthorize(Owner::Rule, identity::of_filters(self.filters));
        steps.all.append(&mut last_limits.all);
        steps.stage = Stage::Admitted;
        if self.is_ingress || self.identity_headers_from(0).next().is_some() {
            steps.push(Owner::Rule, Check::VerifiedMatch);
        }
        steps.push(Owner::Rule, Check::RemoveCredentials);
        // A listener filter may have a direct response for a rule without any other step.
        steps.push(Owner::Rule, Check::DirectResponse);
        Plan { admission: steps.all, forwarding: self.forwarding(options) }
    }

    fn entry(&self, steps: &mut Steps) {
        if self.keeps_underscores {
            steps.push(Owner::Rule, Check::UnderscoreHeaders);
        }
        if self.is_ingress {
            steps.push(Owner::Rule, Check::RequestId);
        }
        self.all_levels(steps, Group::Entry);
        if self.refuses_trace {
            steps.push(Owner::Rule, Check::Trace);
        }
        // No later filter replies to a client whose certificate is rejected. But it can present none without TLS.
        if let Some(certificate) = self.filters.iter().position(|filter| filter.client_certificate().is_some()) {
            for (index, filter) in self.filters.iter().enumerate() {
                if filter.is_https_redirect() {
                    steps.push(Owner::Rule, Check::RedirectWithoutTls(index));
                }
            }
            steps.push(Owner::Rule, Check::Filter(certificate));
        }
        if self.is_directory {
            steps.push(Owner::Rule, Check::LastSlash);
        }
        steps.group(Owner::Rule, self.filters, Group::Preflight);
        if self.is_ingress {
            steps.push(Owner::Rule, Check::IngressHeaders);
        }
        steps.push(Owner::Gateway, Check::Authorization);
    }

    /// The identity headers of the policy with this index, of the more specific policies and of the rule.
    fn identity_headers_from(&self, first: usize) -> impl Iterator<Item = &str> {
        let policies = self.policies.into_iter().flat_map(AppliedPolicies::layers_with_access).skip(first);
        policies
            .flat_map(|(policy, access)| identity::of_policy(policy, access))
            .chain(identity::of_filters(self.filters))
    }

    /// A group of the Gateway, of the policies' settings and of the rule.
    fn all_levels(&self, steps: &mut Steps, group: Group) {
        if self.has_gateway_steps {
            steps.push(Owner::Gateway, Check::GatewaySteps);
        }
        if let Some(policies) = self.policies {
            steps.group(Owner::Settings, &policies.settings, group);
        }
        steps.group(Owner::Rule, self.filters, group);
    }

    /// The restrictions of each policy, from the least to the most specific. `last_limits` gets the rate limits that
    /// must wait for the rule's own access filters.
    fn restrictions(&self, steps: &mut Steps, last_limits: &mut Steps) {
        let Some(policies) = self.policies else { return };
        if self.is_broken {
            steps.push(Owner::Rule, Check::Closed);
        }
        if policies.listener_filters().any(|(_, access)| !access.exemptions.is_empty()) {
            steps.push(Owner::Gateway, Check::StillExempt);
        }
        // No credentials are requested in plain text if the rule leads to HTTPS. Its other replies are protected.
        for (index, filter) in self.filters.iter().enumerate() {
            if matches!(filter, Filter::Redirect(to) if to.unless_tls || to.scheme.as_deref() == Some("https")) {
                steps.push(Owner::Rule, Check::RedirectIfInsecure(index));
            }
        }
        let authenticates = |layer: &AppliedPolicy| layer.policy.filters.iter().any(identifies_client);
        let last_authentication = policies.layers.iter().rposition(authenticates);
        let mut deferred = Steps::new(Stage::Policies, false);
        let mut claims = Steps::new(Stage::Policies, false);
        for (index, layer) in policies.layers.iter().enumerate() {
            let owner = Owner::Policy(index);
            let filters = &layer.policy.filters;
            if filters.iter().any(|filter| position(filter).0 != Group::Access) {
                steps.push(owner, Check::Closed);
            }
            let access = policies.access(index);
            for name in access.identity_headers() {
                steps.push(owner, HeaderName::try_from(name).map_or(Check::Closed, Check::ReserveHeader));
            }
            let exempt = || {
                (!access.exemptions.is_empty()).then_some(Step { stage: Stage::Policies, owner, check: Check::Exempt })
            };
            steps.all.extend(exempt());
            if !access.any_of.is_empty() {
                steps.push(owner, Check::AnyOf);
            }
            let first = steps.all.len();
            steps.group(owner, filters, Group::Access);
            if !access.any_of.is_empty() {
                // Alternatives may share an identity header, which must not be removed after the chosen method has set it.
                steps.all[first..].sort_by_key(|step| !matches!(step.check, Check::Reserve(_)));
            }
            if !access.claims.is_empty() {
                let place = if authenticates(layer) { &mut *steps } else { &mut claims };
                place.all.extend(exempt().filter(|_| !authenticates(layer)));
                place.push(owner, Check::Claims);
            }
            // A limit by claim, API key or identity header waits for the first policy that finds out who the client is.
            // A more specific owner must not choose the key.
            let is_set_by_now = |limit: &Filter| counts_by_header(limit, policies.identity_headers_up_to(index));
            let own_limits = steps.take_filters(first, filters, None, is_set_by_now);
            let waits_for_rule = |limit: &Filter| counts_by_header(limit, identity::of_filters(self.filters));
            last_limits.all.extend(steps.take_filters(first, filters, exempt(), waits_for_rule));
            let waits_for_policy = |limit: &Filter| {
                counts_by_header(limit, self.identity_headers_from(index))
                    || counts_by_identity(limit) && last_authentication > Some(index) && !authenticates(layer)
            };
            deferred.all.extend(steps.take_filters(first, filters, exempt(), waits_for_policy));
            steps.reauthorize(owner, identity::of_policy(layer, access));
            steps.all.extend(own_limits);
            // Rules on claims wait for the policies of their own level, but for no more specific one: that is another owner's.
            if policies.layers.get(index + 1).is_none_or(|next| next.scope != layer.scope) {
                steps.all.append(&mut claims.all);
            }
        }
        steps.all.append(&mut deferred.all);
    }

    fn forwarding(&self, options: &Options) -> Vec<Step> {
        // A backend's only access filter is the standard `ExternalAuth`.
        let is_enforced = |filter: &Filter| match filter {
            Filter::ExternalAuth(auth) => auth.options.standard.is_some(),
            other => !other.is_guard() && position(other).0 != Group::Access,
        };
        let mut steps = Steps::new(Stage::Forwarding, options.declared_order);
        for (index, backend) in self.backends.iter().enumerate() {
            let owner = Owner::Backend(index);
            if !backend.filters.iter().all(is_enforced) {
                steps.push(owner, Check::Closed);
            }
            for group in [Group::Redirect, Group::Preflight, Group::Access] {
                steps.group(owner, &backend.filters, group);
            }
            if identity::of_filters(&backend.filters).next().is_some() {
                steps.push(owner, Check::Reauthorization);
                steps.push(owner, Check::VerifiedMatch);
            }
            if backend.filters.iter().any(Filter::is_guard) {
                steps.push(owner, Check::RemoveCredentials);
            }
        }
        self.all_levels(&mut steps, Group::Transform);
        steps.push(Owner::Rule, Check::RuleHeaders);
        for (index, backend) in self.backends.iter().enumerate() {
            steps.group(Owner::Backend(index), &backend.filters, Group::Transform);
        }
        steps.all
    }
}

fn identifies_client(filter: &Filter) -> bool {
    matches!(filter, Filter::ApiKeys(_) | Filter::Jwt(_) | Filter::Oidc(_))
}

fn counts_by_identity(filter: &Filter) -> bool {
    matches!(filter, Filter::RateLimit(limit) if limit.key.needs_identity())
}

fn counts_by_header<'t>(filter: &Filter, headers: impl Iterator<Item = &'t str>) -> bool {
    let Filter::RateLimit(limit) = filter else { return false };
    let RateLimitKey::Header(name) = &limit.key else { return false };
    identity::includes(headers, name.as_str())
}

/// A list of steps while it is built.
struct Steps {
    all: Vec<Step>,
    /// The stage of the next step.
    stage: Stage,
    declared_order: bool,
}

impl Steps {
    fn new(stage: Stage, declared_order: bool) -> Self {
        Steps { all: Vec::new(), stage, declared_order }
    }

    fn push(&mut self, owner: Owner, check: Check) {
        self.all.push(Step { stage: self.stage, owner, check });
    }

    /// Adds a checkpoint after an owner, if it has identity headers.
    fn reauthorize<'t>(&mut self, owner: Owner, mut headers: impl Iterator<Item = &'t str>) {
        if headers.next().is_some() {
            self.push(owner, Check::Reauthorization);
        }
    }

    /// Removes the wanted filters of a policy whose steps begin at `first`. If there are any, the policy's step `exempt`
    /// precedes them in the result.
    fn take_filters(
        &mut self,
        first: usize,
        filters: &[Filter],
        exempt: Option<Step>,
        is_wanted: impl Fn(&Filter) -> bool,
    ) -> Vec<Step> {
        let is_taken = |step: &mut Step| matches!(step.check, Check::Filter(at) if is_wanted(&filters[at]));
        let taken = Vec::from_iter(self.all.extract_if(first.., is_taken));
        exempt.filter(|_| !taken.is_empty()).into_iter().chain(taken).collect()
    }

    fn group(&mut self, owner: Owner, filters: &[Filter], group: Group) {
        let declared_order = self.declared_order && matches!(owner, Owner::Rule | Owner::Backend(_));
        for index in select(filters, group, declared_order) {
            let stage = match (self.stage, &filters[index]) {
                (Stage::Access, Filter::BasicAuth(_)) => Stage::Password,
                (Stage::Access, Filter::Redirect(_) | Filter::Rules(_)) => Stage::Redirect,
                (stage, _) => stage,
            };
            if Reserved::by(&filters[index]).is_some() {
                self.all.push(Step { stage, owner, check: Check::Reserve(index) });
            }
            self.all.push(Step { stage, owner, check: Check::Filter(index) });
        }
    }
}
