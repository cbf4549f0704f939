//! Requests to which the restrictions of a policy do not apply: those that it lists, and ACME challenges.

use http::header::TRANSFER_ENCODING;
use http::{HeaderMap, Method};

use super::need::Request;
use crate::filter::{MatchedPath, apply_rewrite};
use crate::sanitize::path::readings;
use crate::snapshot::{
    AccessRules, Exemption, Filter, HostPattern, PathMatch, PolicyScope, Specificity, covers_host, method_overrides,
};
use crate::table::{Matched, Table};

/// Where HTTP-01 challenges are fetched (RFC 8555 8.3).
pub const CHALLENGES: &str = "/.well-known/acme-challenge/";

/// What exemptions read of a request, apart from its path.
#[derive(Clone, Copy)]
pub(crate) struct ExemptionQuery<'a> {
    pub host: &'a str,
    pub method: &'a str,
    /// The methods that the request's headers ask the backend for.
    pub overrides: &'a [String],
    /// How narrowly the request's route names the host. `None` ignores the route.
    pub route: Option<Specificity>,
}

impl AccessRules {
    /// Whether one of the exemptions selects a request. `scope` is that of their policy.
    pub(crate) fn exempts(&self, scope: PolicyScope, query: ExemptionQuery<'_>, path: &str) -> bool {
        self.exemptions.iter().any(|exemption| exemption.covers(scope, query, path))
    }
}

impl Exemption {
    /// Whether it selects a request. Every way in which a backend may read the path or the method must match.
    pub(crate) fn covers(&self, scope: PolicyScope, query: ExemptionQuery<'_>, path: &str) -> bool {
        let has_paths = self.paths().next().is_some();
        let is_listed = |method: &str| self.methods.iter().any(|listed| listed == method);
        // A route with a wider hostname gets the paths that the exempt application lacks, and belongs to another application.
        let route = query.route.filter(|_| scope < PolicyScope::Route && self.has_all_paths());
        let is_host = |pattern: &String| {
            covers_host(pattern, query.host)
                && route.is_none_or(|route| route <= HostPattern::of_gateway(pattern).specificity())
        };
        (has_paths || !self.hosts.is_empty() || !self.methods.is_empty())
            && (self.methods.is_empty() || is_listed(query.method) && query.overrides.iter().all(|it| is_listed(it)))
            && (!has_paths || self.has_path(path) && readings(path).iter().all(|reading| self.has_path(reading)))
            && (self.hosts.is_empty() || self.hosts.iter().any(is_host))
    }

    /// Its exact paths and its prefixes.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &str> {
        self.exact_paths.iter().chain(&self.path_prefixes).map(String::as_str)
    }

    fn has_all_paths(&self) -> bool {
        self.paths().next().is_none() || self.path_prefixes.iter().any(|prefix| prefix == "/")
    }

    fn has_path(&self, path: &str) -> bool {
        let is_below = |prefix: &String| {
            let rest = path.strip_prefix(prefix.trim_end_matches('/'));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        // A backend that decodes twice would find dots and slashes behind an escaped `%`.
        let is_escaped_twice = ["%252e", "%252f", "%255c"].iter().any(|it| path.to_ascii_lowercase().contains(it));
        !is_escaped_twice
            && (self.exact_paths.iter().any(|exact| exact == path) || self.path_prefixes.iter().any(is_below))
    }
}

/// What the exemptions of one policy mean for a routed request.
#[derive(PartialEq, Eq)]
enum Coverage {
    Unlisted,
    /// An exemption lists the request, but its route does not name the host.
    WiderRoute,
    /// An exemption lists the request, but not the path that a backend would get.
    Rewritten,
    Exempt,
}

fn coverage(
    table: &Table,
    scope: PolicyScope,
    access: &AccessRules,
    matched: &Matched<'_>,
    request: &dyn Request,
) -> Coverage {
    let canonical = request.canonical();
    let parts = request.parts();
    let overrides = &Vec::from_iter(method_overrides(&parts.headers));
    let mut query = ExemptionQuery { host: &canonical.host, method: parts.method.as_str(), overrides, route: None };
    if !access.exempts(scope, query, &canonical.path) {
        return Coverage::Unlisted;
    }
    query.route = table.host_specificity(matched);
    let covers = |path: &str| access.exempts(scope, query, path);
    if !covers(&canonical.path) {
        Coverage::WiderRoute
    } else if covers_rewrites(covers, matched, request) {
        Coverage::Exempt
    } else {
        Coverage::Rewritten
    }
}

