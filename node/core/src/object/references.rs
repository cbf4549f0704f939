//! Lists the objects that an object refers to by name.

use super::{Object, ObjectKind, ObjectRef, Route, Spec};
use crate::intent::{BackendRef, EndpointSlice, Filter, Listener, ObjectReference, ServiceHost};

/// The kinds whose references are tracked, because they can be created, changed and deleted independently.
pub(crate) const REFERENCED_KINDS: [ObjectKind; 7] = [
    ObjectKind::Service,
    ObjectKind::Secret,
    ObjectKind::ConfigMap,
    ObjectKind::XBackend,
    ObjectKind::ClusterTrustBundle,
    ObjectKind::ServiceImport,
    ObjectKind::InferencePool,
];

impl Object {
    /// The ServiceImport that an EndpointSlice names in its label. Such a slice may list the pods of other clusters.
    pub(crate) fn labeled_import(&self) -> Option<ObjectRef> {
        let Spec::EndpointSlice(_) = self.spec else { return None };
        let name = self.meta.labels.get(EndpointSlice::IMPORT_LABEL)?;
        Some(ObjectRef::new(ObjectKind::ServiceImport, &self.meta.object.namespace, name))
    }

    /// Returns the backends, Secrets, ConfigMaps and CA bundles that this object refers to, whether or not they exist.
    /// The list is unordered and may have duplicates.
    pub fn refers_to(&self) -> Vec<ObjectRef> {
        let own = &*self.meta.object.namespace;
        let target = |group: &str, kind: &str, namespace: Option<&str>, name: &str| {
            let kind = REFERENCED_KINDS.into_iter().find(|known| known.name() == kind && known.group() == group)?;
            Some(ObjectRef::new(kind, if kind.is_namespaced() { namespace.unwrap_or(own) } else { "" }, name))
        };
        let reference = |to: &ObjectReference| target(&to.group, &to.kind, to.namespace.as_deref(), &to.name);
        let backend = |to: &BackendRef| target(&to.group, &to.kind, to.namespace.as_deref(), &to.name);
        match &self.spec {
            Spec::Gateway(gateway) => {
                let certificates = gateway.listeners.iter().flat_map(|listener| &listener.certificates);
                let clients = gateway.frontend.default.iter().chain(gateway.frontend.ports.values().flatten());
                let all = certificates.chain(clients.flat_map(|clients| &clients.refs));
                let auth = listener_backends(&gateway.listeners).filter_map(backend);
                all.chain(&gateway.client_certificate).filter_map(reference).chain(auth).collect()
            }
            Spec::ListenerSet(set) => {
                let certificates = set.listeners.iter().flat_map(|listener| &listener.certificates);
                let auth = listener_backends(&set.listeners).filter_map(backend);
                certificates.filter_map(reference).chain(auth).collect()
            }
            Spec::RoutePolicy(policy) => {
                let backends = policy.backends().filter_map(backend);
                policy.references().filter_map(|to| reference(&to)).chain(backends).collect()
            }
            Spec::XBackend(own) => {
                let authorities = own.tls.iter().flat_map(|tls| &tls.authorities);
                authorities.chain(&own.client_certificate).filter_map(reference).collect()
            }
            Spec::InferencePool(pool) => pool.picker.iter().filter_map(backend).collect(),
            Spec::BackendTrafficPolicy(policy) => {
                policy.targets.iter().filter_map(|to| target(&to.group, &to.kind, None, &to.name)).collect()
            }
            Spec::TelemetryPolicy(policy) => policy.collector.iter().filter_map(backend).collect(),
            Spec::BackendTlsPolicy(policy) => {
                let targets = policy.targets.iter().filter_map(|to| target(&to.group, &to.kind, None, &to.name));
                policy.authorities.iter().filter_map(reference).chain(targets).collect()
            }
            Spec::Ingress(ingress) => of_ingress(ingress, own, &reference, &backend),
            Spec::HttpRoute(route)
            | Spec::GrpcRoute(route)
            | Spec::TlsRoute(route)
            | Spec::TcpRoute(route)
            | Spec::UdpRoute(route) => {
                let parents = route.parents.iter().filter(|parent| parent.is_service());
                let parents = parents.filter_map(|to| target(&to.group, &to.kind, to.namespace.as_deref(), &to.name));
                backends(route).into_iter().filter_map(backend).chain(parents).collect()
            }
            Spec::GatewayParameters(parameters) => parameters.ingress.references().cloned().collect(),
            Spec::ConfigMap(map) => map.references(&self.meta.object),
            Spec::Service(service) => Vec::from_iter(service.external_name.as_deref().and_then(service_named)),
            Spec::EndpointSlice(_) => Vec::from_iter(self.labeled_import()),
            Spec::GatewayClass(_)
            | Spec::ReferenceGrant(_)
            | Spec::IngressClass(_)
            | Spec::ServiceImport(_)
            | Spec::Certificate(_)
            | Spec::TrustBundle(_)
            | Spec::Passwords(_)
            | Spec::OpaqueSecret(_)
            | Spec::Namespace
            | Spec::Pod(_)
            | Spec::Mesh(_)
            | Spec::NetworkPolicy(_)
            | Spec::ClusterNetworkPolicy(_)
            | Spec::EgressPolicy(_)
            | Spec::AuthorizationPolicy(_) => Vec::new(),
        }
    }
}

