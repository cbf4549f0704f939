//! Compiles one Gateway API route: its parents, policies and status.

use std::borrow::Cow;

use super::backends::ReferenceStyle;
use super::mesh;
use super::parents::{self, AttachResult};
use super::policies::bindings::{self, RoutePolicies};
use super::rules::RuleCompiler;
use crate::compile::diagnostics::status::{
    ACCEPTED, PARTIALLY_INVALID, RESOLVED_REFS, condition_false, condition_true, condition_true_with, status,
};
use crate::compile::gateway::attached_routes::ListenerRef;
use crate::compile::gateway::listeners::served_listener_name;
use crate::compile::matching::regexes::RegexValidator;
use crate::compile::objects::attached::PolicyEffect;
use crate::compile::world::World;
use crate::compile::{Condition, ParentStatus, codes};
use crate::intent::{DEFAULT_GATEWAYS, ParentRef};
use crate::object::{self, Finding, Meta, ObjectKind, ObjectRef, ObjectStatus};
use crate::resource::{Resource, Route};
use crate::snapshot::{Attachment, HostPattern, Key, Kind, Rule, StringMatch, feature};

/// The results of compiling a route or Ingress, other than its resource.
#[derive(Debug, Default)]
pub(crate) struct RouteOutput {
    /// For an Ingress: the hosts whose TLS configuration it depends on.
    pub(crate) hosts: Vec<HostPattern>,
    /// Its findings.
    pub(crate) findings: Vec<Finding>,
    /// Its status, if this controller manages it.
    pub(crate) status: Option<ObjectStatus>,
    /// The listeners that accepted it, each once.
    pub(crate) attached: Vec<ListenerRef>,
    /// For an Ingress: the field that each rule came from.
    pub(crate) fields: Vec<String>,
    /// The attachments that it claims, including those lost in a hostname conflict.
    pub(crate) claims: Vec<Attachment>,
}

