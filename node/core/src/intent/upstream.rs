//! The settings of an Ingress for error pages, load balancing, retries, mirrors and response rewriting.

use std::time::Duration;

use super::{BackendRef, ObjectKind, ObjectRef, PortRef};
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
    pub(super) fn services<'a>(&'a self, own: &'a str) -> impl Iterator<Item = ObjectRef> {
        let mirror = self.mirror.as_ref().and_then(|mirror| cluster_service(&mirror.host));
        let named = self.default_backend.as_deref().map(|name| (own, name)).into_iter().chain(mirror);
        named.map(|(namespace, name)| ObjectRef::new(ObjectKind::Service, namespace, name))
    }
}

/// The namespace and name of the Service that a host names as `NAME.NAMESPACE.svc[.cluster.local]`.
pub fn cluster_service(host: &str) -> Option<(&str, &str)> {
    let host = host.strip_suffix('.').unwrap_or(host);
    let (name, namespace) =
        host.strip_suffix(".cluster.local").unwrap_or(host).strip_suffix(".svc")?.split_once('.')?;
    (!namespace.contains('.')).then_some((namespace, name))
}

/// Like [`cluster_service`], but also for `NAME.NAMESPACE`. That may be an outside host too, unless it ends with a dot.
pub(crate) fn possible_service(host: &str) -> Option<(&str, &str)> {
    let short = || host.split_once('.').filter(|(_, namespace)| !namespace.contains('.'));
    cluster_service(host).or_else(|| short().map(|(name, namespace)| (namespace, name)))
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
