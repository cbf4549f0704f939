//! Compiles the rules of a Gateway API route: their matches, filters and backends.

use super::backends::{self, BackendError, ReferenceStyle};
use super::inference_pools;
use super::policies::bindings::RoutePolicies;
use super::routes::{RouteOutput, RouteProblem, key};
use super::service_imports::missing_slices;
use crate::compile::codes;
use crate::compile::matching::regexes::{NEVER, RegexValidator};
use crate::compile::objects::attached;
use crate::compile::policy::xbackend;
use crate::compile::world::World;
use crate::intent::{BackendRef, Filter, HttpRule};
use crate::object::Meta;
use crate::route_regex::RegexContext;
use crate::session::default_name;
use crate::snapshot::{
    self, Backend, BackendTarget, ExternalAccess, ExternalAuth, HttpMatch, Mirror, PathMatch, Rule, SessionPersistence,
    StringMatch,
};

/// Compiles the rules of a route.
pub(super) struct RuleCompiler<'a> {
    pub(super) world: &'a World,
    pub(super) meta: &'a Meta,
    /// How its backends are resolved.
    pub(super) style: ReferenceStyle,
    /// What the classes of all its parents allow outside the cluster.
    pub(super) external: ExternalAccess,
    /// Whether header regexes must match the whole value.
    pub(super) full_headers: bool,
    pub(super) regexes: &'a mut RegexValidator,
    pub(super) unit: &'a mut RouteOutput,
    pub(super) unresolved: RouteProblem,
    pub(super) broken: Vec<usize>,
    pub(super) policies: RoutePolicies,
    /// The endpoint pickers of its InferencePools.
    pub(super) pickers: Vec<BackendTarget>,
    /// Whether all of the route's listeners have a direct response.
    pub(super) listeners_respond: bool,
}

