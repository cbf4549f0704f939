//! Converts current objects to released ones. A function returns `None` for a kind that 0.3.0 does not read.

use std::sync::Arc;

use super::needs::released_needs;
use super::object_extensions::{ObjectExtensions, TargetSelector};
use super::objects::*;
use super::resource_conversion::{extended_settings, released_authorization};
use crate::object::{self, ClientId};

#[doc(hidden)]
impl object::ObjectRef {
    pub fn to_released(&self) -> Option<ObjectRef> {
        Some(ObjectRef { kind: self.kind.to_released()?, namespace: self.namespace.clone(), name: self.name.clone() })
    }
}

#[doc(hidden)]
impl object::Finding {
    /// A finding about a later kind has no object, and names it in its message.
    pub fn to_released(&self) -> Finding {
        let object::Finding { code, severity, mut field, mut message, origin, .. } = self.clone();
        let object = self.object.as_ref().and_then(object::ObjectRef::to_released);
        if let Some(later) = self.object.as_ref().filter(|_| object.is_none()) {
            message = self.describe(&later.to_string());
            field.clear();
        }
        Finding { code, severity, object, field, message, origin }
    }
}

#[doc(hidden)]
impl object::ObjectRejection {
    pub fn to_released(&self) -> ObjectRejection {
        let draft = self.draft.as_ref().and_then(|draft| draft.to_released()).map(Box::new);
        ObjectRejection { generation: self.generation, message: self.message.clone(), draft }
    }
}

#[doc(hidden)]
impl object::Object {
    pub fn to_released(&self) -> Option<Object> {
        let object::Meta { object, generation, created, labels, .. } = self.meta.clone();
        let mut meta = Meta { object: object.to_released()?, generation, created, labels: labels.to_map() };
        let mut extensions = ObjectExtensions::default();
        let spec = spec(self.spec.clone(), &mut extensions)?;
        meta.set_extensions(&extensions);
        Some(Object { meta, spec })
    }
}

/// Gateways, routes, Ingresses and GatewayParameters have no needs that would close them. Their conversions name every
/// field, so that a new restriction cannot be dropped unnoticed.
fn spec(spec: object::Spec, extensions: &mut ObjectExtensions) -> Option<Spec> {
    Some(match spec {
        object::Spec::GatewayClass(shared) => Spec::GatewayClass(shared),
        object::Spec::BackendTlsPolicy(shared) => Spec::BackendTlsPolicy(shared),
        object::Spec::ListenerSet(shared) => Spec::ListenerSet(shared),
        object::Spec::ReferenceGrant(shared) => Spec::ReferenceGrant(shared),
        object::Spec::IngressClass(shared) => Spec::IngressClass(shared),
        object::Spec::EndpointSlice(shared) => Spec::EndpointSlice(shared),
        object::Spec::Certificate(shared) => Spec::Certificate(shared),
        object::Spec::TrustBundle(shared) => Spec::TrustBundle(shared),
        object::Spec::Passwords(shared) => Spec::Passwords(shared),
        object::Spec::Mesh(shared) => Spec::Mesh(shared),
        object::Spec::NetworkPolicy(shared) => Spec::NetworkPolicy(shared),
        object::Spec::XBackend(shared) => Spec::XBackend(*shared),
        object::Spec::BackendTrafficPolicy(shared) => Spec::BackendTrafficPolicy(shared),
        object::Spec::TelemetryPolicy(shared) => Spec::TelemetryPolicy(*shared),
        object::Spec::OpaqueSecret(shared) => Spec::OpaqueSecret(shared),
        object::Spec::HttpRoute(new) => Spec::HttpRoute(route(new, extensions)),
        object::Spec::GrpcRoute(new) => Spec::GrpcRoute(route(new, extensions)),
        object::Spec::TlsRoute(new) => Spec::TlsRoute(route(new, extensions)),
        object::Spec::TcpRoute(new) => Spec::TcpRoute(route(new, extensions)),
        object::Spec::UdpRoute(new) => Spec::UdpRoute(route(new, extensions)),
        object::Spec::Namespace => Spec::Namespace,
        object::Spec::Gateway(new) => Spec::Gateway(gateway(*new)),
        object::Spec::Ingress(new) => Spec::Ingress(ingress(*new, extensions)),
        object::Spec::Service(new) => Spec::Service(service(*new, extensions)),
        object::Spec::Pod(new) => Spec::Pod(pod(new, extensions)),
        object::Spec::ConfigMap(new) => Spec::ConfigMap(config_map(new)),
        object::Spec::GatewayParameters(new) => Spec::GatewayParameters(parameters(*new, extensions)),
        object::Spec::RoutePolicy(new) => Spec::RoutePolicy(Box::new(route_policy(*new, extensions))),
        object::Spec::AuthorizationPolicy(new) => {
            extensions.needs = released_needs(&new.policy.needs);
            let (policy, rules) = released_authorization(new.policy);
            extensions.authorization = rules;
            Spec::AuthorizationPolicy(AuthorizationPolicy { policy, broken: new.broken })
        }
        #[allow(unreachable_patterns, reason = "a new kind must compile without a change to this file")]
        _ => return None,
    })
}

