//! Stand-ins for the Services, Secrets and pods that the files lack. Without them, a route would fail on both sides,
//! which would hide its changes. The content of a stand-in follows from its name, so that a changed reference shows.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use meshgate_core::intent::{BackendRef, DeclaredKeys, Filter, ObjectReference, TrustBundle};
use meshgate_core::object::{ClientId, InferencePool, Ingress, Object, ObjectKind, ObjectRef, RoutePolicy, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{BackendTarget, Endpoint, EndpointSlice, Key, Kind};

use crate::stand_in::{self, Expected};

/// The target port of an InferencePool that is not among the objects. A reference to a pool names none.
const ASSUMED_POOL_PORT: u16 = 8000;

/// The Services, Secrets and CA bundles that some objects refer to.
#[derive(Default)]
pub struct Wanted(BTreeMap<ObjectRef, Expected>);

/// Finds the references of `objects`.
pub fn of<'o>(objects: impl Iterator<Item = &'o Object>) -> Wanted {
    let mut wanted = Wanted::default();
    for object in objects {
        let namespace = &*object.meta.object.namespace;
        // Only these name a ConfigMap for its CA certificates, whose content does not change routing.
        let names_issuers = matches!(
            object.meta.object.kind,
            ObjectKind::Gateway | ObjectKind::BackendTlsPolicy | ObjectKind::XBackend | ObjectKind::RoutePolicy
        );
        for name in object.refers_to().into_iter().filter(|name| name.kind != ObjectKind::ConfigMap || names_issuers) {
            wanted.0.entry(name).or_default();
        }
        match &object.spec {
            Spec::Ingress(ingress) => wanted.of_ingress(namespace, ingress),
            Spec::RoutePolicy(policy) => wanted.of_policy(namespace, policy),
            Spec::InferencePool(pool) => pool.picker.iter().for_each(|picker| wanted.port(namespace, picker)),
            spec => {
                for rule in spec.as_route().iter().flat_map(|route| &route.rules) {
                    let of_filters = rule.filters.iter().filter_map(|filter| match filter {
                        Filter::Mirror { backend, .. } | Filter::ExternalAuth { backend, .. } => Some(backend),
                        _ => None,
                    });
                    rule.backends.iter().chain(of_filters).for_each(|backend| wanted.port(namespace, backend));
                }
            }
        }
    }
    wanted
}

impl Wanted {
    fn port(&mut self, namespace: &str, backend: &BackendRef) {
        let is_import = backend.kind == ObjectKind::ServiceImport.name();
        let kind = if is_import { ObjectKind::ServiceImport } else { ObjectKind::Service };
        let name = ObjectRef::new(kind, backend.namespace.as_deref().unwrap_or(namespace), &backend.name);
        if let (Some(service), Some(port)) = (self.0.get_mut(&name), &backend.port) {
            service.port(port);
        }
    }

    fn secret(&mut self, namespace: &str, secret: &ObjectReference) -> &mut Expected {
        let name = ObjectRef::new(ObjectKind::Secret, secret.namespace.as_deref().unwrap_or(namespace), &secret.name);
        self.0.entry(name).or_default()
    }

    fn of_ingress(&mut self, namespace: &str, ingress: &Ingress) {
        let auth = ingress.options.auth.iter().filter_map(|auth| auth.service.as_ref());
        for backend in ingress.paths.iter().map(|path| &path.backend).chain(&ingress.default_backend).chain(auth) {
            self.port(namespace, backend);
        }
        if let Some(passwords) = &ingress.options.passwords {
            self.secret(namespace, &passwords.secret).users(passwords);
        }
        for tls in &ingress.tls {
            let Some(secret) = &tls.secret else { continue };
            let hosts = &mut self.0.entry(ObjectRef::new(ObjectKind::Secret, namespace, secret)).or_default().hosts;
            hosts.extend(tls.hosts.iter().chain(&tls.aliases).cloned());
            hosts.extend(ingress.paths.iter().filter(|_| tls.hosts.is_empty()).filter_map(|path| path.host.clone()));
        }
    }

