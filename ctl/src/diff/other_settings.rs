//! Compares by a digest the fields and kinds of resources that the rest of the comparison does not know.
//!
//! The resource types are non-exhaustive, so the Rust compiler does not point out a new field. A field or kind that is
//! not listed here counts as a difference. List it once the comparison describes it, or if it has no effect on traffic.

use std::collections::BTreeSet;

use meshgate_core::resource::{
    AuthorizationPolicy, ClusterNetworkPolicy, EgressPolicy, Gateway, Pod, Resource, Route, RoutePolicy, Service,
};
use meshgate_core::snapshot::{AuthorizationRules, AuthorizationTarget, GatewayAddress};

use super::changes::Changes;
use super::config::Config;
use super::text;
use crate::output::diff::ChangeKind;

/// The name of the digest in the report.
pub const NAME: &str = "other settings";

/// The fingerprint of the fields that are not listed, or `None` if they are as in `$blank`.
macro_rules! unlisted {
    ($value:expr, $blank:expr; $($($field:ident).+),+) => {{
        let blank = $blank;
        let mut rest = blank.clone();
        rest.clone_from($value);
        $(rest.$($field).+.clone_from(&blank.$($field).+);)+
        (rest != blank).then(|| text::fingerprint(&rest))
    }};
}

/// Records the differences. Gateways and routes may be renamed, so their digests are compared for each request instead.
pub fn compare(before: &Config, after: &Config, changes: &mut Changes) {
    for key in BTreeSet::from_iter(before.resources.keys().chain(after.resources.keys())) {
        let digests = [before, after].map(|side| match &**side.resources.get(key)? {
            Resource::Gateway(_) | Resource::Route(_) => None,
            resource => digest(resource),
        });
        if digests[0] != digests[1] {
            changes.add_general(ChangeKind::Setting, format!("{NAME} of {}", text::reference(key)), digests);
        }
    }
}

/// The digest of what the comparison does not know about a resource, if any of it is set.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn digest(resource: &Resource) -> Option<String> {
    let fingerprint = match resource {
        Resource::Gateway(gateway) => unlisted!(
            gateway, Gateway::new(GatewayAddress::Captured, Vec::new());
            generation, address, listeners, tls_hosts, client_certificate, parameters,
            options.trusted_hops, options.log_fields, options.node_selector, options.network_identity,
            options.replaces_nginx, options.moved_hosts, options.generates_request_id
        ),
        Resource::Route(route) => unlisted!(
            route, Route::default();
            generation, created, attachments, rules, needs, policies, pickers,
            ingress.request_buffering, ingress.cookie.omits_same_site, ingress.cookie.has_expires, ingress.directories,
            ingress.is_unlogged, ingress.inherited, ingress.http1_rules, ingress.http2_rules
        ),
        Resource::Service(service) => unlisted!(
            service, Service::default();
            ports, udp, affinity, distribution, internal_local, cluster_ips, retry, exposure, selector, http_ports,
            endpoint_wait, sleep, picker
        ),
        Resource::Pod(pod) => unlisted!(pod, Pod::default(); workload, exclusions, host_addresses, foreign_policy),
        // `restrictions` spells the fields of `access` that it does not know.
        Resource::RoutePolicy(policy) => unlisted!(
            policy, RoutePolicy::default();
            generation, filters, broken, access, needs,
            settings.timeouts, settings.retry, settings.compression, settings.response_headers, settings.error_pages,
            settings.backend, settings.request_buffering, settings.session_cookie, settings.rewrite, settings.redirect,
            settings.request_headers, settings.response_templates, settings.success_headers, settings.response_body,
            settings.max_head_size, settings.refuses_trace, settings.has_nginx_cors, settings.uses_unverified_tls,
            settings.hidden_errors, settings.keeps_underscores, settings.standby, settings.https_redirect,
            settings.https_redirect_status, settings.hsts, settings.default_body_size, settings.rate_limit_status,
            settings.has_rate_limit_headers, settings.is_logged, settings.backend_protocol
        ),
        Resource::AuthorizationPolicy(policy) => unlisted!(
            policy, AuthorizationPolicy::new(AuthorizationTarget::Gateways(Vec::new()), AuthorizationRules::default());
            target, rules.denies, rules.rules, rules.further_gateways, rules.classes, audit, needs
        ),
        Resource::ClusterNetworkPolicy(policy) => unlisted!(
            policy, ClusterNetworkPolicy::default();
            tier, priority, namespaces, pods, ingress, egress, audit
        ),
        Resource::EgressPolicy(policy) => unlisted!(policy, EgressPolicy::default(); pods, allow, audit),
        // The types of these kinds cannot get fields.
        Resource::Certificate(_)
        | Resource::Endpoints(_)
        | Resource::TrustBundle(_)
        | Resource::TlsHost(_)
        | Resource::Namespace(_)
        | Resource::NetworkPolicy(_)
        | Resource::NamespaceMesh(_) => None,
        // Requests show the default policies.
        Resource::ClassDefaults(_) => None,
        // These kinds hold what the leader has observed, which is not configuration.
        Resource::KeySet(_)
        | Resource::AddressPlan(_)
        | Resource::Node(_)
        | Resource::NodeSet(_)
        | Resource::RemovedNodes(_) => None,
        // A later peer's kind is decoded without its content.
        Resource::Unknown => None,
        _ => Some(text::fingerprint(resource)),
    };
    fingerprint.map(|fingerprint| format!("digest {fingerprint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unlisted_fields_change_the_fingerprint() {
        let fingerprint = |generation, request_buffering| {
            let mut route = Route::default();
            route.generation = generation;
            route.ingress.directories.push(format!("/{generation}/"));
            route.ingress.request_buffering = request_buffering;
            unlisted!(&route, Route::default(); generation, ingress.directories)
        };
        assert_eq!(fingerprint(1, None), None);
        assert!(fingerprint(1, Some(true)).is_some());
        assert_eq!(fingerprint(1, Some(true)), fingerprint(2, Some(true)));
        assert_ne!(fingerprint(1, Some(true)), fingerprint(1, Some(false)));
    }
}
