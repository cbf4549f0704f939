//! Converts between released resources with their extensions and current resources.
//!
//! An extension counts only for the kind that its comment names. A field that 0.3.0 lacks gets its default.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::needs::released_needs;
use super::resource_extensions::{ExtendedResource, ExtendedSettings, Extensions};
use super::resources::{AuthorizationPolicy, Gateway, Resource, Route, Service};
use crate::resource::{self, Resource as Current};
use crate::snapshot::{AuthorizationRules, PolicySettings, ServiceExposure};
use crate::table::PolicyDetails;

impl Resource {
    pub fn to_current(&self) -> Current {
        current(self.clone(), Extensions::default())
    }
}

impl ExtendedResource {
    pub fn to_current(&self) -> Current {
        let extensions = self.extensions().map(|extensions| Extensions::clone(extensions));
        current(Resource::clone(self.resource()), extensions.unwrap_or_default())
    }
}

#[doc(hidden)]
impl Current {
    /// A kind that 0.3.0 lacks becomes [`Resource::Unknown`].
    pub fn to_released(&self) -> ExtendedResource {
        let mut extensions = Extensions::default();
        let resource = released(self.clone(), &mut extensions);
        ExtendedResource::new(resource, extensions)
    }
}

impl ExtendedSettings {
    pub fn are_binding(&self) -> bool {
        current_settings(PolicySettings::default(), self.clone()).are_binding()
    }
}

fn current(resource: Resource, extensions: Extensions) -> Current {
    match resource {
        Resource::Certificate(shared) => Current::Certificate(shared),
        Resource::Endpoints(shared) => Current::Endpoints(shared),
        Resource::TrustBundle(shared) => Current::TrustBundle(shared),
        Resource::TlsHost(shared) => Current::TlsHost(shared),
        Resource::Namespace(shared) => Current::Namespace(shared),
        Resource::NetworkPolicy(shared) => Current::NetworkPolicy(shared),
        Resource::NamespaceMesh(shared) => Current::NamespaceMesh(shared),
        Resource::Gateway(old) => Current::Gateway(Box::new(current_gateway(old, extensions))),
        Resource::Route(old) => Current::Route(current_route(old, extensions)),
        Resource::Service(old) => Current::Service(Arc::new(resource::Service {
            ports: old.ports,
            udp: old.udp,
            affinity: old.affinity,
            distribution: old.distribution,
            internal_local: old.internal_local,
            cluster_ips: old.cluster_ips,
            retry: old.retry,
            exposure: (extensions.exposure != ServiceExposure::default()).then(|| Box::new(extensions.exposure)),
            selector: extensions.pods.map(Box::new),
            http_ports: extensions.http_ports,
            ..Default::default()
        })),
        Resource::Workload(workload) => Current::Pod(Arc::new(resource::Pod {
            exclusions: extensions.excluded.into(),
            host_addresses: extensions.host_addresses.into(),
            foreign_policy: extensions.foreign_policy,
            ..workload.into()
        })),
        Resource::AuthorizationPolicy(old) => {
            Current::AuthorizationPolicy(current_authorization(old, extensions.authorization, extensions.needs))
        }
        Resource::RoutePolicy(old) => {
            let old = Arc::unwrap_or_clone(old);
            Current::RoutePolicy(Arc::new(resource::RoutePolicy {
                generation: old.generation,
                filters: old.filters,
                broken: old.broken,
                settings: current_settings(old.settings, extensions.settings),
                access: extensions.access,
                needs: extensions.needs,
                ..Default::default()
            }))
        }
        Resource::KeySet(keys) => {
            Current::KeySet(Arc::new(resource::KeySet { keys, endpoints: extensions.endpoints, ..Default::default() }))
        }
        Resource::Unknown => current_without_variant(extensions),
    }
}

