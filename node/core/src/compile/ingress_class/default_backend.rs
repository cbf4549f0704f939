//! The default backend of an IngressClass, which serves error pages and the requests that match no path.

use crate::compile::codes;
use crate::compile::objects::store::Objects;
use crate::object::{Finding, Meta, ObjectRef};
use crate::resource::{Gateway, Resource, Route};
use crate::snapshot::{Attachment, BackendTarget, HostPattern, Key, Kind, Protocol, RouteHost, Rule};
use crate::table::DEFAULT_BACKEND_HOST;

/// The first TCP port of a Service, which is the one that ingress-nginx uses for a default backend.
///
/// # Errors
/// Returns a message if there is none.
pub(crate) fn resolve(objects: &Objects, namespace: &str, name: &str) -> Result<BackendTarget, String> {
    let problem = |what: &str| format!("Service {namespace}/{name} {what}, so it is ignored");
    let (_, service) = objects.service(namespace, name).ok_or_else(|| problem("does not exist"))?;
    if service.external_name.is_some() {
        return Err(problem("is of type ExternalName, which cannot be a default backend"));
    }
    let port = service.ports.iter().find(|port| port.protocol == "TCP").ok_or_else(|| problem("has no TCP port"))?;
    Ok(BackendTarget::Service { service: Key::new(Kind::Service, namespace, name), port: port.port })
}

/// The route for unmatched requests, if the class's parameters name a usable Service.
pub(crate) fn route(
    objects: &Objects,
    (class, named): (&Meta, Option<&ObjectRef>),
    (key, gateway): (&Key, &Gateway),
    findings: &mut Vec<Finding>,
) -> Option<(Key, Resource)> {
    let report = |message: String| {
        let message = format!("spec.ingress.defaultBackend: {message}");
        findings.push(codes::DEFAULT_BACKEND.at(&class.object, "spec.parameters", message));
    };
    let target = resolve(objects, &named?.namespace, &named?.name).map_err(report).ok()?;
    let rule = Rule::catch_all(target);
    let hosts = vec![RouteHost::named(HostPattern::Exact(DEFAULT_BACKEND_HOST.to_owned()))];
    let listeners = gateway.listeners.iter().filter(|one| matches!(one.protocol, Protocol::Http | Protocol::Https));
    let attachments = listeners
        .map(|listener| Attachment { gateway: key.clone(), listener: listener.name.clone(), hosts: hosts.clone() })
        .collect();
    let route =
        Route { generation: class.generation, created: None, attachments, rules: vec![rule], ..Route::default() };
    Some((Key { kind: Kind::Ingress, ..key.clone() }, Resource::Route(route)))
}
