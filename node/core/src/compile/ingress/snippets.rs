//! Gives the rules of an Ingress their request rules: its snippets, the `server-snippet` of each host, and the
//! annotations that need variables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::compile::codes;
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::members::IngressEntry;
use crate::compile::objects::grants::may_use;
use crate::compile::route::routes::RouteOutput;
use crate::compile::world::World;
use crate::filter::modifiable;
use crate::intent::IngressOptions;
use crate::object::{Finding, Meta, ObjectKind};
use crate::snapshot::rules::{
    AfterRewrite, Condition, HeaderAction, HeaderRule, Pattern, Replacement, RequestRules, Statement, Test, UNMATCHED,
};
use crate::snapshot::{BackendTarget, Filter, HostPattern, HttpMatch, PathMatch, PathRewrite, Rewrite, Rule, Timeouts};
use crate::template::{Template, Variable};

/// The maximum size of the request rules of an Ingress. Each of its paths has a copy.
const MAX_SIZE: usize = 1024 * 1024;

const SERVER_SNIPPET: &str = "metadata.annotations[\"nginx.ingress.kubernetes.io/server-snippet\"]";

/// The `server-snippet` that applies to a host.
#[derive(Clone, Copy)]
pub(crate) struct HostSnippet<'a> {
    pub statements: &'a [Statement],
    /// It is that of the Ingress that is being compiled.
    pub is_own: bool,
}

