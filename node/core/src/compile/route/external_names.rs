//! Resolves references to ExternalName Services, where the operator of the class allows them.

use std::sync::Arc;

use super::backends::{self, BackendError, Fields, ReferenceStyle};
use crate::compile::codes;
use crate::compile::world::World;
use crate::intent::{BackendRef, PortRef, ServiceHost, ServicePort};
use crate::object::{ObjectKind, Service};
use crate::snapshot::{AppProtocol, BackendTarget, ExternalAccess, ExternalTarget, Key};

/// A permitted reference to an ExternalName Service.
pub(super) struct ExternalName<'a> {
    pub(super) world: &'a World,
    /// The kind and namespace of the referring object.
    pub(super) from: (ObjectKind, &'a str),
    pub(super) key: Key,
    pub(super) service: &'a Service,
    pub(super) style: ReferenceStyle,
    pub(super) fields: Fields,
}

impl ExternalName<'_> {
    /// Resolves the reference to the outside `host`, or to the Service of this cluster that it names.
    pub(super) fn resolve(
        &self,
        host: &str,
        wanted: Option<&PortRef>,
        access: &ExternalAccess,
    ) -> Result<BackendTarget, BackendError> {
        // No permission would help these two, so their findings do not ask for one.
        if self.style == ReferenceStyle::Mesh {
            return Err(self.refuse("a route with a Service as parent cannot use; use a Service with endpoints"));
        }
        let named = self.named_service(host);
        if self.from.0 == ObjectKind::UdpRoute && named.is_none() {
            return Err(self.refuse("a UDPRoute cannot use; use a Service with endpoints"));
        }
        if !access.enabled {
            return Err(self.refuse(
                "could point anywhere; use a Service with endpoints, or ask the operator to set \
                 spec.externalBackends.enabled in the GatewayParameters of the class",
            ));
        }
        let port = self.port(wanted)?;
        backends::check_app_protocol(self.world, self.from.0, (&self.key, &port), &self.fields)?;
        // Kubernetes ignores the `targetPort` of such a Service, but ingress-nginx dials it.
        let mut mapped = self.service.external_ports.iter().filter(|_| self.from.0 == ObjectKind::Ingress);
        let number = mapped.find(|(from, _)| *from == port.port).map_or(port.port, |(_, to)| *to);
        let mut target = ExternalTarget {
            app: self.world.policies.app(&self.key, &port),
            tls: self.world.policies.of(&self.key, &port),
            proxy_protocol: self.service.proxy_protocol,
            service: Some(self.key.clone()),
            ..ExternalTarget::new(host, number, access)
        };
        if let Some(named) = named {
            return self.alias(named, &target);
        }
        if target.address().is_none() && !is_dns_name(&target.host) {
            return Err(self.refuse("has no valid DNS name in spec.externalName"));
        }
        if let Some(why) = target.refusal() {
            return Err(self.refuse(&format!("names {host}: that {why}")));
        }
        if let Some(tls) = target.tls.as_mut().filter(|tls| tls.hostname.is_empty()) {
            tls.hostname.clone_from(&target.host);
        }
        Ok(BackendTarget::External(Arc::new(target)))
    }

    /// A short name means a Service only if there is one, as with the search domains of a pod. A name in an unknown
    /// domain never does, because another cluster may have a Service of the same name.
    fn named_service<'h>(&self, host: &'h str) -> Option<(&'h str, &'h str)> {
        let host = ServiceHost::parse(host)?;
        host.service().filter(|(namespace, name)| match host.domain {
            Some(domain) => host.has_default_domain() || self.world.cluster_domain.as_deref() == Some(domain),
            None => self.world.objects.service(namespace, name).is_some_and(|(_, found)| found.external_name.is_none()),
        })
    }

    /// Resolves the named Service as if the object referred to it directly, so that the same grants and policies apply.
    fn alias(&self, named: (&str, &str), wanted: &ExternalTarget) -> Result<BackendTarget, BackendError> {
        let reference = BackendRef::to_port(named, Some(wanted.port));
        let target = backends::resolve(self.world, self.from, &reference, ReferenceStyle::Route).map_err(|error| {
            let message = format!("{} is an ExternalName for another Service: {}", self.key, error.message);
            BackendError { field: self.fields.name, message, ..error }
        })?;
        let BackendTarget::Service { service, port } = &target else { return Ok(target) };
        let ports = self.world.objects.service(named.0, named.1).into_iter().flat_map(|(_, found)| &found.ports);
        let policies = &self.world.policies;
        let lacks = |port: &ServicePort| {
            wanted.tls.is_some() && policies.of(service, port).is_none()
                || wanted.app == AppProtocol::H2c && policies.app(service, port) != AppProtocol::H2c
        };
        if ports.filter(|one| one.port == *port && one.protocol == "TCP").any(lacks) {
            return Err(self.refuse(&format!(
                "asks for TLS or HTTP/2 but names {service}, whose own settings apply; give that Service a \
                 BackendTLSPolicy or an appProtocol"
            )));
        }
        Ok(target)
    }

    /// The referenced port. Such a Service need not declare its ports, so any number is accepted.
    fn port(&self, wanted: Option<&PortRef>) -> Result<ServicePort, BackendError> {
        match (backends::port(self.service, self.from.0, wanted), wanted) {
            (Ok(port), _) => Ok(port.clone()),
            (Err(_), Some(PortRef::Number(port))) => {
                Ok(ServicePort { name: String::new(), port: *port, protocol: "TCP".to_owned(), app_protocol: None })
            }
            (Err(problem), _) => {
                let message = format!("{} {problem}", self.key);
                Err(BackendError {
                    code: codes::BACKEND_PORT,
                    field: self.fields.port,
                    reason: "BackendNotFound",
                    message,
                })
            }
        }
    }

    fn refuse(&self, which: &str) -> BackendError {
        let Key { namespace, name, .. } = &self.key;
        let message = format!("Service {namespace}/{name} is of type ExternalName, which {which}");
        BackendError { code: codes::BACKEND_EXTERNAL_NAME, field: self.fields.name, reason: "InvalidKind", message }
    }
}

fn is_dns_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    name.len() <= 253 && name.split('.').all(|label| (1..64).contains(&label.len()) && label.bytes().all(is_allowed))
}
