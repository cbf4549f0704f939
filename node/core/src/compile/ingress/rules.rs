//! Compiles an Ingress into a route on the listeners of its class.

use std::collections::BTreeSet;

use super::access;
use super::canaries;
use super::client_certificates::ClientChecks;
use super::default_backend;
use super::differences::Comparison;
use super::host_tls;
use super::host_wide::HostWideEffects;
use super::inherit;
use super::policies;
use super::snippets;
use super::upstream::{self, UpstreamFilters};
use crate::compile::diagnostics::status::{
    ACCEPTED, PROGRAMMED, RESOLVED_REFS, condition_false, condition_true, status,
};
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::members::{self, IngressEntry, gateway_key, key};
use crate::compile::ingress_class::older_peers;
use crate::compile::ingress_class::paths::{
    as_on_regex_host, common_start, host, on_path, other_way, path_match, prefix, stand_in,
};
use crate::compile::matching::regexes::{NEVER, RegexValidator};
use crate::compile::objects::attached;
use crate::compile::policy::backend_tls;
use crate::compile::route::backends::{self, ReferenceStyle};
use crate::compile::route::routes::{self, RouteOutput};
use crate::compile::world::World;
use crate::compile::{Condition, codes};
use crate::intent::{BackendRef, HttpsRedirect, IngressPath, IngressPathType, IngressTls};
use crate::object::{Ingress, Meta, ObjectKind, ObjectStatus};
use crate::resource::{Resource, Route};
use crate::route_regex::RegexContext;
use crate::snapshot::{
    Attachment, Backend, BackendTarget, Filter, HostPattern, HttpMatch, Key, Listener, PathMatch, PathRewrite,
    Protocol, Redirect, RouteHost, Rule, SessionPersistence, feature,
};

/// Compiles an Ingress. It serves nothing if its class got no address, and is ignored if its class belongs to another
/// controller.
pub(crate) fn compile(
    world: &World,
    regexes: &mut RegexValidator,
    meta: &Meta,
    ingress: &Ingress,
) -> (Option<Resource>, RouteOutput) {
    let class = match members::class_of(&world.objects, (meta, ingress)) {
        Ok(class) => world.classes.get(&gateway_key(class)),
        Err(finding) => return (None, RouteOutput { findings: vec![*finding], ..RouteOutput::default() }),
    };
    let Some(class) = class else { return Default::default() };
    let (resource, mut unit) = match ingress.options.canary {
        Some(_) => (None, canaries::validate(world, class, gateway_key(&class.meta), regexes, meta, ingress)),
        None => {
            let (served, findings) = inherit::with_defaults(&class.controller, meta, ingress);
            let (mut resource, mut unit) = route(world, class, regexes, (meta, &served));
            let comparison = Comparison { world, class, meta, ingress };
            if let Some(Resource::Route(route)) = &mut resource {
                route.ingress = comparison.behavior(&route.rules);
                route.ingress.inherited = inherit::inherited(&ingress.options, &served.options);
                unit.findings.extend(comparison.auth_protocol(&route.rules));
            }
            unit.findings.extend(comparison.findings());
            inherit::finish(&class.controller, resource.as_mut());
            policies::apply(world, class, meta, resource.as_mut(), &mut unit);
            unit.findings.extend(findings);
            (resource, unit)
        }
    };
    unit.findings.extend(class.tls.findings(&world.objects, (meta, ingress)));
    unit.findings.extend(backend_tls::trusted_by(&world.objects, (meta, ingress)).1);
    unit.findings.extend(backend_tls::presented_by(&world.objects, (meta, ingress)).1);
    (resource, unit)
}