fn current_gateway(old: Gateway, extensions: Extensions) -> resource::Gateway {
    let options = resource::GatewayOptions {
        trusted_hops: extensions.trusted_hops,
        log_fields: extensions.log_fields,
        node_selector: extensions.node_selector,
        network_identity: extensions.network_identity,
        replaces_nginx: extensions.replaces_nginx,
        moved_hosts: extensions.moved_hosts,
        ..Default::default()
    };
    resource::Gateway {
        generation: old.generation,
        tls_hosts: old.tls_hosts,
        client_certificate: old.client_certificate,
        parameters: old.parameters,
        options,
        ..resource::Gateway::new(old.address, old.listeners)
    }
}

pub(super) fn current_route(old: Route, extensions: Extensions) -> resource::Route {
    resource::Route {
        generation: old.generation,
        created: old.created,
        attachments: old.attachments,
        rules: old.rules,
        policies: old.policies,
        needs: old.needs.into_iter().chain(extensions.needs).collect(),
        ingress: extensions.ingress,
        ..Default::default()
    }
}

/// Five kinds have no released variant, and only their extensions tell them apart.
fn current_without_variant(extensions: Extensions) -> Current {
    let Extensions { node_set, zone, class_defaults, removed_nodes, ranges, contested, .. } = extensions;
    if let Some(set) = node_set {
        Current::NodeSet(set)
    } else if zone.is_some() {
        Current::Node(resource::Node { zone, ..Default::default() })
    } else if !class_defaults.is_empty() {
        Current::ClassDefaults(class_defaults)
    } else if !removed_nodes.is_empty() {
        Current::RemovedNodes(removed_nodes)
    } else if !ranges.is_empty() || !contested.is_empty() {
        Current::AddressPlan(Arc::new(resource::AddressPlan { ranges, contested, ..Default::default() }))
    } else {
        Current::Unknown
    }
}

pub(super) fn current_authorization(
    old: AuthorizationPolicy,
    full_rules: Option<AuthorizationRules>,
    needs: BTreeSet<u32>,
) -> resource::AuthorizationPolicy {
    let rules =
        full_rules.unwrap_or_else(|| AuthorizationRules::new(false, old.rules.iter().map(Into::into).collect()));
    resource::AuthorizationPolicy { audit: old.audit, needs, ..resource::AuthorizationPolicy::new(old.target, rules) }
}

pub(super) fn current_settings(old: PolicySettings, extended: ExtendedSettings) -> resource::PolicySettings {
    resource::PolicySettings {
        timeouts: old.timeouts,
        retry: old.retry,
        compression: old.compression,
        response_headers: old.response_headers,
        error_pages: old.error_pages,
        backend: old.backend,
        response_templates: extended.response_headers,
        request_buffering: extended.request_buffering,
        session_cookie: extended.session_cookie,
        rewrite: extended.rewrite,
        redirect: extended.redirect,
        request_headers: extended.request_headers,
        success_headers: extended.success_headers,
        response_body: extended.response_body,
        max_head_size: extended.max_head_size,
        refuses_trace: extended.refuses_trace,
        has_nginx_cors: extended.has_nginx_cors,
        uses_unverified_tls: extended.uses_unverified_tls,
        hidden_errors: extended.hidden_errors,
        ..Default::default()
    }
}