fn gateway(new: object::Gateway) -> Gateway {
    let object::Gateway {
        class,
        listeners,
        frontend,
        allowed_listeners,
        client_certificate,
        parameters,
        is_default,
        addresses,
        infrastructure,
    } = new;
    Gateway {
        class,
        listeners,
        frontend,
        allowed_listeners,
        client_certificate,
        parameters,
        is_default,
        addresses,
        infrastructure,
    }
}

fn route(new: object::Route, extensions: &mut ObjectExtensions) -> HttpRoute {
    let object::Route { is_stand_in, parents, hostnames, rules } = new;
    extensions.is_stand_in = is_stand_in;
    HttpRoute { parents, hostnames, rules }
}

fn ingress(new: object::Ingress, extensions: &mut ObjectExtensions) -> Ingress {
    let object::Ingress { behavior, class, default_backend, paths, tls, options } = new;
    extensions.ingress = behavior;
    Ingress { class, default_backend, paths, tls, options }
}

fn service(new: object::Service, extensions: &mut ObjectExtensions) -> Service {
    extensions.exposure = new.exposure;
    extensions.pods = new.selector;
    Service {
        ports: new.ports,
        external_name: new.external_name,
        external_ports: new.external_ports,
        affinity: new.affinity,
        distribution: new.distribution,
        internal_local: new.internal_local,
        cluster_ips: new.cluster_ips,
        headless: new.headless,
        proxy_protocol: new.proxy_protocol,
    }
}

fn pod(new: object::Pod, extensions: &mut ObjectExtensions) -> Pod {
    extensions.excluded = new.exclusions;
    extensions.sandbox_uid = new.sandbox_uid;
    extensions.is_terminating = new.is_terminating;
    Pod {
        addresses: new.addresses,
        node: new.node,
        service_account: new.service_account,
        host_network: new.host_network,
        ended: new.ended,
        ready: new.ready,
        ports: new.ports,
        runtime_class: new.runtime_class,
        plain_ports: new.plain_ports,
        probe_ports: new.probe_ports,
    }
}

fn config_map(map: object::ConfigMap) -> ConfigMap {
    let new = Arc::unwrap_or_clone(map.settings);
    let settings = ControllerSettings {
        is_recognized: new.is_recognized,
        parameters: new.parameters,
        traffic: new.traffic,
        tls_versions: new.tls_versions,
        defaults: new.defaults,
        no_ssl_redirect: new.no_ssl_redirect,
        retry_non_idempotent: new.retry_non_idempotent,
        allows_other_namespaces: new.allows_other_namespaces,
        global_auth: new.global_auth,
        redirect_status: new.redirect_status,
        forbidden: new.forbidden,
        restrictions: new.restrictions,
        unenforced: new.unenforced,
        add_headers: new.add_headers.as_ref().and_then(object::ObjectRef::to_released),
        proxy_set_headers: new.proxy_set_headers.as_ref().and_then(object::ObjectRef::to_released),
        findings: new.findings.iter().map(object::Finding::to_released).collect(),
    };
    ConfigMap { data: map.data, settings: Arc::new(settings) }
}

