//! XBackends as Services, and the XBackendTrafficPolicies of both.
//!
//! Each XBackend is published as a Service with one port. The Service of an `EndpointSelector` also has endpoints.

use std::collections::BTreeMap;

use crate::compile::codes::{self, Code};
use crate::compile::objects::attached;
use crate::compile::objects::certificates::{CertificateRefError, bundle, certificate};
use crate::compile::objects::store::Objects;
use crate::intent::{BackendTrafficPolicy, XBackend};
use crate::object::{Meta, Object, ObjectKind, ObjectRef, Spec};
use crate::resource;
use crate::session::default_name;
use crate::snapshot::{
    self, Authorities, Backend, BackendTarget, BackendTls, Endpoint, EndpointSlice, Key, Kind, RetryConstraint,
    SessionPersistence,
};

/// Follows an XBackend's name in the name of its Service. A real Service cannot have a dot in its name.
const SUFFIX: &str = ".xbackend";

/// The key of an XBackend's Service.
pub(crate) fn service_key(backend: &ObjectRef) -> Key {
    Key::new(Kind::Service, &backend.namespace, &format!("{}{SUFFIX}", backend.name))
}

/// The key of an XBackend's endpoints. A real EndpointSlice cannot have a slash in its name.
pub(crate) fn endpoints_key(backend: &ObjectRef) -> Key {
    Key::new(Kind::Endpoints, &backend.namespace, &format!("{}{SUFFIX}/pods", backend.name))
}

/// The Service or XBackend that a Service resource was made from.
fn declared_as(service: &Key) -> ObjectRef {
    match service.name.strip_suffix(SUFFIX) {
        Some(name) => ObjectRef::new(ObjectKind::XBackend, &service.namespace, name),
        None => {
            ObjectRef { kind: ObjectKind::Service, namespace: service.namespace.clone(), name: service.name.clone() }
        }
    }
}

/// A mistake in an XBackend.
#[derive(Debug)]
pub(crate) struct BackendProblem {
    pub(crate) code: Code,
    pub(crate) field: String,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// Whether it makes the backend unusable. Otherwise the last known good version of a Secret stays in use.
    pub(crate) is_fatal: bool,
}

/// Resolves the TLS settings of an XBackend, and returns all of its problems.
pub(crate) fn settings(
    objects: &Objects,
    meta: &Meta,
    backend: &XBackend,
) -> (Option<BackendTls>, Vec<BackendProblem>) {
    let unsupported = |field: &str, message: String| BackendProblem {
        code: codes::XBACKEND_UNSUPPORTED,
        field: field.to_owned(),
        reason: "UnsupportedValue",
        message,
        is_fatal: true,
    };
    let mut problems = Vec::from_iter(backend.unsupported.iter().map(|(field, why)| unsupported(field, why.clone())));
    let Some(tls) = &backend.tls else { return (None, problems) };
    if let Some(other) = tls.well_known.as_deref().filter(|name| *name != "System") {
        let message = format!("{other:?} is not supported; use System");
        problems.push(unsupported("spec.tls.validation.wellKnownCACertificates", message));
    }
    let mut usable = |field: String, resolved: Result<Key, CertificateRefError>| match resolved {
        Ok(key) => Some(key),
        Err(CertificateRefError { code, part, reason, message, last_good }) => {
            let (field, is_fatal) = (format!("{field}.{part}"), last_good.is_none());
            problems.push(BackendProblem { code, field, reason, message, is_fatal });
            last_good.map(|key| *key)
        }
    };
    let mut bundles = Vec::new();
    for (index, reference) in tls.authorities.iter().enumerate() {
        let field = format!("spec.tls.validation.caCertificateRefs[{index}]");
        bundles.extend(usable(field, bundle(objects, &meta.object, reference)));
    }
    let client_certificate = backend.client_certificate.as_ref().and_then(|reference| {
        usable("spec.tls.clientCertificateRef".to_owned(), certificate(objects, meta, reference))
    });
    let authorities = if tls.authorities.is_empty() { Authorities::System } else { Authorities::Bundles(bundles) };
    let (hostname, names) = (tls.hostname.clone(), tls.names.clone());
    (Some(BackendTls { hostname, names, authorities, client_certificate, any_gateway: true }), problems)
}

