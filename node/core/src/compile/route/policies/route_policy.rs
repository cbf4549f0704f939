//! Compiles one RoutePolicy: its targets, its references and its status.

use std::sync::Arc;

use super::{Ancestor, Inputs, PolicyOutput, TargetProblem, users};
use crate::admission;
use crate::compile::codes::{self, Code};
use crate::compile::diagnostics::status::{needs_current_crd, with_advice};
use crate::compile::objects::attached::{self, PolicyEffect};
use crate::compile::route::backends::{self, ReferenceStyle};
use crate::compile::route::routes::RouteProblem;
use crate::intent::PolicyTarget;
use crate::object::{self, Finding, Meta, ObjectKind, ObjectRef, Spec, TargetSelector};
use crate::resource::{self, Resource};
use crate::snapshot::{self, ErrorPage, ExternalAccess, ExternalAuth, Filter, PageContent};

/// The reason in the status of a route whose policy cannot be enforced.
pub(super) const NOT_ENFORCEABLE: &str = "PolicyNotEnforceable";

const NEWER_FIELDS: &str = "https.redirect, defaultMaxBodySize and maxConcurrentRequests";

/// Resolves the references of one policy.
pub(super) struct Resolver<'a> {
    pub(super) inputs: Inputs<'a>,
    pub(super) meta: &'a Meta,
    /// What all classes that serve the policy allow outside the cluster; `None` if no class serves it.
    pub(super) access: Option<ExternalAccess>,
    /// See [`snapshot::AccessRules::plain_providers`].
    pub(super) plain_providers: Vec<String>,
    pub(super) output: PolicyOutput,
    /// The first reference that does not resolve.
    unresolved: RouteProblem,
    /// The first reason why a restriction cannot be enforced.
    broken: Option<String>,
}

impl Resolver<'_> {
    /// Reports a reference that does not resolve, but that the policy can do without.
    pub(super) fn report(&mut self, code: Code, field: &str, reason: &'static str, message: String) {
        self.unresolved.get_or_insert_with(|| (reason, format!("{field}: {message}")));
        self.output.findings.push(code.at(&self.meta.object, field, message));
    }

    /// Reports a reference without which a restriction cannot be enforced.
    pub(super) fn close(&mut self, code: Code, field: &str, reason: &'static str, message: &str) {
        self.broken.get_or_insert_with(|| format!("{field}: {message}"));
        self.report(code, field, reason, format!("{message}; until then, requests that the policy covers get 500"));
    }

    /// The filters, in the order in which they run.
    fn filters(&mut self, policy: &object::RoutePolicy) -> Vec<Filter> {
        let mut filters: Vec<Filter> =
            policy.filters.iter().filter_map(|filter| self.with_backend(filter, policy)).collect();
        filters.extend(policy.basic_auth.as_ref().and_then(|auth| self.basic_auth(auth)));
        filters.extend(policy.api_keys.as_ref().and_then(|keys| self.api_keys(keys)));
        let jwt = policy.jwt.as_ref().and_then(|jwt| self.jwt(jwt));
        filters.extend(match &policy.oidc {
            Some(oidc) => self.oidc(oidc, jwt),
            None => jwt.map(Filter::Jwt),
        });
        filters.sort_by_key(admission::position);
        filters
    }

    /// Gives `externalAuth` its backend. Returns `None`, and closes the policy, if that does not resolve.
    fn with_backend(&mut self, filter: &Filter, policy: &object::RoutePolicy) -> Option<Filter> {
        let Filter::ExternalAuth(auth) = filter else { return Some(filter.clone()) };
        let reference = policy.auth_backend.as_ref()?;
        let from = (ObjectKind::RoutePolicy, &*self.meta.object.namespace);
        let access = self.access.clone().unwrap_or_default();
        match backends::resolve_external(self.inputs.world, from, reference, ReferenceStyle::Route, &access) {
            Ok(target) => Some(Filter::ExternalAuth(ExternalAuth { target: Some(target), ..auth.clone() })),
            Err(error) => {
                let field = format!("spec.externalAuth.backendRef{}", error.field);
                self.close(error.code, &field, error.reason, &error.message);
                None
            }
        }
    }

    /// The error pages. One whose backend does not resolve is left out.
    fn error_pages(&mut self, policy: &object::RoutePolicy) -> Vec<ErrorPage> {
        let from = (ObjectKind::RoutePolicy, &*self.meta.object.namespace);
        let access = self.access.clone().unwrap_or_default();
        let mut pages = Vec::new();
        for (index, (page, backend)) in policy.error_pages.iter().enumerate() {
            let resolve = |to| backends::resolve_external(self.inputs.world, from, to, ReferenceStyle::Route, &access);
            match backend.as_ref().map(resolve) {
                None => pages.push(page.clone()),
                Some(Ok(target)) => pages.push(ErrorPage { content: PageContent::Backend(target), ..page.clone() }),
                Some(Err(error)) => {
                    let field = format!("spec.errorPages[{index}].backendRef{}", error.field);
                    self.report(error.code, &field, error.reason, error.message);
                }
            }
        }
        pages
    }
}