fn released(resource: Current, extensions: &mut Extensions) -> Resource {
    match resource {
        Current::Certificate(shared) => Resource::Certificate(shared),
        Current::Endpoints(shared) => Resource::Endpoints(shared),
        Current::TrustBundle(shared) => Resource::TrustBundle(shared),
        Current::TlsHost(shared) => Resource::TlsHost(shared),
        Current::Namespace(shared) => Resource::Namespace(shared),
        Current::NetworkPolicy(shared) => Resource::NetworkPolicy(shared),
        Current::NamespaceMesh(shared) => Resource::NamespaceMesh(shared),
        Current::Gateway(new) => {
            let resource::Gateway { generation, address, listeners, tls_hosts, client_certificate, parameters, .. } =
                *new;
            *extensions = gateway_extensions(new.options);
            Resource::Gateway(Gateway { generation, address, listeners, tls_hosts, client_certificate, parameters })
        }
        Current::Route(resource::Route {
            generation, created, attachments, rules, needs, policies, ingress, ..
        }) => {
            extensions.ingress = ingress;
            Resource::Route(Route { generation, created, attachments, rules, needs: released_needs(&needs), policies })
        }
        Current::Service(new) => Resource::Service(released_service(Arc::unwrap_or_clone(new), extensions)),
        Current::Pod(new) => {
            extensions.excluded = new.exclusions.to_vec();
            extensions.host_addresses = new.host_addresses.to_vec();
            extensions.foreign_policy = new.foreign_policy;
            Resource::Workload(new.workload.clone())
        }
        Current::AuthorizationPolicy(new) => {
            extensions.needs = released_needs(&new.needs);
            let (policy, rules) = released_authorization(new);
            extensions.authorization = rules;
            Resource::AuthorizationPolicy(policy)
        }
        Current::RoutePolicy(new) => {
            *extensions = policy_extensions(&PolicyDetails::of(&new));
            Resource::RoutePolicy(Arc::new(new.to_applied()))
        }
        Current::KeySet(new) => {
            extensions.endpoints = new.endpoints.clone();
            Resource::KeySet(Arc::clone(&new.keys))
        }
        other => {
            release_without_variant(other, extensions);
            Resource::Unknown
        }
    }
}

fn release_without_variant(resource: Current, extensions: &mut Extensions) {
    match resource {
        Current::NodeSet(set) => extensions.node_set = Some(set),
        Current::Node(node) => extensions.zone = node.zone,
        Current::ClassDefaults(defaults) => extensions.class_defaults = defaults,
        Current::RemovedNodes(nodes) => extensions.removed_nodes = nodes,
        Current::AddressPlan(plan) => {
            extensions.ranges.clone_from(&plan.ranges);
            extensions.contested.clone_from(&plan.contested);
        }
        _ => {}
    }
}

fn released_service(new: resource::Service, extensions: &mut Extensions) -> Service {
    extensions.exposure = *new.exposure.unwrap_or_default();
    extensions.pods = new.selector.map(|selector| *selector);
    extensions.http_ports = new.http_ports;
    Service {
        ports: new.ports,
        udp: new.udp,
        affinity: new.affinity,
        distribution: new.distribution,
        internal_local: new.internal_local,
        cluster_ips: new.cluster_ips,
        retry: new.retry,
    }
}

/// If the released policy cannot hold the rules, it allows nothing, and the rules are returned beside it.
pub(super) fn released_authorization(
    new: resource::AuthorizationPolicy,
) -> (AuthorizationPolicy, Option<AuthorizationRules>) {
    let rules = new.rules.released();
    let full_rules = rules.is_none().then_some(new.rules);
    (AuthorizationPolicy { target: new.target, rules: rules.unwrap_or_default(), audit: new.audit }, full_rules)
}

pub(super) fn gateway_extensions(options: resource::GatewayOptions) -> Extensions {
    Extensions {
        trusted_hops: options.trusted_hops,
        log_fields: options.log_fields,
        node_selector: options.node_selector,
        network_identity: options.network_identity,
        replaces_nginx: options.replaces_nginx,
        moved_hosts: options.moved_hosts,
        ..Extensions::default()
    }
}

pub(super) fn policy_extensions(policy: &PolicyDetails) -> Extensions {
    Extensions {
        needs: released_needs(&policy.needs),
        settings: extended_settings(policy.settings.clone()),
        access: policy.access.clone(),
        ..Extensions::default()
    }
}

pub(super) fn extended_settings(new: resource::PolicySettings) -> ExtendedSettings {
    ExtendedSettings {
        response_headers: new.response_templates,
        request_buffering: new.request_buffering,
        session_cookie: new.session_cookie,
        rewrite: new.rewrite,
        redirect: new.redirect,
        request_headers: new.request_headers,
        success_headers: new.success_headers,
        response_body: new.response_body,
        max_head_size: new.max_head_size,
        refuses_trace: new.refuses_trace,
        has_nginx_cors: new.has_nginx_cors,
        uses_unverified_tls: new.uses_unverified_tls,
        hidden_errors: new.hidden_errors,
    }
}