/// The reason and message of the first problem, for a condition.
pub(crate) type RouteProblem = Option<(&'static str, String)>;

/// The kinds of routes.
pub(crate) const KINDS: [ObjectKind; 5] =
    [ObjectKind::HttpRoute, ObjectKind::GrpcRoute, ObjectKind::TlsRoute, ObjectKind::TcpRoute, ObjectKind::UdpRoute];

/// The key of the resource of a route or an Ingress.
pub(crate) fn key(object: &ObjectRef) -> Key {
    let kind = match object.kind {
        ObjectKind::GrpcRoute => Kind::GrpcRoute,
        ObjectKind::TlsRoute => Kind::TlsRoute,
        ObjectKind::TcpRoute => Kind::TcpRoute,
        ObjectKind::UdpRoute => Kind::UdpRoute,
        ObjectKind::Ingress => Kind::Ingress,
        _ => Kind::HttpRoute,
    };
    Key { kind, namespace: object.namespace.clone(), name: object.name.clone() }
}

/// Compiles one route. It reads only the objects that the route refers to, and the outcome of hostname conflicts.
pub(crate) fn compile(
    world: &World,
    regexes: &mut RegexValidator,
    meta: &Meta,
    route: &object::Route,
) -> (Option<Resource>, RouteOutput) {
    let mut unit = RouteOutput::default();
    let parents = unit.parents(world, meta, route);
    if parents.results.is_empty() {
        return (None, unit);
    }
    let style =
        if route.parents.iter().all(ParentRef::is_service) { ReferenceStyle::Mesh } else { ReferenceStyle::Route };
    let full_headers = unit.matches_full_headers(world, meta, route, &parents.attachments);
    let (unresolved, broken) = (None, Vec::new());
    let external = world.gateways.external_access(&parents.attachments);
    let mut body = RuleCompiler {
        world,
        meta,
        style,
        external,
        full_headers,
        regexes,
        unit: &mut unit,
        unresolved,
        broken,
        policies: RoutePolicies::of(world, &meta.object),
        pickers: Vec::new(),
        listeners_respond: parents.responding > 0 && parents.responding == parents.places.len(),
    };
    let rules: Vec<Rule> = route.rules.iter().enumerate().map(|(index, rule)| body.rule(index, rule)).collect();
    let RuleCompiler { unresolved, broken, policies, pickers, .. } = body;
    let closed = unit.policy_problems(&meta.object, &parents.effects, &policies.effect);

    let sessions = rules.iter().any(|rule| rule.session.is_some());
    let forwards = parents.attachments.iter().any(|to| world.gateways.forwarding_certificates.contains(&to.gateway));
    let forwards = (forwards && !key(&meta.object).kind.is_layer4()).then_some(feature::CLIENT_CERT);
    let restricted = policies.effect.restricts || parents.effects.iter().any(|effect| effect.restricts);
    let needs = sessions.then_some(feature::SESSION_PERSISTENCE).into_iter().chain(forwards);
    let counts_hops = parents.effects.iter().any(|effect| effect.counts_hops) && !key(&meta.object).kind.is_layer4();
    let needs = needs.chain(parents.effects.iter().any(|it| it.selects_nodes).then_some(feature::NODE_SETS));
    let needs = needs.chain(restricted.then_some(feature::ROUTE_POLICIES));
    let checks_revocation = parents.effects.iter().any(|effect| effect.checks_revocation);
    let needs = needs.chain(checks_revocation.then_some(feature::LISTENER_REVOCATIONS));
    let needs = needs.chain((!pickers.is_empty()).then_some(feature::ENDPOINT_PICKERS));
    let needs = needs.chain(counts_hops.then_some(feature::TRUSTED_HOPS)).collect();
    let is_stand_in = route.is_stand_in;
    let is_served = !is_stand_in || policies.effect.restricts || !broken.is_empty();
    unit.findings.retain(|_| !is_stand_in);
    let resource = (is_served && !parents.attachments.is_empty()).then_some(Resource::Route(Route {
        generation: meta.generation,
        created: meta.created,
        attachments: parents.attachments,
        rules,
        needs,
        policies: policies.bindings,
        pickers,
        ..Route::default()
    }));
    if !is_stand_in && !all_broken(&broken, route.rules.len()) {
        unit.attached = parents.places;
    }
    let conditions = conditions(&parents.results, &closed, unresolved.as_ref(), &broken, route.rules.len());
    let parents = parents.results.into_iter().map(|(parent, _)| parent).collect();
    let key = resource.as_ref().map(|_| key(&meta.object));
    unit.status = Some(ObjectStatus { parents, ..status(meta, key, conditions) });
    (resource, unit)
}

/// Returns whether no rule can be served as declared.
fn all_broken(broken: &[usize], rules: usize) -> bool {
    !broken.is_empty() && broken.len() == rules
}

/// Returns the conditions for each parent. `closed` has the problem with the policies on each. `broken` lists the rules
/// that respond with 500, out of `rules` in total.
fn conditions(
    answers: &[(ParentStatus, RouteProblem)],
    closed: &[RouteProblem],
    unresolved: Option<&(&'static str, String)>,
    broken: &[usize],
    rules: usize,
) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for ((ParentStatus { scope, .. }, refusal), closed) in answers.iter().zip(closed) {
        conditions.push(match refusal {
            Some((reason, message)) => condition_false(scope, ACCEPTED, reason, message),
            None if all_broken(broken, rules) => condition_false(
                scope,
                ACCEPTED,
                "UnsupportedValue",
                "no rule can be served as declared; requests get 500",
            ),
            None => condition_true(scope, ACCEPTED, "Accepted"),
        });
        // RouteConditionPartiallyInvalid is set only on an accepted route, and must begin with "Dropped Rule".
        if refusal.is_none() && !broken.is_empty() && !all_broken(broken, rules) {
            let list: Vec<String> = broken.iter().map(ToString::to_string).collect();
            let message =
                format!("Dropped Rule: requests get 500 from invalid or unsupported rules {}", list.join(", "));
            conditions.push(condition_true_with(scope, PARTIALLY_INVALID, "UnsupportedValue", message));
        }
        conditions.push(match closed.as_ref().or(unresolved) {
            Some((reason, message)) => condition_false(scope, RESOLVED_REFS, reason, message.clone()),
            None => condition_true(scope, RESOLVED_REFS, "ResolvedRefs"),
        });
    }
    conditions
}

/// Returns a route's parents with their indexes in `spec.parentRefs`. Default Gateways are expanded to references.
fn references<'a>(world: &World, route: &'a object::Route) -> Vec<(usize, Cow<'a, ParentRef>)> {
    let mut all = Vec::with_capacity(route.parents.len());
    for (index, reference) in route.parents.iter().enumerate() {
        if reference.name == DEFAULT_GATEWAYS {
            all.extend(world.gateways.defaults().map(|gateway| (index, Cow::Owned(gateway))));
        } else {
            all.push((index, Cow::Borrowed(reference)));
        }
    }
    all
}

