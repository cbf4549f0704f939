//! Finds the Service behind an `auth-url` that names the host of an Ingress. A RoutePolicy can ask only a Service.

use meshgate_core::compile::precedence::precedence;
use meshgate_core::snapshot::{BackendTarget, ExternalAuth, Filter, HostPattern, HttpMatch, Key, PathMatch};

use super::hosts::{Class, HostRule};
use super::obstacle::Obstacle;
use super::paths::Path;
use super::source::Source;

const ADVICE: &str = "write the Service's name in auth-url, as in http://proxy.auth.svc.cluster.local:4180/oauth2/auth";

/// Returns the filter with the Service in place of the host. It belongs to an Ingress of `namespace` on `own_host`.
pub fn resolve(
    source: &Source<'_>,
    class: &Class<'_>,
    (namespace, own_host): (&str, &HostPattern),
    auth: &ExternalAuth,
) -> Result<ExternalAuth, Obstacle> {
    let host = if auth.options.local.is_some() { &HostPattern::Exact(auth.host.clone()) } else { own_host };
    let path = auth.path.split('?').next().unwrap_or_default();
    let is_trusted = |rule: &HostRule<'_>| match &auth.options.local {
        Some(local) => local.namespaces.is_empty() || local.namespaces.iter().any(|it| **it == *rule.key.namespace),
        None => *rule.key.namespace == *namespace,
    };
    let Some(rule) = serving_rule(class, host, path).filter(is_trusted) else {
        return Err(Obstacle(format!(
            "auth-url names a host, and it is unclear which Ingress serves its path; copy any restrictions of that one to this \
             Ingress, and then {ADVICE}"
        )));
    };
    let Some(target) = only_service(source, rule, auth.options.tls) else {
        let Key { namespace, name, .. } = rule.key;
        return Err(Obstacle(format!(
            "auth-url leads to Ingress {namespace}/{name}, whose own restrictions and settings a policy would skip; \
             copy those that you need to this Ingress, and then {ADVICE}"
        )));
    };
    let mut resolved = auth.clone();
    (resolved.target, resolved.options.local, resolved.options.tls) = (Some(target.clone()), None, false);
    Ok(resolved)
}

/// The rule that serves a path of a host. Returns `None` if a regex or a header may decide.
fn serving_rule<'c>(class: &Class<'c>, host: &HostPattern, path: &str) -> Option<HostRule<'c>> {
    let asked = Path::Exact(path.to_owned());
    let rules = class.hosts.get(host)?.rules.iter();
    let matches = rules.flat_map(|rule| rule.rule.matches.iter().enumerate().map(move |(index, it)| (rule, index, it)));
    let rivals = matches.filter(|(.., it)| Path::of(&it.path).ok().is_none_or(|path| path.may_overlap(&asked)));
    let (rule, _, HttpMatch { path: declared, headers, .. }) =
        rivals.min_by_key(|(rule, index, it)| precedence(it, rule.route.created, rule.key, rule.index, *index))?;
    let is_certain = match declared {
        PathMatch::Exact(text) => path == text,
        PathMatch::Prefix(text) => format!("{path}/").starts_with(&format!("{}/", text.trim_end_matches('/'))),
        PathMatch::TextPrefix(text) => path.starts_with(text.as_str()),
        _ => false,
    };
    (is_certain && headers.is_empty()).then_some(*rule)
}

/// The Service of a rule that neither restricts nor changes a request without a body.
fn only_service<'c>(source: &Source<'_>, compiled: HostRule<'c>, has_tls: bool) -> Option<&'c BackendTarget> {
    let has_no_effect = |filter: &Filter| match filter {
        Filter::BodySize(_) | Filter::Balancing(_) | Filter::Failover(_) => true,
        Filter::Redirect(redirect) => redirect.unless_tls && has_tls,
        _ => false,
    };
    let [backend] = &compiled.rule.backends[..] else { return None };
    let BackendTarget::Service { service, port } = &backend.target else { return None };
    let is_plain = source.compiled.port(service, *port).is_some_and(|port| port.tls.is_none());
    let is_unchanged = compiled.route.policies.is_empty() && compiled.rule.filters.iter().all(has_no_effect);
    (is_plain && is_unchanged && !compiled.rule.broken).then_some(&backend.target)
}
