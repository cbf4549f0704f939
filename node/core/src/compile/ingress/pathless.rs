//! The rule for a host without paths. It matches only the requests that its filters act on.

use crate::compile::matching::regexes::NEVER;
use crate::intent::IngressOptions;
use crate::snapshot::{Backend, BackendTarget, ErrorBackend, Filter, PathMatch, Rule, StringMatch, ValueMatch};

/// Sends the requests that pass the rule's filters to the class's default backend, or without one to 404. That backend
/// is the rule's fallback, so it never answers an `auth-url`. A restricting RoutePolicy (`has_policy`) acts on all requests.
pub(super) fn finish(
    rule: &mut Rule,
    options: &IngressOptions,
    default_backend: Option<BackendTarget>,
    has_policy: bool,
) {
    if !has_policy {
        narrow(rule, options);
    }
    if rule.matches.iter().any(|one| matches!(one.path, PathMatch::Prefix(_))) {
        rule.backends.push(Backend { target: BackendTarget::no_paths(), weight: 1, filters: Vec::new() });
        let fallback = |target| ErrorBackend { target, service_name: String::new(), service_port: String::new() };
        rule.filters.extend(default_backend.map(|target| Filter::Fallback(Box::new(fallback(target)))));
    }
}

/// Leaves the requests that no annotation acts on to the default backends. Even if the rule then matches nothing, it
/// keeps wildcards off the host.
fn narrow(rule: &mut Rule, options: &IngressOptions) {
    let acts = |filter: &Filter| match filter {
        Filter::Redirect(redirect) => !redirect.unless_tls,
        Filter::Cors(_) => true,
        Filter::BodySize(_) => false,
        other => other.is_guard(),
    };
    let has_rules = !options.location_snippet.is_empty() || options.variable_rules != Default::default();
    let redirects = rule.filters.iter().any(|filter| matches!(filter, Filter::Redirect(_)));
    if rule.broken || has_rules || rule.filters.iter().any(acts) || redirects && !options.server_snippet.is_empty() {
        return;
    }
    for one in &mut rule.matches {
        if redirects {
            // The proxy sets this header before it routes.
            let (name, value) = ("x-forwarded-proto".to_owned(), StringMatch::Exact("http".to_owned()));
            one.headers.push(ValueMatch { name, value });
        } else {
            one.path = PathMatch::Regex(NEVER.to_owned());
        }
    }
}
