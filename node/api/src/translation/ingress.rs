//! Translates Ingress and IngressClass.

use k8s_openapi::api::networking::v1 as kube;
use meshgate_core::intent::{
    BackendRef, IngressClass, IngressPath, IngressPathType, IngressTls, ObjectReference, PortRef,
};
use meshgate_core::object::Ingress;

use super::check::{Checker, quote};
use super::{annotations, code, pattern};

/// Marks the default IngressClass.
const DEFAULT_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";

/// Lists other controllers' classes whose Ingresses a meshgate class also serves, as long as both classes exist.
const ALSO_SERVES: &str = "meshgate.dev/also-serves";

/// The legacy annotation that `spec.ingressClassName` replaced.
const CLASS: &str = "kubernetes.io/ingress.class";

pub(super) fn class(class: kube::IngressClass, check: &mut Checker) -> IngressClass {
    let spec = class.spec.unwrap_or_default();
    let controller = spec.controller.unwrap_or_default();
    let parameters = spec.parameters.map(|reference| {
        let kube::IngressClassParametersReference { api_group, kind, name, namespace, scope: _ } = reference;
        ObjectReference { group: api_group.unwrap_or_default(), kind, namespace, name }
    });
    check.text("spec.controller", &controller, &pattern::CONTROLLER);
    let mut annotations = class.metadata.annotations.unwrap_or_default();
    let is_default = annotations.remove(DEFAULT_CLASS).as_deref() == Some("true");
    let also = annotations.remove(ALSO_SERVES).unwrap_or_default();
    let also = also.split(',').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect();
    IngressClass { controller, is_default, also, parameters }
}

pub(super) fn ingress(object: kube::Ingress, check: &mut Checker) -> Ingress {
    let spec = object.spec.unwrap_or_default();
    let annotations = object.metadata.annotations.unwrap_or_default();
    let mut ingress = Ingress::default();
    (*ingress.options, ingress.behavior) = annotations::options(&annotations, check);
    let options = &mut ingress.options;
    let annotation = annotations.get(CLASS).filter(|class| !class.is_empty()).cloned();
    ingress.class = spec.ingress_class_name.filter(|class| !class.is_empty()).or(annotation);
    check.optional("spec.ingressClassName", ingress.class.as_deref(), &pattern::SUBDOMAIN);
    let rules = spec.rules.unwrap_or_default();
    if rules.is_empty() && spec.default_backend.is_none() {
        check.refuse(code::REQUIRED, "spec", "either rules or defaultBackend is required");
    }
    let default_backend = spec.default_backend.map(|item| backend("spec.defaultBackend", item, check));
    let mut paths = Vec::new();
    for (i, rule) in rules.into_iter().enumerate() {
        let pathless = rule.host.clone().filter(|host| rule.http.is_none() && !host.is_empty());
        options.pathless_hosts.extend(pathless.map(|host| (format!("spec.rules[{i}]"), host)));
        self::rule(&format!("spec.rules[{i}]"), rule, &mut paths, check);
    }
    let tls = spec.tls.unwrap_or_default().into_iter().enumerate();
    let mut tls: Vec<IngressTls> = tls.map(|(i, item)| tls_entry(&format!("spec.tls[{i}]"), item, check)).collect();
    let aliases = annotations::aliases(&annotations, check);
    add_aliases(&aliases, &mut paths, &mut tls, check);
    if options.www {
        // A certificate often covers both names. If it does not, browsers warn, just as they would without one.
        for entry in &mut tls {
            let named = || entry.hosts.iter().chain(&entry.aliases);
            let others = named().filter(|host| !host.starts_with("*."));
            let others = others.map(|host| host.strip_prefix("www.").map_or(format!("www.{host}"), str::to_owned));
            let others: Vec<String> = others.filter(|other| !named().any(|host| host == other)).collect();
            entry.aliases.extend(others);
        }
    }
    ingress.paths = paths;
    if options.canary.is_some() {
        if default_backend.is_some() {
            let message = "is ignored: a canary only takes a share of another Ingress's paths; list them in rules";
            check.warn(code::UNSUPPORTED, "spec.defaultBackend", message);
        }
        // A canary also uses the certificates of its main Ingress.
        return ingress;
    }
    options.aliases = aliases;
    options.declared = annotations::declared::names(&annotations, check);
    ingress.default_backend = default_backend;
    ingress.tls = tls;
    ingress
}

/// Gives each alias the certificates of the hosts, and all of their paths that it does not define itself.
fn add_aliases(aliases: &[String], paths: &mut Vec<IngressPath>, tls: &mut [IngressTls], check: &mut Checker) {
    if aliases.is_empty() {
        return;
    }
    let Some(further) = IngressPath::aliased(paths, |_| aliases) else {
        let message = format!("these aliases add more than {} paths; split the Ingress", IngressPath::MAX_ALIASED);
        return check.refuse(
            code::LIMIT,
            "metadata.annotations[\"nginx.ingress.kubernetes.io/server-alias\"]",
            message,
        );
    };
    let is_served = |host: &String| paths.iter().any(|path| path.host.as_ref() == Some(host));
    for entry in tls.iter_mut().filter(|entry| entry.hosts.iter().any(is_served)) {
        entry.aliases.extend(aliases.iter().filter(|alias| !entry.hosts.contains(alias)).cloned());
    }
    paths.extend(further);
}