/// Whether a request is exempt, both as the client has sent it and as each backend would get it.
pub(crate) fn is_exempt(
    table: &Table,
    scope: PolicyScope,
    access: &AccessRules,
    matched: &Matched<'_>,
    request: &dyn Request,
) -> bool {
    coverage(table, scope, access, matched, request) == Coverage::Exempt
}

/// Why a request is not exempt although an exemption lists it.
pub(crate) fn why_not_exempt(
    table: &Table,
    scope: PolicyScope,
    access: &AccessRules,
    matched: &Matched<'_>,
    request: &dyn Request,
) -> Option<&'static str> {
    match coverage(table, scope, access, matched, request) {
        Coverage::Unlisted | Coverage::Exempt => None,
        Coverage::WiderRoute => Some("the route does not name the exempt host"),
        Coverage::Rewritten => Some("the route rewrites the path to one that is not exempt"),
    }
}

fn covers_rewrites(covers: impl Fn(&str) -> bool, matched: &Matched<'_>, request: &dyn Request) -> bool {
    let canonical = request.canonical();
    let path = request.evaluated_rules().and_then(|rules| rules.path.clone()).unwrap_or_else(|| canonical.path.clone());
    let Some(of_rule) = rewritten(&matched.action.filters, path.clone(), matched.path()) else { return false };
    let mut of_backends =
        matched.action.backends.iter().map(|backend| rewritten(&backend.filters, of_rule.clone(), matched.path()));
    covers(&path) && covers(&of_rule) && of_backends.all(|path| path.is_some_and(|path| covers(&path)))
}

/// Whether a listener filter has exempted a request before routing, and its rule leads out of that exemption.
pub(super) fn leaves_exemption(table: &Table, matched: &Matched<'_>, request: &dyn Request) -> bool {
    let mut before_routing = matched.action.policies.iter().flat_map(|policies| policies.listener_filters());
    before_routing.any(|(policy, access)| why_not_exempt(table, policy.scope, access, matched, request).is_some())
}

/// A path after the rewrites among some filters, unless one refuses it.
pub(crate) fn rewritten(filters: &[Filter], path: String, matched: MatchedPath<'_>) -> Option<String> {
    filters.iter().try_fold(path, |path, filter| match filter {
        Filter::Rewrite(rewrite) => {
            Some(apply_rewrite(rewrite, &path, matched, &mut HeaderMap::new()).ok()?.unwrap_or(path))
        }
        _ => Some(path),
    })
}

/// Whether a request only fetches the one ACME token that its rule declares, from a backend that gets that very path.
pub(super) fn is_challenge(matched: &Matched<'_>, request: &dyn Request) -> bool {
    let canonical = request.canonical();
    let Some(token) = canonical.path.strip_prefix(CHALLENGES) else { return false };
    let is_token = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let is_declared = matches!(
        matched.declared_path(),
        PathMatch::Exact(path) | PathMatch::Prefix(path) | PathMatch::TextPrefix(path) if *path == canonical.path
    );
    let parts = request.parts();
    let is_plain_fetch = matches!(parts.method, Method::GET | Method::HEAD)
        && canonical.query.is_none()
        && canonical.upgrade.is_none()
        && request.declared_length() == 0
        && !parts.headers.contains_key(TRANSFER_ENCODING);
    let of_backends = matched.action.backends.iter().flat_map(|backend| &backend.filters);
    let diverts =
        |filter: &Filter| matches!(filter, Filter::Rewrite(_) | Filter::RequestHeaders(_) | Filter::Mirror(_));
    let is_rewritten = request.evaluated_rules().is_some_and(|rules| rules.path.is_some());
    let is_unchanged = !is_rewritten
        && !matched.action.has_headers_of_route_policy()
        && !matched.action.filters.iter().chain(of_backends).any(diverts);
    is_token && is_declared && is_plain_fetch && is_unchanged && !request.is_from_mesh()
}
