//! ConfigMaps that configure Ingresses.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Finding, ObjectKind, ObjectRef};
use crate::intent::{GlobalAuth, IngressOptions, PortRef};
use crate::snapshot::{Parameters, TlsVersions, TrafficSettings};

/// A ConfigMap without CA certificates. What its data means depends on the object that names it.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct ConfigMap {
    /// `data`.
    pub data: BTreeMap<String, String>,
    /// What it means as the ConfigMap of an ingress-nginx controller. All maps without such keys share one value.
    pub settings: Arc<ControllerSettings>,
}

impl ConfigMap {
    /// Whether it has neither keys of ingress-nginx nor mapped ports.
    pub fn is_plain_data(&self) -> bool {
        !self.settings.is_recognized && self.services().next().is_none()
    }

    fn services(&self) -> impl Iterator<Item = ObjectRef> {
        let ports = self.data.iter().filter(|(key, _)| key.parse::<u16>().is_ok());
        ports.filter_map(|(_, value)| Some(StreamTarget::parse(value)?.service))
    }

    /// The objects that it names, as a controller's ConfigMap or as a map of TCP or UDP ports.
    pub(crate) fn references(&self, own: &ObjectRef) -> Vec<ObjectRef> {
        let settings = &*self.settings;
        let maps = [&settings.add_headers, &settings.proxy_set_headers].into_iter().flatten().cloned();
        let auth = settings.global_auth.service().map(|service| {
            ObjectRef::new(ObjectKind::Service, service.namespace.as_deref().unwrap_or(&own.namespace), &service.name)
        });
        maps.chain(auth).chain(self.services()).filter(|target| target != own).collect()
    }
}

/// The keys of an ingress-nginx controller's ConfigMap, with ingress-nginx's defaults for the absent ones.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct ControllerSettings {
    /// Whether the map has any key that ingress-nginx knows. If not, its keys have no findings yet.
    pub is_recognized: bool,
    /// The defaults for the class's GatewayParameters, except `traffic`.
    pub parameters: Parameters,
    /// The settings for all traffic, without the headers that other ConfigMaps hold.
    pub traffic: TrafficSettings,
    /// `ssl-protocols`.
    pub tls_versions: TlsVersions,
    /// The keys that are defaults of annotations.
    pub defaults: IngressOptions,
    /// Whether `ssl-redirect` is false. It matters for an Ingress that turns `force-ssl-redirect` off.
    pub no_ssl_redirect: bool,
    /// `retry-non-idempotent`, which also adds to the conditions of an Ingress.
    pub retry_non_idempotent: bool,
    /// `allow-cross-namespace-resources`: annotations may name Secrets and ConfigMaps of any namespace.
    pub allows_other_namespaces: bool,
    /// `global-auth-*`.
    pub global_auth: GlobalAuth,
    /// `http-redirect-code`.
    pub redirect_status: Option<u16>,
    /// `add-headers`: the ConfigMap with response headers.
    pub add_headers: Option<ObjectRef>,
    /// `proxy-set-headers`: the ConfigMap with request headers.
    pub proxy_set_headers: Option<ObjectRef>,
    /// The annotations that Ingresses must not have, each with the key that forbids it.
    pub forbidden: BTreeMap<&'static str, &'static str>,
    /// The keys that restrict access.
    pub restrictions: Vec<&'static str>,
    /// The keys that may restrict access and cannot be enforced. If there are any, every request gets 500.
    pub unenforced: Vec<String>,
    /// The findings, which count only if a class names the map.
    pub findings: Vec<Finding>,
}

/// A value in a map of TCP or UDP ports: `NAMESPACE/SERVICE:PORT[:PROXY[:PROXY]]`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StreamTarget {
    /// The Service.
    pub service: ObjectRef,
    /// Its port.
    pub port: PortRef,
    /// Whether clients send a PROXY protocol header.
    pub reads_proxy_header: bool,
    /// Whether pods get one.
    pub sends_proxy_header: bool,
}

impl StreamTarget {
    /// Parses a value; `None` if it has another form.
    pub(crate) fn parse(value: &str) -> Option<Self> {
        let is_name = |name: &str| {
            (1..=63).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let mut parts = value.trim().splitn(4, ':');
        let (namespace, name) = parts.next()?.split_once('/')?;
        let port = parts.next().filter(|port| [namespace, name, port].into_iter().all(is_name))?;
        let mut flag = || match parts.next().unwrap_or_default() {
            "" => Some(false),
            word => word.eq_ignore_ascii_case("PROXY").then_some(true),
        };
        Some(StreamTarget {
            service: ObjectRef::new(ObjectKind::Service, namespace, name),
            port: port.parse().map_or_else(|_| PortRef::Name(port.to_owned()), PortRef::Number),
            reads_proxy_header: flag()?,
            sends_proxy_header: flag()?,
        })
    }
}