/// The Service that has this host name in the cluster's DNS.
fn service_named(host: &str) -> Option<ObjectRef> {
    let (namespace, name) = ServiceHost::parse(host)?.service()?;
    Some(ObjectRef::new(ObjectKind::Service, namespace, name))
}

impl Filter {
    /// The backend to which the filter sends requests of its own.
    fn backend(&self) -> Option<&BackendRef> {
        match self {
            Filter::Mirror { backend, .. } | Filter::ExternalAuth { backend, .. } => Some(backend),
            Filter::Plain(_) | Filter::Policy { .. } => None,
        }
    }
}

fn listener_backends(listeners: &[Listener]) -> impl Iterator<Item = &BackendRef> {
    listeners.iter().flat_map(|listener| &listener.filters).filter_map(Filter::backend)
}

/// Returns all backends of a route, including those of filters.
fn backends(route: &Route) -> Vec<&BackendRef> {
    let mut all = Vec::new();
    for rule in &route.rules {
        let filters = rule.backends.iter().flat_map(|backend| &backend.filters).chain(&rule.filters);
        all.extend(filters.filter_map(Filter::backend));
        all.extend(&rule.backends);
    }
    all
}

/// The objects that an Ingress in the namespace `own` refers to.
fn of_ingress(
    ingress: &super::Ingress,
    own: &str,
    reference: &impl Fn(&ObjectReference) -> Option<ObjectRef>,
    backend: &impl Fn(&BackendRef) -> Option<ObjectRef>,
) -> Vec<ObjectRef> {
    let secrets = ingress.tls.iter().filter_map(|tls| tls.secret.as_deref());
    let secrets = secrets.map(|secret| ObjectRef::new(ObjectKind::Secret, own, secret));
    let secrets = secrets.chain(ingress.options.tls.clients.iter().filter_map(|to| reference(&to.secret)));
    let of_pods =
        ingress.options.pods.iter().flat_map(|tls| tls.authorities.iter().chain(&tls.secret)).filter_map(reference);
    let passwords = ingress.options.passwords.iter().filter_map(|from| reference(&from.secret));
    let headers = ingress.options.auth.iter().filter_map(|auth| reference(auth.header_map.as_ref()?));
    let secrets = secrets.chain(of_pods).chain(passwords.chain(headers));
    let secrets = secrets.chain(ingress.options.variable_rules.custom_headers.iter().filter_map(reference));
    let backends = ingress.paths.iter().map(|path| &path.backend).chain(&ingress.default_backend);
    let auth = ingress.options.auth.iter().filter_map(|auth| auth.service.as_ref());
    let backends = backends.chain(auth);
    backends.filter_map(backend).chain(secrets).chain(ingress.options.upstream.services(own)).collect()
}