/// The combined results of attaching a route to this controller's parents.
#[derive(Default)]
struct ParentResults {
    results: Vec<(ParentStatus, RouteProblem)>,
    attachments: Vec<Attachment>,
    places: Vec<ListenerRef>,
    /// For each of `results`: the effect of the policies and filters of its listeners.
    effects: Vec<PolicyEffect>,
    /// The number of `places` that have a direct response.
    responding: usize,
}

impl ParentResults {
    /// Records the effect of a parent's listeners, before they are added to `places`.
    fn add_effect(&mut self, world: &World, places: &[ListenerRef]) {
        let mut all = PolicyEffect::default();
        for place in places {
            let Some(effect) = world.gateways.effect(&place.0, &place.1) else { continue };
            self.responding += usize::from(effect.responds && !self.places.contains(place));
            all.add(effect.clone());
        }
        self.effects.push(all);
    }
}

impl RouteOutput {
    fn parents(&mut self, world: &World, meta: &Meta, route: &object::Route) -> ParentResults {
        let hosts: Vec<HostPattern> = route.hostnames.iter().map(|name| HostPattern::of_gateway(name)).collect();
        let mut parents = ParentResults::default();
        let references = references(world, route);
        if references.is_empty() {
            let message = "the route names no parent, so it serves nothing; name a Gateway or a Service";
            self.findings.push(codes::NO_PARENT.at(&meta.object, "spec.parentRefs", message));
        }
        for (index, reference) in &references {
            let (index, by_default) = (*index, matches!(reference, Cow::Owned(_)));
            let scope = parents::scope(meta, reference);
            if parents.results.iter().any(|(other, _)| other.scope == scope) {
                continue;
            }
            let parent = ParentStatus { scope, reference: reference.as_ref().clone() };
            let answer = match reference.is_service() && world.objects.mesh {
                true => mesh::attach(&world.objects, meta, reference, index),
                false => {
                    let answer = parents::attach(&world.objects, &world.gateways, (meta, &hosts), reference, index);
                    self.contested(world, meta, index, answer)
                }
            };
            match answer {
                AttachResult::Foreign => {}
                AttachResult::Missing => {
                    let namespace = reference.namespace.as_deref().unwrap_or(&meta.object.namespace);
                    let message = format!(
                        "{} {namespace}/{} does not exist; create it or correct the name",
                        reference.kind, reference.name
                    );
                    let field = format!("spec.parentRefs[{index}].name");
                    self.findings.push(codes::PARENT_NOT_FOUND.at(&meta.object, field, message));
                }
                AttachResult::Taken { attachments, places } => {
                    parents.results.push((parent, None));
                    parents.add_effect(world, &places);
                    // Two references may lead to one listener.
                    add(&mut parents.attachments, attachments);
                    add(&mut parents.places, places);
                }
                AttachResult::Refused { code, field, reason, message } => {
                    let field = if by_default { "spec.useDefaultGateways".to_owned() } else { field };
                    self.findings.push(code.at(&meta.object, field, message.clone()));
                    parents.results.push((parent, Some((reason, message))));
                    parents.add_effect(world, &[]);
                }
            }
        }
        parents
    }
}