/// Compiles an Ingress that is not a canary.
fn route(
    world: &World,
    class: &ClassState,
    regexes: &mut RegexValidator,
    (meta, ingress): IngressEntry<'_>,
) -> (Option<Resource>, RouteOutput) {
    let mut unit = RouteOutput::default();
    let whole = HostWideEffects::read(world, class, (meta, ingress), &mut unit.findings);
    let (declared, ingress) = (ingress, &*whole.ingress);
    let clients = ClientChecks::read(world, class, (meta, ingress), &mut unit.findings);
    let mut body = IngressRuleCompiler {
        world,
        meta,
        ingress,
        class,
        auth_filters: access::authentication(world, class, (meta, ingress), &mut unit.findings),
        upstream: UpstreamFilters::new(world, class, (meta, &ingress.options), &mut unit.findings),
        unit,
        rules: Vec::new(),
        unresolved: None,
    };
    let paths = body.paths(declared);
    let mut hosts: BTreeSet<HostPattern> = paths.iter().map(|path| host(path)).collect();
    body.pathless_hosts(&mut hosts);
    body.undeclared_hosts(&mut hosts);
    body.app_root(&hosts);
    let others = body.other_hosts(&hosts);
    for path in paths {
        let first = body.rules.len();
        body.serve(regexes, path, whole.is_closed(path));
        body.share_with_canary(regexes, path, declared);
        body.guard_other_spellings(path, first);
        body.check_literal_path(path);
    }
    if let Some(backend) = &ingress.default_backend {
        let first = body.rules.len();
        body.default_backend(&hosts, backend, clients.is_empty() && whole.snippets.is_empty());
        body.rules[first..].iter_mut().for_each(|rule| rule.broken |= whole.is_any_closed());
    }
    snippets::attach(world, (meta, ingress), (&whole.snippets, class), &mut body.rules, &mut body.unit);
    hosts.extend(others);
    let gateway = &gateway_key(&class.meta);
    let mut attachments = attachments(gateway, class, &hosts);
    if class.per_host_listeners {
        older_peers::expand_attachments(&mut attachments, &class.tls);
    }
    let IngressRuleCompiler { mut unit, mut rules, unresolved, .. } = body;
    unit.hosts.extend(hosts);
    clients.apply(&mut rules);
    attachments.extend(host_tls::finish(world, class, (meta, ingress), &rules, &mut unit));
    let resource = (!attachments.is_empty() && !rules.is_empty()).then(|| {
        Resource::Route(Route {
            generation: meta.generation,
            created: meta.created,
            attachments,
            rules,
            needs: ingress.options.session.iter().map(|_| feature::SESSION_PERSISTENCE).collect(),
            ..Route::default()
        })
    });
    let status = status(meta, resource.as_ref().map(|_| key(meta)), conditions(unresolved, resource.is_some()));
    let borrowed = members::is_borrowed(&world.objects, &class.meta, ingress);
    // The original class of an Ingress that was restored from the snapshot is unknown, so it gets no status.
    unit.status = (!borrowed && ingress.options.recalled.is_none())
        .then(|| ObjectStatus { gateway: Some(gateway.clone()), ..status });
    (resource, unit)
}

/// The conditions of an Ingress. `unresolved` is its first backend reference that does not resolve.
fn conditions(unresolved: routes::RouteProblem, is_served: bool) -> Vec<Condition> {
    let mut conditions = vec![
        condition_true("", ACCEPTED, "Accepted"),
        match unresolved {
            Some((reason, message)) => condition_false("", RESOLVED_REFS, reason, message),
            None => condition_true("", RESOLVED_REFS, "ResolvedRefs"),
        },
    ];
    if !is_served {
        conditions.push(condition_false(
            "",
            PROGRAMMED,
            "Invalid",
            "the Ingress has no rules, or its class has no address",
        ));
    }
    conditions
}

/// Attaches the hosts to each listener that can serve them. They are not narrowed to the TLS hosts, because a rule's
/// host must equal one of its attachment's hosts.
fn attachments(gateway: &Key, class: &ClassState, hosts: &BTreeSet<HostPattern>) -> Vec<Attachment> {
    let on = |listener: &Listener| {
        let meets = |host: &&HostPattern| listener.protocol == Protocol::Http || class.tls.overlaps(host);
        let hosts: Vec<RouteHost> = hosts.iter().filter(meets).cloned().map(RouteHost::named).collect();
        (!hosts.is_empty()).then(|| Attachment { gateway: gateway.clone(), listener: listener.name.clone(), hosts })
    };
    class.listeners.iter().filter_map(on).collect()
}

