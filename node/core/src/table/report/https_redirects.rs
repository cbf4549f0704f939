//! Finds the hosts that a policy redirects to an HTTPS listener on which they have no route.

use std::collections::BTreeSet;

use super::backend_paths::Placement;
use super::unprotected::{Bypass, BypassKind};
use crate::snapshot::{Filter, HostPattern, Key, Kind, Protocol};
use crate::table::Table;

impl Table {
    /// One finding for each plain match with such a host.
    pub(super) fn redirects_without_route(&self, placements: &[Placement<'_>]) -> Vec<Bypass> {
        let is_secure = |placement: &Placement<'_>| placement.listener.listener.protocol == Protocol::Https;
        let secure = placements.iter().filter(|it| is_secure(it)).map(|it| (it.gateway, &it.host));
        let (exact, wider): (BTreeSet<(&Key, &HostPattern)>, BTreeSet<_>) =
            secure.partition(|(_, host)| matches!(host, HostPattern::Exact(_)));
        let finding = |placement: &Placement<'_>| {
            let (gateway, route) = (placement.gateway, &placement.candidate.rule.route);
            let HostPattern::Exact(host) = &placement.host else { return None };
            let is_redirected = !is_secure(placement)
                && route.kind != Kind::Ingress
                && placement.action().redirects_only_tls_hosts()
                && placement.action().filters.iter().any(Filter::is_https_redirect)
                && self.serves_https(gateway, host);
            let has_route = || {
                exact.contains(&(gateway, &placement.host))
                    || wider.iter().any(|(other, pattern)| *other == gateway && pattern.covers(&placement.host))
            };
            if !is_redirected || has_route() {
                return None;
            }
            let message = format!(
                "a policy redirects {host} to HTTPS, where {gateway} has no route for it; attach this route to the \
                 HTTPS listener too, or give it a RoutePolicy with https.redirect: Never"
            );
            Bypass::at(route, BypassKind::LockedOut, "spec.parentRefs".to_owned(), message)
        };
        placements.iter().filter_map(finding).collect()
    }
}