pub(super) fn compile(inputs: Inputs<'_>, meta: &Meta, policy: &object::RoutePolicy) -> PolicyOutput {
    let (name, mut output) = (&meta.object, PolicyOutput::default());
    let (ancestors, access) = ancestors(inputs, meta, policy, &mut output);
    let broken = policy.broken.clone();
    let mut resolver = Resolver { inputs, meta, access, plain_providers: Vec::new(), output, unresolved: None, broken };
    let (filters, mut settings) = (resolver.filters(policy), policy.settings.clone());
    settings.error_pages.extend(resolver.error_pages(policy));
    let broken = resolver.broken.is_some() || filters.len() < policy.filters.len() + required_filters(policy);
    let mut access = policy.access.clone();
    access.plain_providers.append(&mut resolver.plain_providers);
    let needs = policy.needs.clone();
    let compiled = resource::RoutePolicy { generation: meta.generation, filters, settings, broken, access, needs };

    let problem = match (&resolver.broken, compiled.key_sources().iter().find(|it| has_no_keys(inputs, it))) {
        (Some(why), _) => Some((NOT_ENFORCEABLE, format!("{name} cannot be enforced, so requests get 500: {why}"))),
        (None, Some(source)) => {
            Some(("KeysUnavailable", format!("{name} has no keys from {} yet, so no token of it is valid", source.url)))
        }
        (None, None) => None,
    };
    let Resolver { mut output, unresolved, broken, .. } = resolver;
    let needs_http = snapshot::feature::needs_http(&policy.needs)
        || attached::authenticates(policy)
        || policy.filters.iter().any(Filter::needs_termination);
    output.effect = Some(PolicyEffect {
        restricts: compiled.restricts(),
        responds: policy.settings.redirect.is_some()
            || policy.filters.iter().any(|it| matches!(it, Filter::DirectResponse(_))),
        needs_http: needs_http.then(|| name.clone()),
        problem,
        ..PolicyEffect::default()
    });
    output.resources.push((attached::policy_key(name), Resource::RoutePolicy(Arc::new(compiled))));
    let invalid = broken.map(|why| ("Invalid", format!("{why}; requests get 500 until this is fixed")));
    let ancestors = ancestors.into_iter().map(|ancestor| {
        let is_layer4 = ["TCPRoute", "TLSRoute", "UDPRoute"].contains(&ancestor.reference.kind.as_str());
        let closes = (needs_http && is_layer4)
            .then(|| ("Invalid", "this policy needs HTTP, so the route refuses all connections".to_owned()));
        let refusal = ancestor.refusal.or_else(|| invalid.clone()).or(closes);
        Ancestor { refusal, unresolved: unresolved.clone(), reference: ancestor.reference }
    });
    output.report_with(meta, ancestors, |scope| needs_current_crd(scope, policy.newer_fields, NEWER_FIELDS));
    if let Some(status) = &mut output.status {
        let advised = status.conditions.drain(..).map(|it| with_advice(it, policy.misleading.as_deref()));
        status.conditions = advised.collect();
    }
    output
}

/// The number of authentication filters that a policy declares. A JWT and a login make one.
fn required_filters(policy: &object::RoutePolicy) -> usize {
    let tokens = policy.jwt.is_some() || policy.oidc.is_some();
    [policy.basic_auth.is_some(), policy.api_keys.is_some(), tokens].into_iter().filter(|has| *has).count()
}

fn has_no_keys(inputs: Inputs<'_>, source: &snapshot::KeySource) -> bool {
    inputs.key_problems.contains_key(&source.key)
}