struct IngressRuleCompiler<'a> {
    world: &'a World,
    meta: &'a Meta,
    ingress: &'a Ingress,
    class: &'a ClassState,
    /// The authentication filters. `Err` means that no client can authenticate.
    auth_filters: Result<Vec<Filter>, ()>,
    upstream: UpstreamFilters,
    unit: RouteOutput,
    rules: Vec<Rule>,
    unresolved: routes::RouteProblem,
}

impl<'a> IngressRuleCompiler<'a> {
    /// Adds all hosts that no Ingress names to those of a default backend, unless that leads around a restriction.
    /// ingress-nginx adds them only to an Ingress without hosts, and so does a class that stands in for it.
    fn undeclared_hosts(&mut self, hosts: &mut BTreeSet<HostPattern>) {
        let is_for_all = hosts.is_empty() || hosts.contains(&HostPattern::Any);
        match default_backend::bypassed(&self.world.objects, (self.meta, self.ingress)).filter(|_| !is_for_all) {
            Some(other) => {
                let message = format!(
                    "{other} restricts access to the same Service, so the default backend serves only the hosts of this \
                     Ingress"
                );
                self.unit.findings.push(codes::DEFAULT_BACKEND_LIMITED.at(
                    &self.meta.object,
                    "spec.defaultBackend",
                    message,
                ));
            }
            None if self.class.is_migrated && !is_for_all => {}
            None => hosts.extend(self.ingress.default_backend.is_some().then_some(HostPattern::Any)),
        }
    }

    /// Adds the default backend for the Ingress's hosts and for all hosts that no Ingress names. It skips hosts where
    /// another Ingress has a catch-all rule, so that an older default backend cannot win against that rule.
    fn default_backend(&mut self, hosts: &BTreeSet<HostPattern>, backend: &BackendRef, may_share: bool) {
        let field = "spec.defaultBackend";
        let taken = |host: &&HostPattern| self.class.taken_from(self.meta, host);
        // One rule for all hosts works only if no host is taken or needs an HTTPS redirect.
        if may_share && !hosts.iter().any(|host| taken(&host) || self.to_https(host).is_some()) {
            return self.rule(field, field, None, prefix("/"), backend);
        }
        for host in hosts.iter().filter(|host| !taken(host)).collect::<Vec<_>>() {
            self.rule(field, field, Some(host.clone()), prefix("/"), backend);
            if let Some(rule) = self.rules.last_mut() {
                rule.name = Some(Rule::DEFAULT_BACKEND.to_owned());
            }
        }
    }

    /// Adds the hosts of rules without paths to `hosts`. Without a default backend, their requests pass the Ingress's
    /// filters and then go to the class's default backend.
    fn pathless_hosts(&mut self, hosts: &mut BTreeSet<HostPattern>) {
        let ingress = self.ingress;
        for (field, name) in &ingress.options.pathless_hosts {
            let host = HostPattern::of_ingress(name);
            let is_new = hosts.insert(host.clone());
            if !is_new || ingress.default_backend.is_some() || self.class.taken_from(self.meta, &host) {
                continue;
            }
            self.rule_to(field, Some(host), prefix("/"), Vec::new());
            if let Some(rule) = self.rules.last_mut() {
                let has_policy = attached::is_restricted(&self.world.objects, &self.meta.object);
                super::pathless::finish(
                    rule,
                    &ingress.options,
                    upstream::class_backend(self.world, self.class),
                    has_policy,
                );
            }
        }
    }