/// Adds the request rules to the finished `rules` of an Ingress, whose fields are in `unit`.
pub(crate) fn attach(
    world: &World,
    (meta, ingress): IngressEntry<'_>,
    (hosts, class): (&BTreeMap<HostPattern, HostSnippet<'_>>, &ClassState),
    rules: &mut Vec<Rule>,
    unit: &mut RouteOutput,
) {
    let options = &*ingress.options;
    let headers = custom_headers(world, meta, options, &mut unit.findings);
    let snippet = options.location_snippet.as_slice();
    // As in ingress-nginx, the `server-snippet` of the controller's ConfigMap follows that of the host.
    let of_class = class.controller.config.as_ref().map_or(&[][..], |(_, it)| it.defaults.server_snippet.as_slice());
    if !hosts.is_empty() {
        add_unmatched(hosts, rules, &mut unit.fields);
    }
    let mut size = 0;
    for rule in rules.iter_mut() {
        // ingress-nginx sends a `permanent-redirect` at once, also without TLS.
        if rule.filters.iter().any(|it| matches!(it, Filter::Redirect(to) if !to.unless_tls))
            && !rule.backends.is_empty()
        {
            rule.filters.retain(|it| !it.is_https_redirect());
        }
        let own = rule.host.as_ref().and_then(|host| hosts.get(host)).map_or(&[][..], |host| host.statements);
        let mut made = RequestRules { host: [own, of_class].concat(), ..RequestRules::default() };
        let is_optional = |it: &Statement| matches!(it, Statement::HeadSize(_) | Statement::Substitute(_));
        made.is_optional = made.host.iter().chain(snippet).all(is_optional);
        if !rule.backends.is_empty() {
            made.path = [snippet, &headers, &options.variable_rules.statements].concat();
            made.path.extend(rewrite_target(options, snippet, rule));
            adapt(&mut made, rule, &meta.object.namespace);
        } else if matches!(path_of(rule), Some(PathMatch::Exact(path)) if path == "/") {
            made.host.extend(app_root(options, made.host.is_empty() && !class.is_migrated));
        }
        set_subdomain(&mut made, rule);
        size += made.host.iter().chain(&made.path).map(Statement::size).sum::<usize>();
        if size > MAX_SIZE {
            break;
        }
        if !made.host.is_empty() || !made.path.is_empty() {
            rule.filters.push(Filter::Rules(Arc::new(made)));
        }
    }
    if size > MAX_SIZE {
        let message = format!(
            "its snippets and headers, repeated for each path and host, exceed {} KiB, so its requests get 500; split \
             the Ingress",
            MAX_SIZE / 1024
        );
        unit.findings.push(codes::RULES_TOO_LARGE.at(&meta.object, "spec.rules", message));
        for rule in rules {
            rule.filters.retain(|filter| !matches!(filter, Filter::Rules(_)));
            rule.broken = true;
        }
    }
}

fn path_of(rule: &Rule) -> Option<&PathMatch> {
    rule.matches.first().map(|one| &one.path)
}

/// Adds the rules for requests that match no path.
fn add_unmatched(hosts: &BTreeMap<HostPattern, HostSnippet<'_>>, rules: &mut Vec<Rule>, fields: &mut Vec<String>) {
    let is_all = |rule: &&Rule| matches!(path_of(rule), Some(PathMatch::Prefix(path)) if path == "/");
    let covered: BTreeSet<HostPattern> = rules.iter().filter(is_all).filter_map(|rule| rule.host.clone()).collect();
    for (host, _) in hosts.iter().filter(|(host, snippet)| snippet.is_own && !covered.contains(host)) {
        let Some(other) = rules.iter().find(|rule| rule.host.as_ref() == Some(host)) else { continue };
        let path = PathMatch::Exact(UNMATCHED.to_owned());
        rules.push(Rule {
            name: None,
            matches: vec![HttpMatch { path, method: None, headers: Vec::new(), query: Vec::new() }],
            filters: Vec::new(),
            backends: Vec::new(),
            timeouts: Timeouts::default(),
            retry: None,
            session: None,
            ..other.clone()
        });
        fields.push(SERVER_SNIPPET.to_owned());
    }
}

/// `rewrite-target` as the last statement. A plain path stays a filter, unless the snippet may skip it or change its
/// input.
fn rewrite_target(options: &IngressOptions, snippet: &[Statement], rule: &mut Rule) -> Option<Statement> {
    if let Some(target) = &options.variable_rules.rewrite_target {
        return Some(Statement::Rewrite(None, target.clone()));
    }
    snippet.iter().find(|it| it.any(&|it| matches!(it, Statement::Rewrite(..) | Statement::Break)))?;
    let target = rule.filters.iter_mut().find_map(|filter| match filter {
        Filter::Rewrite(Rewrite { path, .. }) => path.take(),
        _ => None,
    });
    let PathRewrite::Template(target) = target? else { return None };
    let path = Template::parse(&target).ok()?;
    Some(Statement::Rewrite(None, Replacement { path, query: None, keeps_query: true, then: AfterRewrite::Break }))
}

/// Adds what ingress-nginx writes into a location ahead of the snippet.
fn adapt(rules: &mut RequestRules, rule: &Rule, namespace: &str) {
    // A location with source ranges inherits none from its host, and an allow list ends with `deny all`.
    let has_access = rules.host.iter().chain(&rules.path).any(|it| matches!(it, Statement::Access(..)));
    for filter in rule.filters.iter().filter(|_| has_access) {
        if let Filter::Clients(ranges) = filter {
            let at = if ranges.allow.is_empty() { rules.path.len() } else { 0 };
            rules.path.insert(at, Statement::Access(true, None));
        }
    }
    let (service, port) = match rule.backends.first().map(|backend| &backend.target) {
        Some(BackendTarget::Service { service, port }) => (service.name.to_string(), port.to_string()),
        _ => Default::default(),
    };
    let path = match path_of(rule) {
        Some(PathMatch::Exact(it) | PathMatch::Prefix(it) | PathMatch::TextPrefix(it) | PathMatch::RegexPrefix(it)) => {
            it
        }
        _ => "",
    };
    let upstream = format!("{namespace}-{service}-{port}");
    for (name, value) in [
        ("service_name", service.as_str()),
        ("service_port", &port),
        ("location_path", path),
        ("proxy_host", &upstream),
        ("proxy_upstream_name", &upstream),
    ] {
        if rules.host.iter().chain(&rules.path).any(|it| it.reads(&Variable::named(name))) {
            rules.path.insert(0, Statement::Set(name.to_owned(), Template::literal(value)));
        }
    }
}

/// Sets `$subdomain` to the label that the `*` of a host stands for, if a statement reads it.
fn set_subdomain(rules: &mut RequestRules, rule: &Rule) {
    let is_read = || rules.host.iter().chain(&rules.path).any(|it| it.reads(&Variable::named("subdomain")));
    if matches!(rule.host, Some(HostPattern::WildcardOneLabel(_)))
        && is_read()
        && let Ok(subject) = Template::parse("$host")
    {
        let test = Test::Matches(Pattern::new("^(?<subdomain>[^.]+)".to_owned()));
        rules.host.insert(0, Statement::If(Condition { subject, test, is_negated: false }, Vec::new()));
    }
}

/// `app-root` as in ingress-nginx, unless the plain redirect of its rule will do. That one has no variables, keeps the query
/// and comes after the locations of the host.
fn app_root(options: &IngressOptions, may_be_plain: bool) -> Option<Statement> {
    let root = options.app_root.as_ref().filter(|root| !may_be_plain || root.contains(['$', '?', '#']))?;
    let target = Template::parse(&format!("$scheme://$http_host{root}")).ok()?;
    let test = Test::Equals(Template::literal("/"));
    let condition = Condition { subject: Template::parse("$uri").ok()?, test, is_negated: false };
    Some(Statement::If(condition, vec![Statement::Redirect(302, target)]))
}

/// The response headers in the ConfigMap that `custom-headers` names.
fn custom_headers(world: &World, meta: &Meta, options: &IngressOptions, findings: &mut Vec<Finding>) -> Vec<Statement> {
    let Some(reference) = &options.variable_rules.custom_headers else { return Vec::new() };
    let own = &*meta.object.namespace;
    let (namespace, name) = (reference.namespace.as_deref().unwrap_or(own), reference.name.as_str());
    let field = "metadata.annotations[\"nginx.ingress.kubernetes.io/custom-headers\"]";
    if let Err(why) = may_use(&world.objects, &meta.object, (ObjectKind::ConfigMap, namespace, name)) {
        findings.push(codes::HEADERS_UNUSABLE.at(&meta.object, field, format!("{why}; no header is set")));
        return Vec::new();
    }
    let mut report = |why: &str| {
        findings.push(codes::HEADERS_UNUSABLE.at(&meta.object, field, format!("ConfigMap {namespace}/{name} {why}")));
    };
    let Some(map) = world.objects.config_map(namespace, name) else {
        report("does not exist; no header is set");
        return Vec::new();
    };
    let is_valid = |(name, value): &(&String, &String)| {
        modifiable(name).is_some()
            && Template::parse(Template::literal(value).as_str()).is_ok()
            && !value.trim().contains(['\r', '\n'])
    };
    let (valid, invalid): (Vec<_>, Vec<_>) = map.data.iter().partition(is_valid);
    if let Some((key, _)) = invalid.first() {
        report(&format!("has entries that are not valid headers, which are left out; the first is {key:?}"));
    }
    let rule =
        |(name, value): (&String, &String)| HeaderRule::new(HeaderAction::SetResponse, name, Template::literal(value));
    valid.into_iter().map(rule).map(Statement::Header).collect()
}
