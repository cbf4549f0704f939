//! Converts released objects to current ones. A field that 0.3.0 lacks gets its default.

use std::sync::Arc;

use super::object_extensions::{LABEL, ObjectExtensions, TargetSelector};
use super::objects::*;
use super::resource_conversion::{current_authorization, current_settings};
use crate::object::{self, ClientId};

impl ObjectRef {
    pub fn to_current(&self) -> object::ObjectRef {
        object::ObjectRef { kind: self.kind.to_current(), namespace: self.namespace.clone(), name: self.name.clone() }
    }
}

impl Meta {
    pub(super) fn to_current(&self) -> object::Meta {
        object::Meta {
            generation: self.generation,
            created: self.created,
            labels: self.labels.clone().into_iter().filter(|(name, _)| name != LABEL).collect(),
            ..object::Meta::new(self.object.to_current())
        }
    }
}

impl Finding {
    pub fn to_current(&self) -> object::Finding {
        object::Finding {
            object: self.object.as_ref().map(ObjectRef::to_current),
            field: self.field.clone(),
            origin: self.origin.clone(),
            ..object::Finding::new(self.code, self.severity, &self.message)
        }
    }
}

impl ObjectRejection {
    pub fn to_current(&self) -> object::ObjectRejection {
        let draft = self.draft.as_ref().map(|draft| Box::new(draft.to_current()));
        object::ObjectRejection { draft, ..object::ObjectRejection::new(self.generation, self.message.clone()) }
    }
}

impl Object {
    pub fn to_current(&self) -> object::Object {
        object::Object::new(self.meta.to_current(), spec(self.spec.clone(), self.meta.extensions()))
    }
}

fn spec(spec: Spec, extensions: ObjectExtensions) -> object::Spec {
    match spec {
        Spec::GatewayClass(shared) => object::Spec::GatewayClass(shared),
        Spec::BackendTlsPolicy(shared) => object::Spec::BackendTlsPolicy(shared),
        Spec::ListenerSet(shared) => object::Spec::ListenerSet(shared),
        Spec::ReferenceGrant(shared) => object::Spec::ReferenceGrant(shared),
        Spec::IngressClass(shared) => object::Spec::IngressClass(shared),
        Spec::EndpointSlice(shared) => object::Spec::EndpointSlice(shared),
        Spec::Certificate(shared) => object::Spec::Certificate(shared),
        Spec::TrustBundle(shared) => object::Spec::TrustBundle(shared),
        Spec::Passwords(shared) => object::Spec::Passwords(shared),
        Spec::Mesh(shared) => object::Spec::Mesh(shared),
        Spec::NetworkPolicy(shared) => object::Spec::NetworkPolicy(shared),
        Spec::XBackend(shared) => object::Spec::XBackend(shared.into()),
        Spec::BackendTrafficPolicy(shared) => object::Spec::BackendTrafficPolicy(shared),
        Spec::TelemetryPolicy(shared) => object::Spec::TelemetryPolicy(shared.into()),
        Spec::OpaqueSecret(shared) => object::Spec::OpaqueSecret(shared),
        Spec::HttpRoute(old) => object::Spec::HttpRoute(route(old, extensions)),
        Spec::GrpcRoute(old) => object::Spec::GrpcRoute(route(old, extensions)),
        Spec::TlsRoute(old) => object::Spec::TlsRoute(route(old, extensions)),
        Spec::TcpRoute(old) => object::Spec::TcpRoute(route(old, extensions)),
        Spec::UdpRoute(old) => object::Spec::UdpRoute(route(old, extensions)),
        Spec::Namespace => object::Spec::Namespace,
        Spec::Gateway(old) => object::Spec::Gateway(gateway(old).into()),
        Spec::Ingress(old) => object::Spec::Ingress(ingress(old, extensions).into()),
        Spec::Service(old) => object::Spec::Service(service(old, extensions).into()),
        Spec::Pod(old) => object::Spec::Pod(pod(old, extensions)),
        Spec::ConfigMap(old) => object::Spec::ConfigMap(config_map(old)),
        Spec::GatewayParameters(old) => object::Spec::GatewayParameters(Box::new(parameters(old, extensions))),
        Spec::RoutePolicy(old) => object::Spec::RoutePolicy(Box::new(route_policy(*old, extensions))),
        Spec::AuthorizationPolicy(old) => {
            let policy = current_authorization(old.policy, extensions.authorization, extensions.needs);
            object::Spec::AuthorizationPolicy(object::AuthorizationPolicy {
                broken: old.broken,
                ..object::AuthorizationPolicy::new(policy)
            })
        }
    }
}

fn gateway(old: Gateway) -> object::Gateway {
    object::Gateway {
        listeners: old.listeners,
        frontend: old.frontend,
        allowed_listeners: old.allowed_listeners,
        client_certificate: old.client_certificate,
        parameters: old.parameters,
        is_default: old.is_default,
        addresses: old.addresses,
        infrastructure: old.infrastructure,
        ..object::Gateway::new(old.class)
    }
}

fn route(old: HttpRoute, extensions: ObjectExtensions) -> object::Route {
    object::Route {
        parents: old.parents,
        hostnames: old.hostnames,
        rules: old.rules,
        is_stand_in: extensions.is_stand_in,
        ..Default::default()
    }
}

