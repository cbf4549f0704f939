//! Resolves what `auth-url` and `auth-proxy-set-headers` name, and builds the external authorization filter.

use std::net::Ipv4Addr;

use crate::compile::codes::{self, Code};
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::members::IngressEntry;
use crate::compile::objects::grants::{may_use, permitted};
use crate::compile::route::backends::{self, ReferenceStyle};
use crate::compile::world::World;
use crate::filter::{auth_header, auth_template};
use crate::intent::{AuthHost, BackendRef, ExternalAuthOptions, ObjectReference};
use crate::object::{Finding, Ingress, ObjectKind, ObjectRef};
use crate::snapshot::{BackendTarget, Filter, LocalHost};
use crate::template::Template;

/// The most headers in the ConfigMap of `auth-proxy-set-headers`.
const MAX_HEADERS: usize = 64;

/// Builds the filter. If its service does not resolve, requests get 500. Returns `Err` if its headers are unusable.
pub(super) fn filter(
    world: &World,
    class: &ClassState,
    (meta, ingress): IngressEntry<'_>,
    findings: &mut Vec<Finding>,
) -> Result<Option<Filter>, ()> {
    let Some(auth) = ingress.options.auth.as_deref() else { return Ok(None) };
    let mut report = |name: &str, code: Code, message: String| {
        findings.push(match auth.is_global {
            true => code.at(&meta.object, "", format!("global-{name} of the class's ConfigMap: {message}")),
            false => {
                code.at(&meta.object, format!("metadata.annotations[\"nginx.ingress.kubernetes.io/{name}\"]"), message)
            }
        });
    };
    let resolver = Resolver { world, class, auth, namespace: &meta.object.namespace };
    let mut filter = auth.filter.clone();
    filter.options.variables.extend(ingress.options.access.variables.iter().cloned());
    let service = auth
        .service
        .as_ref()
        .filter(|service| auth.host.as_ref().is_none_or(|host| resolver.means_service(service, host)));
    let resolved = match (service, &auth.host) {
        (Some(service), _) => Some(resolver.service(service)),
        (None, Some(host)) => {
            filter.options.local = resolver.local(ingress, host);
            Some(resolver.outside(host))
        }
        (None, None) => None,
    };
    filter.target = resolved.map(|resolved| {
        resolved.unwrap_or_else(|Problem { code, reason, message }| {
            report("auth-url", code, message);
            BackendTarget::Invalid { reason: reason.to_owned() }
        })
    });
    if let Some(map) = &auth.header_map {
        let headers = resolver.headers(&meta.object, map).map_err(|message| {
            report("auth-proxy-set-headers", codes::AUTH_HEADERS, format!("{message}; requests get 500"));
        })?;
        // Those of `auth-snippet` come later, and so take precedence.
        filter.options.set_headers.splice(0..0, headers);
    }
    Ok(Some(Filter::ExternalAuth(filter)))
}

/// Why the service does not resolve.
struct Problem {
    code: Code,
    reason: &'static str,
    message: String,
}

struct Resolver<'a> {
    world: &'a World,
    class: &'a ClassState,
    auth: &'a ExternalAuthOptions,
    /// The namespace of the Ingress.
    namespace: &'a str,
}

impl Resolver<'_> {
    fn namespace_of<'s>(&'s self, service: &'s BackendRef) -> &'s str {
        service.namespace.as_deref().unwrap_or(self.namespace)
    }

    /// Whether an operator has allowed this Service for all namespaces.
    fn is_shared(&self, service: &BackendRef) -> bool {
        let mut shared = self.class.parameters.auth_services.iter();
        shared.any(|shared| *shared.namespace == *self.namespace_of(service) && *shared.name == *service.name)
    }

    /// Whether a name that can also be a domain means a Service. The owner of a namespace such as `com` must not be
    /// able to take over `https://example.com` by creating a Service.
    fn means_service(&self, service: &BackendRef, host: &AuthHost) -> bool {
        let namespace = self.namespace_of(service);
        let has_domain = host.name.split('.').count() > 2;
        let (from, to) = ((ObjectKind::Ingress, self.namespace), (ObjectKind::Service, namespace, &*service.name));
        let may_refer = namespace == self.namespace || has_domain && permitted(&self.world.objects, from, to);
        let is_trusted = self.is_shared(service) || !self.auth.is_global && may_refer;
        is_trusted && (!has_domain || self.world.objects.service(namespace, &service.name).is_some())
    }

    fn service(&self, service: &BackendRef) -> Result<BackendTarget, Problem> {
        let is_allowed = self.auth.is_global || self.is_shared(service);
        let from = (ObjectKind::Ingress, if is_allowed { self.namespace_of(service) } else { self.namespace });
        backends::resolve(self.world, from, service, ReferenceStyle::Route).map_err(|problem| {
            let advice = match problem.reason {
                "RefNotPermitted" => ", or the class's GatewayParameters must list it in spec.ingress.authServices",
                _ => "",
            };
            Problem { code: problem.code, reason: problem.reason, message: problem.message + advice }
        })
    }

    /// The routes that may answer for a host. Anybody can claim a host whose DNS name points elsewhere, so for another
    /// host than its own, an Ingress trusts only its namespace and those of the class's `authServices`.
    fn local(&self, ingress: &Ingress, host: &AuthHost) -> Option<LocalHost> {
        if host.port != if self.auth.filter.options.tls { 443 } else { 80 } {
            return None;
        }
        if ingress.paths.iter().any(|path| path.host.as_ref() == Some(&host.name)) {
            return Some(LocalHost::default());
        }
        let shared = self.class.parameters.auth_services.iter().map(|service| &*service.namespace);
        let own = (!self.auth.is_global).then_some(self.namespace);
        let namespaces: Vec<String> = own.into_iter().chain(shared).map(str::to_owned).collect();
        (!namespaces.is_empty()).then_some(LocalHost { namespaces })
    }

    /// A host outside the cluster. Peers check the addresses of a DNS name when they resolve it.
    fn outside(&self, AuthHost { name, port }: &AuthHost) -> Result<BackendTarget, Problem> {
        let access = &self.class.external;
        let address = if name == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { name.parse().ok() };
        match address.and_then(|address| access.refusal(address)) {
            Some(why) => {
                let message = format!("{name} {why}; requests get 500");
                Err(Problem { code: codes::AUTH_HOST, reason: "RefNotPermitted", message })
            }
            None => Ok(BackendTarget::external(name, *port, self.auth.filter.options.tls, access)),
        }
    }

    /// The headers in the ConfigMap of `auth-proxy-set-headers`.
    fn headers(&self, ingress: &ObjectRef, map: &ObjectReference) -> Result<Vec<(String, Template)>, String> {
        let (namespace, name) = (map.namespace.as_deref().unwrap_or(self.namespace), map.name.as_str());
        let (objects, to) = (&self.world.objects, (ObjectKind::ConfigMap, namespace, name));
        may_use(objects, ingress, to)?;
        let map = objects.config_map(namespace, name).ok_or(format!("ConfigMap {namespace}/{name} does not exist"))?;
        if map.data.len() > MAX_HEADERS {
            return Err(format!("ConfigMap {namespace}/{name} has more than {MAX_HEADERS} headers"));
        }
        let mut headers = Vec::new();
        for (key, value) in &map.data {
            let header =
                auth_template(value.trim(), &self.auth.known_variables).and_then(|value| auth_header(key, value));
            headers
                .extend(header.map_err(|why| format!("{key:?} in ConfigMap {namespace}/{name} is unusable: {why}"))?);
        }
        Ok(headers)
    }
}