impl RouteOutput {
    /// Returns, for each parent, why policies make the route's requests fail, and adds the findings.
    fn policy_problems(
        &mut self,
        route: &ObjectRef,
        parents: &[PolicyEffect],
        own: &PolicyEffect,
    ) -> Vec<RouteProblem> {
        let is_opaque = key(route).kind.is_layer4();
        let problem = |effect: &PolicyEffect| bindings::problem(effect, is_opaque);
        let problems: Vec<RouteProblem> = parents.iter().map(|it| problem(it).or_else(|| problem(own))).collect();
        // A rule that names a missing policy has a finding of its own.
        let reported = self.findings.iter().filter(|finding| finding.code == codes::ROUTE_POLICY_NOT_FOUND.id);
        let reported: Vec<String> = reported.map(|finding| finding.message.clone()).collect();
        let messages = problems.iter().flatten().map(|(_, message)| message).filter(|it| !reported.contains(it));
        self.findings.extend(messages.map(|message| codes::CLOSED_BY_POLICY.at(route, "", message)));
        problems
    }

    /// Returns whether the route's header regexes must match whole values. All parents share the compiled rules, so
    /// the stricter setting wins.
    fn matches_full_headers(&mut self, world: &World, meta: &Meta, route: &object::Route, to: &[Attachment]) -> bool {
        let is_full = |attachment: &&Attachment| world.gateways.matches_full_headers(&attachment.gateway);
        let Some(full) = to.iter().find(is_full) else { return false };
        let mut headers = route.rules.iter().flat_map(|rule| &rule.matches).flat_map(|one| &one.headers);
        if !to.iter().all(|to| is_full(&to)) && headers.any(|header| matches!(header.value, StringMatch::Regex(_))) {
            let message = format!(
                "{} has headerRegexMatch Full, so header expressions must match the whole value on the other parents too",
                full.gateway
            );
            self.findings.push(codes::HEADER_MATCH_DIFFERS.at(&meta.object, "spec.parentRefs", message));
        }
        true
    }

    /// Removes the listeners that a route of the other kind has won. If none is left, the parent rejects the route.
    fn contested(&mut self, world: &World, meta: &Meta, index: usize, answer: AttachResult) -> AttachResult {
        let Some(rivals) = &world.conflicts else { return answer };
        let AttachResult::Taken { mut attachments, mut places } = answer else { return answer };
        self.claims.extend(attachments.iter().cloned());
        let (key, mut refused) = (key(&meta.object), None);
        attachments.retain(|attachment| {
            let Some(winner) = rivals.winner(&key, attachment) else { return true };
            // All of these listeners belong to one parent.
            places.retain(|(owner, name)| served_listener_name(owner, name) != attachment.listener);
            refused.get_or_insert((attachment.listener.clone(), winner));
            false
        });
        let Some((listener, winner)) = refused else { return AttachResult::Taken { attachments, places } };
        let message = format!(
            "{winner} is older and has overlapping hostnames on listener {listener}; an HTTPRoute and a GRPCRoute \
             cannot share a host, so change the hostnames of one"
        );
        let (code, field) = (codes::ROUTE_KIND_CONFLICT, format!("spec.parentRefs[{index}]"));
        if places.is_empty() {
            return AttachResult::Refused { code, field, reason: "HostnameConflict", message };
        }
        self.findings.push(code.at(&meta.object, field, message));
        AttachResult::Taken { attachments, places }
    }
}

/// Appends the items that are not in `all` yet.
fn add<T: PartialEq>(all: &mut Vec<T>, more: Vec<T>) {
    for one in more {
        if !all.contains(&one) {
            all.push(one);
        }
    }
}