/// Returns the policy's targets, then the served objects that name it, and what all of their classes allow.
fn ancestors(
    inputs: Inputs<'_>,
    meta: &Meta,
    policy: &object::RoutePolicy,
    output: &mut PolicyOutput,
) -> (Vec<Ancestor>, Option<ExternalAccess>) {
    let (mut ancestors, mut servers) = (Vec::new(), Vec::new());
    for (index, target) in policy.targets.iter().chain(&policy.selected_targets).enumerate() {
        let problem = check_target(inputs, &meta.object, target).map(|found| servers.extend(found)).err();
        // A selector may also match the objects of other controllers, and canaries.
        if index < policy.targets.len() || problem.is_none() {
            ancestors.push(output.target(meta, index, target, problem));
        }
    }
    output.findings.extend(unused_selectors(inputs, meta, &policy.selectors));
    for user in inputs.world.objects.policy_links.of(&meta.object) {
        let found = users::servers(inputs, user);
        ancestors.extend((!found.is_empty()).then(|| Ancestor::of_object(user)));
        servers.extend(found);
    }
    if ancestors.is_empty() && policy.selectors.is_empty() {
        let message = "the policy has no target, and nothing that meshgate serves names it, so it has no effect";
        output.findings.push(codes::ROUTE_POLICY_UNUSED.at(&meta.object, "spec.targetRefs", message));
    }
    if ancestors.is_empty() && policy.newer_fields.are_used() {
        // Only an ancestor's entry can hold the condition that reveals the loss of these fields.
        let refusal = Some(("NotUsed", "nothing that meshgate serves uses it".to_owned()));
        ancestors.push(Ancestor { refusal, ..Ancestor::of_object(&meta.object) });
    }
    (ancestors, servers.into_iter().map(|(_, access)| access).reduce(|all, one| all.common(&one)))
}

/// Reports the selectors that match nothing that meshgate serves.
fn unused_selectors(inputs: Inputs<'_>, meta: &Meta, selectors: &[TargetSelector]) -> Vec<Finding> {
    let is_unused = |(index, selector): (usize, &TargetSelector)| {
        let kind = selector.kind;
        let of_kind = inputs.world.objects.in_namespace(kind, &meta.object.namespace);
        let mut selected = of_kind.filter(|object| selector.selects(&object.meta));
        selected.all(|object| users::servers(inputs, &object.meta.object).is_empty()).then(|| {
            let message = format!("no {} that meshgate serves in this namespace has these labels", kind.name());
            codes::SELECTOR_UNUSED.at(&meta.object, format!("spec.targetSelectors[{index}]"), message)
        })
    };
    selectors.iter().enumerate().filter_map(is_unused).collect()
}

/// Returns the servers of a target, or why the policy does not apply to it.
fn check_target(
    inputs: Inputs<'_>,
    policy: &ObjectRef,
    target: &PolicyTarget,
) -> Result<Vec<users::Server>, TargetProblem> {
    let fail = |part, reason, message| Err(TargetProblem { code: codes::ROUTE_POLICY_TARGET, part, reason, message });
    let Some(name) = target.object(&policy.namespace).filter(|name| users::is_target(name.kind)) else {
        let message = format!(
            "the kind {} of the group {:?} is not supported; name a Gateway, ListenerSet, route or Ingress",
            target.kind, target.group
        );
        return fail(".kind", "Invalid", message);
    };
    let objects = &inputs.world.objects;
    let Some(object) = users::declared(objects, &name) else {
        return fail(".name", "TargetNotFound", format!("{name} does not exist; create it or correct the name"));
    };
    if let Some(section) = target.section.as_deref().filter(|_| name.kind != ObjectKind::Ingress) {
        let sections: Vec<&str> = attached::sections(object).collect();
        if !sections.contains(&section) {
            let what = if name.kind.is_route() { "rule" } else { "listener" };
            let has = if sections.is_empty() { "none with a name".to_owned() } else { sections.join(", ") };
            let then = if attached::restricts(objects, policy) { ". Until then all its requests get 500" } else { "" };
            let message =
                format!("{name} has no {what} named {section}, so the policy did not attach; it has {has}{then}");
            return fail(".sectionName", "TargetNotFound", message);
        }
    }
    if matches!(&object.spec, Spec::Ingress(ingress) if ingress.options.canary.is_some()) {
        let then = if attached::restricts(objects, policy) { ". Until then the canary gets no requests" } else { "" };
        let message = format!("{name} is a canary, to which the policies of its main Ingress apply; target that{then}");
        return fail(".name", "Invalid", message);
    }
    let servers = users::servers(inputs, &name);
    if servers.is_empty() {
        let message =
            format!("meshgate does not serve {name}, so the policy has no effect; check its class or parents");
        return fail(".name", "TargetNotFound", message);
    }
    Ok(servers)
}
