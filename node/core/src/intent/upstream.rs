//! The settings of an Ingress for error pages, load balancing, retries, mirrors and response rewriting.

use std::time::Duration;

use super::{BackendRef, PortRef};
use crate::object::{ObjectKind, ObjectRef};
use crate::snapshot::{Balancing, FailoverConditions, MirrorRequest, ResponseRewrite};

/// How an Ingress uses its backends. `None` means not set, so that a class can supply a default.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UpstreamOptions {
    /// `custom-http-errors`.
    pub error_codes: Option<Vec<u16>>,
    /// The class's `custom-http-errors`. They apply without `error_codes`, and use only the class's default backend.
    pub class_error_codes: Vec<u16>,
    /// The opposite of `disable-proxy-intercept-errors`.
    pub intercept_errors: Option<bool>,
    /// `default-backend`: a Service in the Ingress's namespace.
    pub default_backend: Option<String>,
    /// `upstream-hash-by`, or else `load-balance`.
    pub balancing: Option<Balancing>,
    /// `proxy-next-upstream`.
    pub next_upstream: Option<FailoverConditions>,
    /// `proxy-next-upstream-tries`; 0 is no limit.
    pub next_upstream_tries: Option<u32>,
    /// `proxy-next-upstream-timeout`; zero is no limit.
    pub next_upstream_timeout: Option<Duration>,
    /// `proxy-redirect-*` and `proxy-cookie-*`.
    pub response: ResponseRewrite,
    /// `mirror-*`.
    pub mirror: Option<MirrorOptions>,
}

/// The URL that gets a copy of each request.
#[derive(Clone, Debug, PartialEq)]
pub struct MirrorOptions {
    /// Whether its scheme is `https`.
    pub https: bool,
    /// Its host, in lower case.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The form of the copies.
    pub request: MirrorRequest,
}

impl UpstreamOptions {
    /// Parses a list of statuses from 400 to 599, separated by commas.
    pub fn parse_error_codes(text: &str) -> Option<Vec<u16>> {
        let words = text.split(',').map(str::trim).filter(|word| !word.is_empty());
        let mut codes: Vec<u16> =
            words.map(|word| word.parse().ok().filter(|code| (400..600).contains(code))).collect::<Option<_>>()?;
        codes.sort_unstable();
        codes.dedup();
        Some(codes)
    }

    /// The Services that these settings name, for an Ingress in the namespace `own`.
    pub(crate) fn services<'a>(&'a self, own: &'a str) -> impl Iterator<Item = ObjectRef> {
        let mirror = self.mirror.as_ref().and_then(|mirror| cluster_service(&mirror.host));
        let named = self.default_backend.as_deref().map(|name| (own, name)).into_iter().chain(mirror);
        named.map(|(namespace, name)| ObjectRef::new(ObjectKind::Service, namespace, name))
    }
}

/// A host in one of the forms in which the cluster's DNS names a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceHost<'a> {
    /// The Service's name.
    pub name: &'a str,
    /// Its namespace. `None` is the client's.
    pub namespace: Option<&'a str>,
    /// What follows `.svc`, which may be nothing. `None` for the short forms `NAME` and `NAME.NAMESPACE`.
    pub domain: Option<&'a str>,
}

impl<'a> ServiceHost<'a> {
    /// Parses `NAME`, `NAME.NAMESPACE` or `NAME.NAMESPACE.svc[.DOMAIN]`. A final dot rules out the second form.
    pub fn parse(host: &'a str) -> Option<Self> {
        let relative = host.strip_suffix('.').unwrap_or(host);
        let (name, namespace, domain) = match relative.splitn(4, '.').collect::<Vec<_>>()[..] {
            [name] => (name, None, None),
            [name, namespace] if relative == host => (name, Some(namespace), None),
            [name, namespace, "svc"] => (name, Some(namespace), Some("")),
            [name, namespace, "svc", domain] => (name, Some(namespace), Some(domain)),
            _ => return None,
        };
        Some(ServiceHost { name, namespace, domain })
    }

    /// Whether somebody could have registered it, as `example.com` or `a.b.svc.example.com`.
    pub fn may_be_public(&self) -> bool {
        let is_reserved = |domain: &str| matches!(domain.rsplit('.').next(), Some("" | "local" | "internal"));
        self.namespace.is_some() && !self.domain.is_some_and(is_reserved)
    }

    /// Whether it has `.svc` with no domain or the usual one.
    pub(crate) fn has_default_domain(&self) -> bool {
        matches!(self.domain, Some("" | "cluster.local"))
    }

    /// The namespace and name, if it has both.
    pub(crate) fn service(self) -> Option<(&'a str, &'a str)> {
        Some((self.namespace?, self.name))
    }
}

/// The namespace and name of the Service that a host names as `NAME.NAMESPACE.svc[.cluster.local]`.
pub fn cluster_service(host: &str) -> Option<(&str, &str)> {
    ServiceHost::parse(host).filter(ServiceHost::has_default_domain)?.service()
}

impl BackendRef {
    /// A reference to a port of a Service.
    pub(crate) fn to_port((namespace, name): (&str, &str), port: Option<u16>) -> Self {
        BackendRef {
            group: String::new(),
            kind: ObjectKind::Service.name().to_owned(),
            namespace: Some(namespace.to_owned()),
            name: name.to_owned(),
            port: port.map(PortRef::Number),
            weight: 1,
            filters: Vec::new(),
        }
    }
}