/// The Service of an XBackend.
pub(crate) fn service(
    objects: &Objects,
    meta: &Meta,
    backend: &XBackend,
    tls: Option<BackendTls>,
) -> resource::Service {
    let app = backend.app.unwrap_or_default();
    resource::Service {
        ports: vec![snapshot::ServicePort { name: String::new(), port: backend.port, app, tls, proxy_protocol: false }],
        retry: retry(objects, &meta.object),
        ..Default::default()
    }
}

/// Returns whether a pod has all of some labels.
pub(crate) fn selects(labels: &BTreeMap<String, String>, pod: &Meta) -> bool {
    labels.iter().all(|(name, value)| pod.labels.get(name) == Some(value))
}

/// The endpoints of an XBackend that selects pods.
pub(crate) fn endpoints(
    objects: &Objects,
    backend: &ObjectRef,
    labels: &BTreeMap<String, String>,
    port: u16,
) -> EndpointSlice {
    let endpoints = selected_endpoints(objects, &backend.namespace, labels);
    EndpointSlice { service: service_key(backend), ports: vec![(String::new(), port)], udp: Vec::new(), endpoints }
}

/// The running pods with some labels in a namespace. Each has its primary address.
pub(crate) fn selected_endpoints(
    objects: &Objects,
    namespace: &str,
    labels: &BTreeMap<String, String>,
) -> Vec<Endpoint> {
    let endpoint = |object: &Object| match &object.spec {
        Spec::Pod(pod) if !pod.ended && selects(labels, &object.meta) => Some(Endpoint {
            address: *pod.addresses.first()?,
            node: Some(pod.node.clone()).filter(|node| !node.is_empty()),
            zone: None,
            pod: Some(object.meta.object.name.to_string()),
            ready: pod.ready,
            serving: pod.ready,
            terminating: false,
            for_zones: Vec::new(),
            for_nodes: Vec::new(),
            ready_since: None,
        }),
        _ => None,
    };
    objects.in_namespace(ObjectKind::Pod, namespace).filter_map(endpoint).collect()
}

/// The XBackendTrafficPolicy that applies to a Service or XBackend.
fn traffic_policy<'a>(objects: &'a Objects, backend: &ObjectRef) -> Option<&'a BackendTrafficPolicy> {
    match &attached::oldest(objects, ObjectKind::BackendTrafficPolicy, backend)?.spec {
        Spec::BackendTrafficPolicy(policy) => Some(policy),
        _ => None,
    }
}

/// The retry budget of a Service or XBackend.
pub(crate) fn retry(objects: &Objects, backend: &ObjectRef) -> Option<RetryConstraint> {
    traffic_policy(objects, backend)?.retry
}

/// The session persistence of a rule that has none of its own: that of the first of its backends to have one. An
/// unnamed session is named after the backends, so that rules with the same backends share it.
pub(crate) fn session(objects: &Objects, backends: &[Backend]) -> Option<SessionPersistence> {
    let (service, session) = backends.iter().find_map(|backend| {
        let service = match &backend.target {
            BackendTarget::Service { service, .. } => service,
            BackendTarget::External(target) => target.service.as_ref()?,
            BackendTarget::Invalid { .. } => return None,
        };
        let name = declared_as(service);
        let own = Some(&name).filter(|name| name.kind == ObjectKind::XBackend).and_then(|name| objects.xbackend(name));
        let own = own.and_then(|(_, backend)| backend.session.as_ref());
        Some((service, own.or_else(|| traffic_policy(objects, &name)?.session.as_ref())?))
    })?;
    let mut session = session.clone();
    if session.name.is_empty() {
        let all: Vec<String> = backends.iter().map(|backend| backend.target.reference()).collect();
        session.name = default_name(service, &all.join(" "));
    }
    Some(session)
}