fn rule(at: &str, rule: kube::IngressRule, paths: &mut Vec<IngressPath>, check: &mut Checker) {
    let host = rule.host.filter(|host| !host.is_empty());
    check.optional(&format!("{at}.host"), host.as_deref(), &pattern::HOSTNAME);
    if host.as_deref().is_some_and(|host| host.parse::<std::net::Ipv4Addr>().is_ok()) {
        check.refuse(code::VALUE, &format!("{at}.host"), "must be a DNS name, not an IP address");
    }
    // Without `http` the host's requests go to the default backend.
    let Some(http) = rule.http else { return };
    if http.paths.is_empty() {
        check.refuse(code::REQUIRED, &format!("{at}.http.paths"), "at least one path is required");
    }
    for (i, item) in http.paths.into_iter().enumerate() {
        paths.push(path(format!("{at}.http.paths[{i}]"), host.clone(), item, check));
    }
}

fn path(at: String, host: Option<String>, item: kube::HTTPIngressPath, check: &mut Checker) -> IngressPath {
    let mut path = item.path.unwrap_or_default();
    let field = format!("{at}.path");
    let path_type = match item.path_type.as_str() {
        "Exact" => IngressPathType::Exact,
        "Prefix" => IngressPathType::Prefix,
        "ImplementationSpecific" => {
            if path.is_empty() {
                "/".clone_into(&mut path);
            } else if !path.starts_with('/') {
                check.refuse(code::VALUE, &field, format!("{} must start with '/'", quote(&path)));
            }
            IngressPathType::ImplementationSpecific
        }
        "" => {
            let message = "is required: one of Exact, Prefix, ImplementationSpecific";
            check.refuse(code::REQUIRED, &format!("{at}.pathType"), message);
            IngressPathType::Exact
        }
        other => {
            check.unknown_value(&format!("{at}.pathType"), other, &["Exact", "Prefix", "ImplementationSpecific"]);
            IngressPathType::Exact
        }
    };
    if path_type != IngressPathType::ImplementationSpecific
        && let Some(problem) = pattern::path_problem(&path)
    {
        check.refuse(code::VALUE, &field, format!("{} {problem}", quote(&path)));
    }
    let backend = backend(&format!("{at}.backend"), item.backend, check);
    IngressPath { field: at, host, alias: false, path, path_type, backend }
}

fn backend(at: &str, backend: kube::IngressBackend, check: &mut Checker) -> BackendRef {
    let mut out = BackendRef {
        group: String::new(),
        kind: "Service".to_owned(),
        namespace: None,
        name: String::new(),
        port: None,
        weight: 1,
        filters: Vec::new(),
    };
    match (backend.service, backend.resource) {
        (Some(service), None) => {
            check.text(&format!("{at}.service.name"), &service.name, &pattern::LABEL);
            out.name = service.name;
            out.port = port(&format!("{at}.service.port"), service.port, check);
        }
        (None, Some(resource)) => {
            let message = format!("backends of kind {} are not supported: use a Service", quote(&resource.kind));
            check.error(code::UNSUPPORTED, &format!("{at}.resource"), message);
            // Not a Service, so it resolves to nothing and its requests get an error.
            out.group = resource.api_group.unwrap_or_default();
            out.kind = resource.kind;
            out.name = resource.name;
        }
        _ => check.refuse(code::CONFLICT, at, "exactly one of service and resource is required"),
    }
    out
}

fn port(at: &str, port: Option<kube::ServiceBackendPort>, check: &mut Checker) -> Option<PortRef> {
    let port = port.unwrap_or_default();
    let name = port.name.filter(|name| !name.is_empty());
    match (port.number.filter(|number| *number != 0), name) {
        (Some(number), None) => Some(PortRef::Number(check.port(&format!("{at}.number"), number.into()))),
        (None, Some(name)) => Some(PortRef::Name(name)),
        _ => {
            check.refuse(code::CONFLICT, at, "exactly one of number and name is required");
            None
        }
    }
}

fn tls_entry(at: &str, entry: kube::IngressTLS, check: &mut Checker) -> IngressTls {
    let hosts = entry.hosts.unwrap_or_default();
    for (i, host) in hosts.iter().enumerate() {
        check.text(&format!("{at}.hosts[{i}]"), host, &pattern::HOSTNAME);
    }
    IngressTls { hosts, aliases: Vec::new(), secret: entry.secret_name.filter(|name| !name.is_empty()) }
}
