//! Decides whether one rule or target of an AuthorizationPolicy covers all that another covers.

use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{AuthorizationTarget, HostPattern, PathRange, RequestMatch, SourceMatch, TrafficRule};

use super::text;

/// Whether `wide` selects everything that `narrow` selects.
pub fn covers_target(wide: &AuthorizationTarget, narrow: &AuthorizationTarget) -> bool {
    use AuthorizationTarget::{Gateways, Pods};
    match (wide, narrow) {
        (Pods(wide), Pods(narrow)) => is_subset(&wide.requirements, &narrow.requirements),
        (Gateways(wide), Gateways(narrow)) => is_subset(narrow, wide),
        _ => false,
    }
}

/// Whether `wide` matches every client and request that `narrow` matches, on a port that both rules have.
pub fn covers_traffic(wide: &TrafficRule, narrow: &TrafficRule) -> bool {
    covers_clients(wide, narrow) && covers_requests(wide, narrow)
}

fn covers_clients(wide: &TrafficRule, narrow: &TrafficRule) -> bool {
    let has_sources = match (&wide.sources, &narrow.sources) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(wide), Some(narrow)) => covers_each(wide, narrow, covers_source),
    };
    has_sources
        && covers_each(&narrow.not_sources, &wide.not_sources, covers_source)
        && (wide.clients.is_empty() || !narrow.clients.is_empty() && covers_ranges(&wide.clients, &narrow.clients))
        && covers_ranges(&narrow.not_clients, &wide.not_clients)
}

/// Whether the ranges of `wide` together hold every address of `narrow`.
pub fn covers_ranges(wide: &[Cidr], narrow: &[Cidr]) -> bool {
    text::ranges(&[wide, narrow].concat()) == text::ranges(wide)
}

/// Whether each host of `narrow`, which may have a wildcard, is covered by one of `wide`.
pub fn covers_hosts(wide: &[String], narrow: &[String]) -> bool {
    covers_each(wide, narrow, |wide, narrow| HostPattern::of_gateway(wide).covers(&HostPattern::of_gateway(narrow)))
}

fn covers_source(wide: &SourceMatch, narrow: &SourceMatch) -> bool {
    // An IngressClass is in no namespace, so "all namespaces" leaves it out.
    let is_class = narrow.namespace.as_deref() == Some("");
    wide.is_gateway == narrow.is_gateway
        && (wide.namespace == narrow.namespace || wide.namespace.is_none() && !is_class)
        && (wide.name == narrow.name || wide.name.is_none())
}

fn covers_requests(wide: &TrafficRule, narrow: &TrafficRule) -> bool {
    let Some(wide) = wide.http.as_deref() else { return true };
    let Some(RequestMatch { methods, not_methods, paths, not_paths, headers, not_headers, hosts, not_hosts, .. }) =
        narrow.http.as_deref()
    else {
        return false;
    };
    (wide.methods.is_empty() || !methods.is_empty() && is_subset(methods, &wide.methods))
        && (wide.paths.is_empty() || !paths.is_empty() && covers_each(&wide.paths, paths, covers_path))
        && (wide.hosts.is_empty() || !hosts.is_empty() && covers_hosts(&wide.hosts, hosts))
        && covers_hosts(not_hosts, &wide.not_hosts)
        && is_subset(&wide.not_methods, not_methods)
        && covers_each(not_paths, &wide.not_paths, covers_path)
        && is_subset(&wide.headers, headers)
        && is_subset(&wide.not_headers, not_headers)
}

fn covers_path(wide: &PathRange, narrow: &PathRange) -> bool {
    match (wide, narrow) {
        (PathRange::Prefix(prefix), PathRange::Prefix(path) | PathRange::Exact(path)) => {
            path.strip_prefix(prefix.trim_end_matches('/')).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        }
        _ => wide == narrow,
    }
}

/// Whether each item of `narrow` is covered by one item of `wide`.
pub fn covers_each<T>(wide: &[T], narrow: &[T], covers: fn(&T, &T) -> bool) -> bool {
    narrow.iter().all(|narrow| wide.iter().any(|wide| covers(wide, narrow)))
}

/// Whether `whole` has each item of `part`.
pub fn is_subset<T: PartialEq>(part: &[T], whole: &[T]) -> bool {
    part.iter().all(|item| whole.contains(item))
}