fn ingress(old: Ingress, extensions: ObjectExtensions) -> object::Ingress {
    object::Ingress {
        class: old.class,
        default_backend: old.default_backend,
        paths: old.paths,
        tls: old.tls,
        options: old.options,
        behavior: extensions.ingress,
        ..Default::default()
    }
}

fn service(old: Service, extensions: ObjectExtensions) -> object::Service {
    object::Service {
        ports: old.ports,
        external_name: old.external_name,
        external_ports: old.external_ports,
        affinity: old.affinity,
        distribution: old.distribution,
        internal_local: old.internal_local,
        cluster_ips: old.cluster_ips,
        headless: old.headless,
        proxy_protocol: old.proxy_protocol,
        exposure: extensions.exposure,
        selector: extensions.pods,
        ..Default::default()
    }
}

fn pod(old: Pod, extensions: ObjectExtensions) -> object::Pod {
    object::Pod {
        addresses: old.addresses,
        node: old.node,
        service_account: old.service_account,
        host_network: old.host_network,
        ended: old.ended,
        ready: old.ready,
        ports: old.ports,
        runtime_class: old.runtime_class,
        plain_ports: old.plain_ports,
        probe_ports: old.probe_ports,
        exclusions: extensions.excluded,
        sandbox_uid: extensions.sandbox_uid,
        is_terminating: extensions.is_terminating,
        ..Default::default()
    }
}

pub(super) fn config_map(map: ConfigMap) -> object::ConfigMap {
    let old = Arc::unwrap_or_clone(map.settings);
    let settings = object::ControllerSettings {
        is_recognized: old.is_recognized,
        parameters: old.parameters,
        traffic: old.traffic,
        tls_versions: old.tls_versions,
        defaults: old.defaults,
        no_ssl_redirect: old.no_ssl_redirect,
        retry_non_idempotent: old.retry_non_idempotent,
        allows_other_namespaces: old.allows_other_namespaces,
        global_auth: old.global_auth,
        redirect_status: old.redirect_status,
        forbidden: old.forbidden,
        restrictions: old.restrictions,
        unenforced: old.unenforced,
        add_headers: old.add_headers.as_ref().map(ObjectRef::to_current),
        proxy_set_headers: old.proxy_set_headers.as_ref().map(ObjectRef::to_current),
        findings: old.findings.iter().map(Finding::to_current).collect(),
        ..Default::default()
    };
    object::ConfigMap { data: map.data, settings: Arc::new(settings), ..Default::default() }
}

pub(super) fn parameters(old: GatewayParameters, extensions: ObjectExtensions) -> object::GatewayParameters {
    let ingress = old.ingress;
    let ingress = object::IngressParameters {
        config_map: ingress.config_map.as_ref().map(ObjectRef::to_current),
        tcp_services: ingress.tcp_services.as_ref().map(ObjectRef::to_current),
        udp_services: ingress.udp_services.as_ref().map(ObjectRef::to_current),
        default_certificate: ingress.default_certificate.as_ref().map(ObjectRef::to_current),
        default_backend: ingress.default_backend.as_ref().map(ObjectRef::to_current),
        auth_services: ingress.auth_services.iter().map(ObjectRef::to_current).collect(),
        terminates_all: ingress.terminates_all,
        is_tls_offloaded: extensions.is_tls_offloaded,
        moved_hosts: extensions.moved_hosts,
        ..Default::default()
    };
    object::GatewayParameters {
        service: old.service,
        parameters: old.parameters,
        full_header_match: old.full_header_match,
        external: old.external,
        default_policy: old.default_policy,
        is_placeholder: old.is_placeholder,
        ingress,
        trusted_hops: extensions.trusted_hops,
        log_fields: extensions.log_fields,
        node_selector: extensions.node_selector,
        network_identity: extensions.network_identity,
        ..Default::default()
    }
}

fn route_policy(mut old: RoutePolicy, extensions: ObjectExtensions) -> object::RoutePolicy {
    let selected_targets = old.targets.split_off(old.targets.len().saturating_sub(extensions.selected));
    let basic_auth = old.basic_auth.map(|auth| object::BasicAuthPolicy {
        key: extensions.password_key,
        ..object::BasicAuthPolicy::new(auth.secret, auth.realm)
    });
    let oidc = old.oidc.map(|login| {
        let client_id = extensions.client_id.map_or(ClientId::Inline(login.client_id), ClientId::Secret);
        object::OidcPolicy {
            client_secret: login.client_secret,
            scopes: login.scopes,
            callback_path: login.callback_path,
            logout_path: login.logout_path,
            after_logout_path: login.after_logout_path,
            cookie_domain: login.cookie_domain,
            session_lifetime: login.session_lifetime,
            forward_access_token: login.forward_access_token,
            claims: login.claims,
            skips_discovery: extensions.skips_discovery,
            ..object::OidcPolicy::new(login.issuer, client_id)
        }
    });
    object::RoutePolicy {
        targets: old.targets,
        selectors: extensions.selectors.iter().filter_map(TargetSelector::to_current).collect(),
        selected_targets,
        filters: old.filters,
        api_keys: old.api_keys,
        jwt: old.jwt,
        error_pages: old.error_pages,
        broken: old.broken,
        basic_auth,
        oidc,
        auth_backend: extensions.auth_backend.map(Into::into),
        settings: current_settings(old.settings, extensions.settings),
        access: extensions.access,
        needs: extensions.needs,
        ..Default::default()
    }
}
