//! Lists the table's listeners, backends and certificates for inspection. No request uses these queries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::resource::Resource;
use crate::snapshot::{Authorities, BackendTarget, BackendTls, Filter, Key, Kind, Listener, TlsHost};
use crate::table::route::CompiledRoute;
use crate::table::{Endpoint, ListenerRequirements, Table};

/// The purpose for which the table refers to a certificate or a trust bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CertificateUse {
    /// A certificate that clients are shown.
    Listener,
    /// A bundle that verifies clients.
    ClientCa,
    /// A bundle that verifies backends.
    BackendCa,
    /// A certificate that backends are shown.
    BackendClient,
}

/// An endpoint that is ready, or that still serves while it terminates.
#[derive(Clone, Debug)]
pub struct ServingEndpoint {
    /// Its address, pod and live state.
    pub endpoint: Endpoint,
    /// Its zone, if known.
    pub zone: Option<Arc<str>>,
    /// Whether it is ready.
    pub ready: bool,
}

impl Table {
    /// A Gateway's listeners in declared order, each with the routes that it serves.
    pub fn listener_routes(&self, gateway: &Key) -> Vec<(&Listener, BTreeSet<&Key>)> {
        let entries = self.gateways.get(gateway).into_iter().flat_map(|gateway| gateway.listeners());
        let all = entries.map(|entry| {
            let candidates = entry.hosts.values().flat_map(|paths| paths.sorted());
            (&*entry.listener, candidates.map(|candidate| &candidate.rule.route).collect::<BTreeSet<_>>())
        });
        // Every class has the passthrough listener, though no object declares it.
        all.filter(|(listener, routes)| listener.name != TlsHost::PASSTHROUGH || !routes.is_empty()).collect()
    }

    /// Each route with each Gateway or [`Kind::Frontend`] that it is attached to, as `(gateway, route)`. A pair is
    /// repeated for each listener.
    pub fn attached_routes(&self) -> impl Iterator<Item = (&Key, &Key)> {
        self.routes.iter().flat_map(|(key, route)| route.attachments.iter().map(move |to| (&to.gateway, key)))
    }

    /// The Service ports to which the `wanted` routes send requests, including mirrored and authorization requests.
    pub fn route_backends(&self, wanted: impl Fn(&Key) -> bool) -> BTreeSet<(&Key, u16)> {
        let routes = self.routes.iter().filter(|(key, _)| wanted(key));
        let ports = routes.flat_map(|(_, route)| route.targets()).filter_map(|target| match target {
            BackendTarget::Service { service, port } => Some((service, *port)),
            BackendTarget::External(_) | BackendTarget::Invalid { .. } => None,
        });
        ports.collect()
    }

    /// The TCP and UDP ports of all Services.
    pub fn service_ports(&self) -> BTreeSet<(&Key, u16)> {
        let ports = self.services.ports().chain(self.datagrams.ports());
        ports.map(|(service, number, _)| (service, number)).collect()
    }

    /// The endpoints of a Service's port. An address appears twice if it serves both TCP and UDP.
    pub fn serving_endpoints(&self, service: &Key, port: u16) -> Vec<ServingEndpoint> {
        let mut endpoints = self.services.serving(service, port);
        endpoints.extend(self.datagrams.serving(service, port));
        endpoints
    }

    /// All certificates and trust bundles.
    pub(crate) fn certificate_resources(&self) -> impl Iterator<Item = (&Key, &Arc<Resource>)> {
        self.certificates.iter()
    }

    /// The certificates and trust bundles that are in use, once for each purpose.
    pub fn certificates_in_use(&self) -> BTreeMap<(CertificateUse, &Key), &Arc<Resource>> {
        let mut uses: Vec<(CertificateUse, &Key)> = Vec::new();
        for (_, listener) in self.listening.listeners_unlike(&ListenerRequirements::default()) {
            uses.extend(listener.certificates.iter().map(|key| (CertificateUse::Listener, key)));
            let trusted = listener.clients.iter().flat_map(|clients| &clients.trust);
            uses.extend(trusted.map(|key| (CertificateUse::ClientCa, key)));
        }
        let gateways = self.gateways.iter().filter(|(key, _)| key.kind == Kind::Gateway);
        let presented = gateways.filter_map(|(_, gateway)| gateway.client_certificate.as_ref());
        uses.extend(presented.map(|key| (CertificateUse::BackendClient, key)));
        uses.extend(self.services.ports().filter_map(|(.., port)| port.tls.as_deref()).flat_map(backend_uses));
        for route in self.routes.values() {
            uses.extend(route_uses(route));
        }
        uses.extend(self.route_policies.gateways.values().flat_map(|gateway| gateway.targets()).flat_map(target_uses));
        uses.into_iter().filter_map(|(purpose, key)| Some(((purpose, key), self.certificates.get(key)?))).collect()
    }
}

fn route_uses(route: &CompiledRoute) -> impl Iterator<Item = (CertificateUse, &Key)> {
    let clients = route.filters().filter_map(|filter| match filter {
        Filter::ClientCertificate(check) => Some((CertificateUse::ClientCa, &check.trust)),
        _ => None,
    });
    clients.chain(route.targets().flat_map(target_uses))
}

fn target_uses(target: &BackendTarget) -> impl Iterator<Item = (CertificateUse, &Key)> {
    let tls = match target {
        BackendTarget::External(target) => target.tls.as_ref(),
        BackendTarget::Service { .. } | BackendTarget::Invalid { .. } => None,
    };
    tls.into_iter().flat_map(backend_uses)
}

fn backend_uses(tls: &BackendTls) -> impl Iterator<Item = (CertificateUse, &Key)> {
    let bundles = match &tls.authorities {
        Authorities::Bundles(keys) => keys.as_slice(),
        Authorities::System | Authorities::Anybody => &[],
    };
    let presented = tls.client_certificate.iter().map(|key| (CertificateUse::BackendClient, key));
    bundles.iter().map(|key| (CertificateUse::BackendCa, key)).chain(presented)
}