    fn of_policy(&mut self, namespace: &str, policy: &RoutePolicy) {
        if let Some(auth) = &policy.basic_auth {
            let secret = self.secret(namespace, &auth.secret);
            match auth.key.as_ref().filter(|key| *key != "auth") {
                Some(key) => _ = secret.keys.insert(key.clone()),
                None => _ = secret.passwords.get_or_insert(b""),
            }
        }
        for secret in policy.api_keys.iter().flat_map(|keys| &keys.secrets) {
            self.secret(namespace, secret).keys.insert("client".to_owned());
        }
        for (secret, key) in policy.oidc.iter().flat_map(|login| &login.client_secret) {
            self.secret(namespace, secret).keys.insert(key.clone());
        }
        if let Some(ClientId::Secret(entry)) = policy.oidc.as_ref().map(|login| &login.client_id) {
            self.secret(namespace, &entry.secret()).keys.insert(entry.key().to_owned());
        }
        let of_tokens = policy.jwt.iter().flat_map(|jwt| &jwt.providers).filter_map(|provider| match &provider.keys {
            DeclaredKeys::Inline(_) => None,
            DeclaredKeys::Url(url) | DeclaredKeys::Discovery(url) => Some(url),
        });
        let providers = of_tokens.chain(policy.oidc.iter().map(|login| &login.issuer)).map(|url| &url.backend);
        let pages = policy.error_pages.iter().map(|(_, backend)| backend);
        providers.chain(pages).chain([&policy.auth_backend]).flatten().for_each(|it| self.port(namespace, it));
    }

    /// The stand-ins for the names that pass `is_missing`.
    pub fn objects(&self, is_missing: impl Fn(&ObjectRef) -> bool) -> Vec<Object> {
        let missing = self.0.iter().filter(|(name, _)| is_missing(name));
        let stand_in = |(name, expected): (&ObjectRef, &Expected)| match name.kind {
            ObjectKind::Service => expected.service(name),
            ObjectKind::ServiceImport => match expected.service(name)?.spec {
                Spec::Service(service) => Some(stand_in::object(name, Spec::ServiceImport(service))),
                _ => None,
            },
            ObjectKind::InferencePool => {
                let mut pool = InferencePool::default();
                pool.target_ports.push(ASSUMED_POOL_PORT);
                Some(stand_in::object(name, Spec::InferencePool(pool.into())))
            }
            ObjectKind::Secret => Some(expected.secret(name)),
            ObjectKind::ConfigMap | ObjectKind::ClusterTrustBundle => {
                let bundle = TrustBundle { certificates: vec![name.to_string().into_bytes()], revocations: Vec::new() };
                Some(stand_in::object(name, Spec::TrustBundle(bundle)))
            }
            _ => None,
        };
        missing.filter_map(stand_in).collect()
    }
}

/// A pod for the default backend of each class, which gets requests only while it has one.
pub fn default_backend_pods(resources: &BTreeMap<&Key, &Resource>) -> Vec<(Key, Resource)> {
    let rules = resources.iter().flat_map(|(key, resource)| match resource {
        Resource::Route(route) if key.namespace.is_empty() => route.rules.as_slice(),
        _ => &[],
    });
    let slice = |target: &BackendTarget| {
        let BackendTarget::Service { service, .. } = target else { return None };
        let Resource::Service(declared) = resources.get(service)? else { return None };
        let pod = Endpoint {
            address: Ipv4Addr::new(192, 0, 2, 1).into(),
            node: None,
            zone: None,
            pod: None,
            ready: true,
            serving: true,
            terminating: false,
            for_zones: Vec::new(),
            for_nodes: Vec::new(),
            ready_since: None,
        };
        let ports = declared.ports.iter().map(|port| (port.name.clone(), port.port)).collect();
        let slice = EndpointSlice { service: service.clone(), ports, udp: Vec::new(), endpoints: vec![pod] };
        let key = Key::new(Kind::Endpoints, &service.namespace, &format!("{} (assumed)", service.name));
        Some((key, Resource::Endpoints(slice)))
    };
    rules.flat_map(|rule| &rule.backends).filter_map(|backend| slice(&backend.target)).collect()
}
