//! The rule for a host without paths. It has filters but no backend, so it should match only what it can respond to.

use crate::compile::matching::regexes::NEVER;
use crate::intent::IngressOptions;
use crate::snapshot::{Filter, PathMatch, Rule, StringMatch, ValueMatch};

/// Leaves the requests that no annotation acts on to the default backends. Even if the rule then matches nothing, it
/// keeps wildcards off the host.
pub(super) fn narrow(rule: &mut Rule, options: &IngressOptions) {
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