pub(super) fn parameters(new: object::GatewayParameters, extensions: &mut ObjectExtensions) -> GatewayParameters {
    let object::GatewayParameters {
        ingress,
        trusted_hops,
        log_fields,
        node_selector,
        network_identity,
        service,
        parameters,
        full_header_match,
        external,
        default_policy,
        is_placeholder,
        ..
    } = new;
    extensions.trusted_hops = trusted_hops;
    extensions.log_fields = log_fields;
    extensions.node_selector = node_selector;
    extensions.network_identity = network_identity;
    let object::IngressParameters {
        config_map,
        tcp_services,
        udp_services,
        default_certificate,
        default_backend,
        auth_services,
        terminates_all,
        is_tls_offloaded,
        moved_hosts,
    } = ingress;
    extensions.is_tls_offloaded = is_tls_offloaded;
    extensions.moved_hosts = moved_hosts;
    let ingress = IngressParameters {
        config_map: config_map.as_ref().and_then(object::ObjectRef::to_released),
        tcp_services: tcp_services.as_ref().and_then(object::ObjectRef::to_released),
        udp_services: udp_services.as_ref().and_then(object::ObjectRef::to_released),
        default_certificate: default_certificate.as_ref().and_then(object::ObjectRef::to_released),
        default_backend: default_backend.as_ref().and_then(object::ObjectRef::to_released),
        auth_services: auth_services.iter().filter_map(object::ObjectRef::to_released).collect(),
        terminates_all,
    };
    GatewayParameters { service, parameters, full_header_match, external, default_policy, is_placeholder, ingress }
}

fn route_policy(new: object::RoutePolicy, extensions: &mut ObjectExtensions) -> RoutePolicy {
    let selector = |it: object::TargetSelector| Some(TargetSelector::new(it.kind.to_released()?, it.labels));
    extensions.selectors = new.selectors.into_iter().filter_map(selector).collect();
    extensions.selected = new.selected_targets.len();
    extensions.auth_backend = new.auth_backend.map(Into::into);
    extensions.settings = extended_settings(new.settings.clone());
    extensions.access = new.access;
    extensions.needs = released_needs(&new.needs);
    let basic_auth = new.basic_auth.map(|auth| {
        extensions.password_key = auth.key;
        BasicAuthPolicy { secret: auth.secret, realm: auth.realm }
    });
    RoutePolicy {
        targets: [new.targets, new.selected_targets].concat(),
        filters: new.filters,
        api_keys: new.api_keys,
        jwt: new.jwt,
        error_pages: new.error_pages,
        broken: new.broken,
        basic_auth,
        oidc: new.oidc.map(|oidc| login(oidc, extensions)),
        settings: new.settings.to_applied(),
    }
}

fn login(new: object::OidcPolicy, extensions: &mut ObjectExtensions) -> OidcPolicy {
    extensions.skips_discovery = new.skips_discovery;
    let client_id = match new.client_id {
        ClientId::Inline(id) => id,
        ClientId::Secret(entry) => {
            extensions.client_id = Some(entry);
            String::new()
        }
    };
    OidcPolicy {
        issuer: new.issuer,
        client_id,
        client_secret: new.client_secret,
        scopes: new.scopes,
        callback_path: new.callback_path,
        logout_path: new.logout_path,
        after_logout_path: new.after_logout_path,
        cookie_domain: new.cookie_domain,
        session_lifetime: new.session_lifetime,
        forward_access_token: new.forward_access_token,
        claims: new.claims,
    }
}