impl RuleCompiler<'_> {
    pub(super) fn rule(&mut self, index: usize, rule: &HttpRule) -> Rule {
        let responds = self.policies.add_rule(self.world, &self.meta.object, index, rule) || self.listeners_respond;
        if rule.backends.is_empty()
            && !responds
            && !rule.filters.iter().any(|filter| matches!(filter, Filter::Plain(snapshot::Filter::Redirect(_))))
        {
            let field = format!("spec.rules[{index}].backendRefs");
            let message = "is empty and the rule has no redirect, so requests get 500; check the field's spelling";
            self.unit.findings.push(codes::RULE_WITHOUT_BACKEND.at(&self.meta.object, field, message.to_owned()));
        }
        let mut broken = !rule.unsupported.is_empty();
        for (field, value) in &rule.unsupported {
            let field = if field.starts_with("spec.") { field.clone() } else { format!("spec.rules[{index}].{field}") };
            let message = format!("{value} is not supported, so requests to this rule get 500; remove it");
            self.unit.findings.push(codes::RULE_UNSUPPORTED.at(&self.meta.object, field, message));
        }
        let mut matches = rule.matches.clone();
        for (number, one) in matches.iter_mut().enumerate() {
            broken |= self.replace_invalid_regexes(one, (index, number));
            if self.full_headers {
                // Anchor only what is valid by itself, and check again: anchoring can exceed a limit.
                anchor_header_regexes(one);
                broken |= self.replace_invalid_regexes(one, (index, number));
            }
        }
        if broken {
            self.broken.push(index);
        }
        let (filters, is_closed) = self.filters(&format!("spec.rules[{index}]"), &rule.filters);
        let (backends, is_closed_by_backend) = self.backends(index, rule);
        let is_http = !key(&self.meta.object).kind.is_layer4();
        let session = rule.session.clone().map(|session| self.named(session, rule));
        let session = session.or_else(|| xbackend::session(&self.world.objects, &backends).filter(|_| is_http));
        Rule {
            name: rule.name.clone(),
            matches,
            host: None,
            filters,
            backends,
            timeouts: rule.timeouts,
            retry: rule.retry.clone(),
            session,
            broken: broken || is_closed || is_closed_by_backend,
        }
    }

    /// Gives an unnamed session a default name that is unique to the rule.
    fn named(&self, session: SessionPersistence, rule: &HttpRule) -> SessionPersistence {
        if !session.name.is_empty() {
            return session;
        }
        let matches = || format!("{:?}", rule.matches);
        let name = default_name(&key(&self.meta.object), &rule.name.clone().unwrap_or_else(matches));
        SessionPersistence { name, ..session }
    }

    /// Replaces invalid regexes with [`NEVER`]. Returns whether there were any.
    fn replace_invalid_regexes(&mut self, one: &mut HttpMatch, (rule, number): (usize, usize)) -> bool {
        let mut bad = false;
        let field = || format!("spec.rules[{rule}].matches[{number}]");
        match &mut one.path {
            PathMatch::Regex(pattern) => {
                bad |= self.replace_invalid_regex(pattern, RegexContext::Path, || field() + ".path.value")
            }
            PathMatch::RegexPrefix(pattern) => {
                bad |= self.replace_invalid_regex(pattern, RegexContext::PathPrefix, || field() + ".path.value");
            }
            PathMatch::Rpc(rpc) => {
                for (name, part) in [(&mut rpc.service, "service"), (&mut rpc.method, "method")] {
                    if let Some(StringMatch::Regex(pattern)) = name {
                        bad |= self.replace_invalid_regex(pattern, RegexContext::Path, || {
                            format!("{}.method.{part}", field())
                        });
                    }
                }
            }
            PathMatch::Exact(_) | PathMatch::Prefix(_) | PathMatch::TextPrefix(_) => {}
        }
        for (values, name) in [(&mut one.headers, "headers"), (&mut one.query, "queryParams")] {
            for (index, value) in values.iter_mut().enumerate() {
                if let StringMatch::Regex(pattern) = &mut value.value {
                    bad |= self.replace_invalid_regex(pattern, RegexContext::Value, || {
                        format!("{}.{name}[{index}].value", field())
                    });
                }
            }
        }
        bad
    }

    fn replace_invalid_regex(&mut self, pattern: &mut String, place: RegexContext, field: impl Fn() -> String) -> bool {
        let Some(problem) = self.regexes.problem(pattern, place) else { return false };
        let message = format!(
            "the regular expression {pattern:?} is invalid: {problem}; this match gets no requests, and requests to \
             the rule's other matches get 500"
        );
        self.unit.findings.push(codes::REGEX_INVALID.at(&self.meta.object, field(), message));
        NEVER.clone_into(pattern);
        true
    }

    /// Resolves the backends of a rule, and returns whether one of their filters closes it.
    fn backends(&mut self, index: usize, rule: &HttpRule) -> (Vec<Backend>, bool) {
        let (mut resolved, mut is_closed) = (Vec::with_capacity(rule.backends.len()), false);
        for (number, reference) in rule.backends.iter().enumerate() {
            let at = format!("spec.rules[{index}].backendRefs[{number}]");
            let target = match inference_pools::is_named_by(reference) {
                true => self.pool(&at, reference),
                false => self.target(&at, reference, self.style),
            };
            let (filters, closes) = self.filters(&at, &reference.filters);
            // A policy cannot be bound to one backend.
            is_closed |= closes || reference.filters.iter().any(|filter| filter.policy().is_some());
            resolved.push(Backend { target, weight: reference.weight, filters });
        }
        (resolved, is_closed)
    }

    /// Resolves the references in the filters of the rule or backend at the field path `at`. A mirror whose backend
    /// does not resolve sends no copies (HTTPRequestMirrorFilter.backendRef).
    ///
    /// Also returns whether the rule is closed, because the reference of an access filter does not resolve.
    fn filters(&mut self, at: &str, declared: &[Filter]) -> (Vec<snapshot::Filter>, bool) {
        let (mut filters, mut is_closed) = (Vec::with_capacity(declared.len()), false);
        for filter in declared {
            match filter {
                Filter::Plain(filter) => filters.push(filter.clone()),
                Filter::Mirror { index, backend, denominator, numerator } => {
                    let field = format!("{at}.filters[{index}].requestMirror.backendRef");
                    let target = self.target(&field, backend, self.style);
                    let (denominator, numerator) = (*denominator, *numerator);
                    filters.push(snapshot::Filter::Mirror(Mirror { target, denominator, numerator, request: None }));
                }
                Filter::ExternalAuth { index, backend, filter } => {
                    let field = format!("{at}.filters[{index}].externalAuth.backendRef");
                    let target = self.target(&field, backend, ReferenceStyle::Route);
                    is_closed |= matches!(target, BackendTarget::Invalid { .. });
                    // An older peer would ask the service as it does for an Ingress.
                    self.policies.effect.restricts = true;
                    let filter = ExternalAuth { target: Some(target), ..filter.clone() };
                    filters.push(snapshot::Filter::ExternalAuth(filter));
                }
                Filter::Policy { index, name } => {
                    let policy = attached::policy_name(&self.meta.object.namespace, name);
                    if self.world.objects.named(&policy).is_none() {
                        let field = format!("{at}.filters[{index}].extensionRef.name");
                        let message = attached::not_found(&policy);
                        self.unit.findings.push(codes::ROUTE_POLICY_NOT_FOUND.at(&self.meta.object, field, message));
                        is_closed = true;
                    }
                }
            }
        }
        (filters, is_closed)
    }

    fn target(&mut self, at: &str, reference: &BackendRef, style: ReferenceStyle) -> BackendTarget {
        let from = (self.meta.object.kind, &*self.meta.object.namespace);
        let resolved = backends::resolve_external(self.world, from, reference, style, &self.external);
        if let Some(message) = resolved.as_ref().ok().and_then(|it| missing_slices(&self.world.objects, it)) {
            self.unit.findings.push(codes::IMPORT_WITHOUT_SLICES.at(&self.meta.object, format!("{at}.name"), message));
        }
        resolved.unwrap_or_else(|problem| self.invalid(at, problem))
    }

    fn pool(&mut self, at: &str, reference: &BackendRef) -> BackendTarget {
        match inference_pools::resolve(self.world, &self.meta.object, reference) {
            Ok((target, picker)) => {
                let picker = picker.filter(|picker| !self.pickers.contains(picker));
                self.pickers.extend(picker);
                target
            }
            Err(problem) => self.invalid(at, problem),
        }
    }

    /// Reports a reference that does not resolve.
    fn invalid(&mut self, at: &str, problem: BackendError) -> BackendTarget {
        let field = format!("{at}{}", problem.field);
        self.unit.findings.push(problem.code.at(&self.meta.object, field, problem.message.clone()));
        self.unresolved.get_or_insert((problem.reason, problem.message));
        BackendTarget::Invalid { reason: problem.reason.to_owned() }
    }
}

/// Makes header regexes match whole values. The anchors are part of the pattern, so peers of every version obey them.
fn anchor_header_regexes(one: &mut HttpMatch) {
    for header in &mut one.headers {
        if let StringMatch::Regex(pattern) = &mut header.value {
            *pattern = format!(r"\A(?:{pattern})\z");
        }
    }
}