    /// Returns the paths, except those on an alias that is a host in another Ingress's rules.
    fn paths(&mut self, declared: &Ingress) -> Vec<&'a IngressPath> {
        let mut lost = BTreeSet::new();
        let keeps = |path: &&IngressPath| {
            let owner = if path.alias { self.class.owner(self.meta, &host(path)) } else { None };
            let kept = owner.is_none();
            lost.extend(owner.map(|owner| (host(path), owner)));
            kept
        };
        let paths = self.ingress.paths.iter().filter(keeps).collect();
        // If the alias comes from another Ingress, that one gets the finding.
        lost.retain(|(name, _)| declared.paths.iter().any(|path| host(path) == *name));
        for (host, owner) in lost {
            let field = "metadata.annotations[\"nginx.ingress.kubernetes.io/server-alias\"]";
            let message = format!("{owner} has the host {host} in its rules and keeps it; remove the alias");
            self.unit.findings.push(codes::ALIAS_TAKEN.at(&self.meta.object, field, message));
        }
        paths
    }

    /// Adds the rule for a path. If `is_closed`, its requests get 500.
    fn serve(&mut self, regexes: &mut RegexValidator, path: &IngressPath, is_closed: bool) {
        let (matching, is_readable) = self.path(regexes, path);
        let below = format!("{}.backend", path.field);
        self.rule(&below, &path.field, Some(host(path)), matching, &path.backend);
        if let Some(rule) = self.rules.last_mut() {
            rule.broken |= is_closed || !is_readable;
        }
    }

    /// On a host with regex paths, gives a restricted path what it covers in ingress-nginx, such as `/Admin`. Its rules
    /// begin at `first`.
    fn guard_other_spellings(&mut self, path: &IngressPath, first: usize) {
        let declared = path_match(self.ingress, path);
        let is_needed = self.class.has_expressions(&host(path)) && self.restricts_access();
        let Some(wider) = as_on_regex_host(&declared).filter(|_| is_needed) else { return };
        let mut copies = self.rules[first..].to_vec();
        copies.retain(|rule| rule.matches.iter().all(|it| it.path == declared));
        copies.iter_mut().flat_map(|rule| &mut rule.matches).for_each(|it| it.path = wider.clone());
        self.rules.extend(copies);
        self.unit.fields.resize(self.rules.len(), path.field.clone());
    }

    /// Reports a path that ingress-nginx treats as a regex only because another Ingress on its host enables them.
    fn check_literal_path(&mut self, path: &IngressPath) {
        let is_shared = self.class.is_migrated && !path.alias && self.class.has_expressions(&host(path));
        if !is_shared || self.ingress.options.regex || as_on_regex_host(&path_match(self.ingress, path)).is_none() {
            return;
        }
        let effect = if path.path.contains(['(', '[', '*', '+', '?', '|', '$', '{', '\\']) {
            "as a regular expression"
        } else if self.restricts_access() {
            return;
        } else {
            "in any case and with any ending"
        };
        let message = format!(
            "is matched literally; ingress-nginx matches it {effect}, because another Ingress enables regular \
             expressions on its host. For that, add use-regex: \"true\", and use pathType: ImplementationSpecific"
        );
        self.unit.findings.push(codes::REGEX_DIFFERS.at(&self.meta.object, format!("{}.path", path.field), message));
    }

    /// Returns a path's match and whether its requests may be served. Reports invalid regexes and differences from
    /// ingress-nginx.
    fn path(&mut self, regexes: &mut RegexValidator, path: &IngressPath) -> (PathMatch, bool) {
        let matching = path_match(self.ingress, path);
        let field = format!("{}.path", path.field);
        if self.ingress.options.regex && path.path_type == IngressPathType::Exact {
            let message = "pathType Exact matches exactly; ingress-nginx would treat this path as a regular \
                expression at the start of the request path. Use ImplementationSpecific for that";
            let field = format!("{}.pathType", path.field);
            self.unit.findings.push(codes::REGEX_DIFFERS.at(&self.meta.object, field, message));
        }
        let PathMatch::RegexPrefix(expression) = &matching else { return (matching, true) };
        if let Some(problem) = regexes.problem(expression, RegexContext::PathPrefix) {
            // Fail closed: restricted requests must not fall through to a shorter, unrestricted path.
            let (instead, then) = match self.restricts_access() {
                true => {
                    let start = common_start(expression);
                    let then = format!("this Ingress restricts access, so paths that begin with {start} get 500");
                    ((stand_in(expression), false), then)
                }
                false => ((PathMatch::Regex(NEVER.to_owned()), true), "the path matches no requests".to_owned()),
            };
            let message = format!("the regular expression {expression:?} is invalid: {problem}; {then}");
            self.unit.findings.push(codes::REGEX_INVALID.at(&self.meta.object, field, message));
            return instead;
        }
        if let Some(other) = self.class.with_literal_path(&host(path)).filter(|_| !self.class.is_migrated) {
            let message = format!(
                "the paths of {other} on the same host are matched literally; ingress-nginx would treat them as \
                 regular expressions, because this Ingress enables them"
            );
            self.unit.findings.push(codes::REGEX_DIFFERS.at(&self.meta.object, field, message));
        }
        (matching, true)
    }

    /// Returns whether the Ingress restricts access.
    fn restricts_access(&self) -> bool {
        let is_open = self.auth_filters.as_ref().is_ok_and(Vec::is_empty);
        let by_address = self.ingress.options.filters.iter().any(|filter| matches!(filter, Filter::Clients(_)));
        let by_policy = attached::is_restricted(&self.world.objects, &self.meta.object);
        self.ingress.options.broken
            || self.ingress.options.restricts_by_snippet()
            || !is_open
            || by_address
            || by_policy
    }

    /// `app-root`: the exact path `/` of each host is redirected, before any other rule.
    fn app_root(&mut self, hosts: &BTreeSet<HostPattern>) {
        let Some(root) = &self.ingress.options.app_root else { return };
        for host in hosts {
            let path = Some(PathRewrite::Full(root.clone()));
            let redirect = Filter::Redirect(Redirect { path, status: 302, ..Redirect::default() });
            let filters = self.to_https(host).into_iter().chain([redirect]).collect();
            self.unit.fields.push("metadata.annotations[\"nginx.ingress.kubernetes.io/app-root\"]".to_owned());
            self.push(Some(host.clone()), PathMatch::Exact("/".to_owned()), filters, Vec::new());
        }
    }

    /// `from-to-www-redirect`: redirects the `www.` counterpart of each host to that host, unless some Ingress serves
    /// the counterpart. Returns the added hosts.
    fn other_hosts(&mut self, hosts: &BTreeSet<HostPattern>) -> Vec<HostPattern> {
        let mut others = Vec::new();
        for host in hosts.iter().filter(|_| self.ingress.options.www) {
            let Some(other) = other_way(host).filter(|other| !hosts.contains(other)) else { continue };
            let HostPattern::Exact(hostname) = host.clone() else { continue };
            if self.class.is_served(self.meta, &other) {
                continue;
            }
            let redirect = Redirect { hostname: Some(hostname), status: 308, ..Redirect::default() };
            self.unit
                .fields
                .push("metadata.annotations[\"nginx.ingress.kubernetes.io/from-to-www-redirect\"]".to_owned());
            self.push(Some(other.clone()), prefix("/"), vec![Filter::Redirect(redirect)], Vec::new());
            others.push(other);
        }
        others
    }

    /// Returns the redirect to HTTPS, if one applies. As in ingress-nginx, the default is to redirect hosts that have a
    /// certificate. A certificate from another namespace does not by itself enable the redirect.
    fn to_https(&self, host: &HostPattern) -> Option<Filter> {
        let wanted = match self.ingress.options.https {
            HttpsRedirect::Never => false,
            HttpsRedirect::Always => true,
            HttpsRedirect::WithTls => {
                let named = |tls: &IngressTls| {
                    let mut names = tls.hosts.iter().chain(&tls.aliases);
                    tls.hosts.is_empty() || names.any(|name| HostPattern::of_ingress(name).covers(host))
                };
                let own = self.ingress.tls.iter().any(named)
                    || self.class.tls.has_default() && !self.ingress.tls.is_empty() && *host != HostPattern::Any
                    || self.class.expects_default_certificate(&self.meta.object.namespace, host);
                let is_ours = |key: &Key| key.namespace == self.meta.object.namespace;
                let counts = |(host, certificates): (&HostPattern, &[Key])| {
                    own || (*host != HostPattern::Any && certificates.iter().any(is_ours))
                };
                (self.class.serves_tls() || self.class.is_tls_offloaded) && self.class.tls.covering(host).any(counts)
            }
        };
        let scheme = Some("https".to_owned());
        wanted.then(|| Filter::Redirect(Redirect { scheme, status: 308, unless_tls: true, ..Redirect::default() }))
    }

    fn comparison(&self) -> Comparison<'a> {
        Comparison { world: self.world, class: self.class, meta: self.meta, ingress: self.ingress }
    }

    /// Adds a rule. `below` is the field path of the backend, and `field` that of the rule.
    fn rule(&mut self, below: &str, field: &str, host: Option<HostPattern>, path: PathMatch, backend: &BackendRef) {
        let from = (ObjectKind::Ingress, &*self.meta.object.namespace);
        let by_target_port = self.comparison().by_target_port(backend);
        let backend = by_target_port.as_ref().unwrap_or(backend);
        let target =
            backends::resolve_external(self.world, from, backend, ReferenceStyle::Ingress, &self.class.external);
        let target = target.unwrap_or_else(|problem| {
            let field = format!("{below}{}", problem.field);
            self.unit.findings.push(problem.code.at(&self.meta.object, field, problem.message.clone()));
            self.unresolved.get_or_insert((problem.reason, problem.message));
            BackendTarget::Invalid { reason: problem.reason.to_owned() }
        });
        self.comparison().check_protocol(below, &target, &mut self.unit.findings);
        self.rule_to(field, host, path, vec![Backend { target, weight: backend.weight, filters: Vec::new() }]);
        if let Some(rule) = self.rules.last_mut() {
            rule.filters.extend(self.upstream.of(backend));
        }
    }

    /// Adds a rule with the Ingress's filters.
    fn rule_to(&mut self, field: &str, host: Option<HostPattern>, path: PathMatch, backends: Vec<Backend>) {
        let options = &self.ingress.options;
        let redirect = self
            .to_https(host.as_ref().unwrap_or(&HostPattern::Any))
            .filter(|_| !self.class.controller.stays_plain(&path));
        let cors = options.cors.clone().map(Filter::Cors);
        let locks = self.auth_filters.iter().flatten().cloned();
        let filters = options.filters.iter().filter_map(|filter| on_path(filter, &path));
        let filters = redirect.into_iter().chain(filters).chain(locks).chain(cors).collect();
        let filters = access::on_path(options, &path, filters);
        self.unit.fields.push(field.to_owned());
        self.push(host, path, filters, backends);
    }

    /// Splits the last rule's requests with a canary.
    fn share_with_canary(&mut self, regexes: &mut RegexValidator, path: &IngressPath, declared: &Ingress) {
        // Under an alias, a path has the same canary as under its own host.
        let among = if path.alias { &declared.paths[..] } else { std::slice::from_ref(path) };
        let mut names = among.iter().filter(|own| own.field == path.field && (!own.alias || *own == path));
        let Some((canary, target)) = names.find_map(|own| canaries::of(self.world, self.class, self.meta, own)) else {
            return;
        };
        let (Some(rule), Some(field)) = (self.rules.pop(), self.unit.fields.pop()) else { return };
        self.rules.extend(canaries::share(rule, canary, target, regexes));
        self.unit.fields.resize(self.rules.len(), field);
    }

    /// Returns the session persistence for a path. By default the cookie is scoped to that path, because other paths
    /// may use the same cookie name for other backends.
    fn session(&self, path: &PathMatch) -> Option<SessionPersistence> {
        let mut session = self.ingress.options.session.clone()?;
        if let Some(cookie) = session.cookie.as_mut().filter(|cookie| cookie.path.is_empty()) {
            cookie.path = match path {
                PathMatch::Exact(path) | PathMatch::Prefix(path) | PathMatch::TextPrefix(path) => path.clone(),
                _ => "/".to_owned(),
            };
        }
        Some(session)
    }

    fn push(&mut self, host: Option<HostPattern>, path: PathMatch, filters: Vec<Filter>, backends: Vec<Backend>) {
        let session = if backends.is_empty() { None } else { self.session(&path) };
        self.rules.push(Rule {
            name: None,
            matches: vec![HttpMatch { path, method: None, headers: Vec::new(), query: Vec::new() }],
            host,
            filters,
            backends,
            timeouts: upstream::timeouts(self.ingress.options.timeouts),
            retry: None,
            session,
            broken: self.ingress.options.broken || self.auth_filters.is_err(),
        });
    }
}
