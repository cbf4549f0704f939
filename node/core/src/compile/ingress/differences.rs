//! Compares one Ingress with how ingress-nginx serves it: what it needs to behave the same, and findings for the rest.

use crate::compile::codes;
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::members::key;
use crate::compile::ingress_class::paths::host;
use crate::compile::route::backends;
use crate::compile::world::World;
use crate::intent::{BackendRef, IngressOptions, IngressPath, IngressPathType, PortRef, ServicePort};
use crate::object::{Finding, Ingress, Meta, ObjectKind};
use crate::snapshot::rules::{Condition, Statement, Test};
use crate::snapshot::{AppProtocol, BackendTarget, Filter, HostPattern, IngressBehavior, Key, PodPort, Rule};
use crate::template::Variable;

/// The headers that the gateway sets or corrects before snippets read them.
const CORRECTED: [&str; 3] = ["x-forwarded-proto", "x-forwarded-host", "x-forwarded-port"];

/// An Ingress and its surroundings.
#[derive(Clone, Copy)]
pub(super) struct Comparison<'a> {
    pub(super) world: &'a World,
    pub(super) class: &'a ClassState,
    pub(super) meta: &'a Meta,
    pub(super) ingress: &'a Ingress,
}

fn annotation(name: &str) -> String {
    format!("metadata.annotations[\"nginx.ingress.kubernetes.io/{name}\"]")
}

impl Comparison<'_> {
    /// What its route, which has these rules, does as in ingress-nginx.
    pub(super) fn behavior(self, rules: &[Rule]) -> IngressBehavior {
        let mut behavior = self.ingress.behavior.clone();
        behavior.cookie.omits_same_site &= self.class.is_migrated;
        if self.class.controller.streams_requests {
            behavior.request_buffering.get_or_insert(false);
        }
        let directories = self.directories().filter(|path| path.path_type != IngressPathType::Exact);
        behavior.directories = directories.map(|path| path.path.clone()).collect();
        for (index, rule) in (0..).zip(rules) {
            match self.own_protocol(rule) {
                Some(AppProtocol::Http1) => behavior.http1_rules.push(index),
                Some(AppProtocol::H2c) => behavior.http2_rules.push(index),
                None => {}
            }
        }
        behavior
    }

    /// The protocol that ingress-nginx would speak to its backends. `None` leaves the choice to their ports.
    fn wanted_protocol(self) -> Option<AppProtocol> {
        self.ingress.options.app.or(self.class.is_migrated.then_some(AppProtocol::Http1))
    }

    /// The protocol of a rule, if another Ingress selects a different one for its backend's port.
    fn own_protocol(self, rule: &Rule) -> Option<AppProtocol> {
        let wanted = self.wanted_protocol()?;
        let (service, port) = self.declared_port(&rule.backends.first()?.target)?;
        (port.app_protocol.is_none() && self.world.policies.app(service, port) != wanted).then_some(wanted)
    }

    /// Reports an `auth-url` whose port gets HTTP/2 only because some Ingress selects gRPC for it.
    pub(super) fn auth_protocol(self, rules: &[Rule]) -> Option<Finding> {
        let mut filters = rules.iter().flat_map(|rule| &rule.filters).filter(|_| self.class.is_migrated);
        let target =
            filters.find_map(|it| if let Filter::ExternalAuth(auth) = it { auth.target.as_ref() } else { None });
        let (service, port) = self.declared_port(target?)?;
        let is_by_ingress = port.app_protocol.is_none() && self.world.policies.app(service, port) == AppProtocol::H2c;
        is_by_ingress.then(|| {
            let message = format!(
                "ingress-nginx sends HTTP/1.1, but an Ingress selects gRPC for port {} of {service}, so it gets HTTP/2; \
                 if its pods cannot serve this URL with that, use another port",
                port.port
            );
            codes::DIFFERS_FROM_NGINX.at(&self.meta.object, annotation("auth-url"), message)
        })
    }

    /// The Service of a backend, and its port as declared there.
    fn declared_port<'t>(&'t self, target: &'t BackendTarget) -> Option<(&'t Key, &'t ServicePort)> {
        let BackendTarget::Service { service, port } = target else { return None };
        let (_, declared) = self.world.objects.service(&service.namespace, &service.name)?;
        Some((service, declared.ports.iter().find(|one| one.port == *port)?))
    }

    /// The paths to which nginx redirects a request that lacks their last slash.
    fn directories(&self) -> impl Iterator<Item = &IngressPath> {
        let paths = self.ingress.paths.iter().filter(|_| self.class.is_migrated);
        paths.filter(|path| {
            let Some(stem) = path.path.strip_suffix('/').filter(|stem| !stem.is_empty()) else { return false };
            let is_declared = self.ingress.paths.iter().any(|other| other.host == path.host && other.path == stem);
            !is_declared && !self.class.has_expressions(&host(path))
        })
    }

    /// The backend with the port of its Service, if it names that port's `targetPort`, which ingress-nginx accepts.
    pub(super) fn by_target_port(self, backend: &BackendRef) -> Option<BackendRef> {
        // Protocol settings are attached to the port as the Ingress names it, and would be lost.
        let is_accepted = self.class.is_migrated && !self.ingress.options.sets_backend_protocol();
        let (_, service) = self.world.objects.service(&self.meta.object.namespace, &backend.name)?;
        let wanted = backend.port.as_ref().filter(|_| is_accepted)?;
        if backends::port(service, ObjectKind::Ingress, Some(wanted)).is_ok() {
            return None;
        }
        let target = match wanted {
            PortRef::Number(number) => PodPort::Number(*number),
            PortRef::Name(name) => PodPort::Name(name.clone()),
        };
        let (port, _) = service.selector.as_ref()?.target_ports.iter().find(|(_, other)| *other == target)?;
        Some(BackendRef { port: Some(PortRef::Number(*port)), ..backend.clone() })
    }

    /// The differences. Most are reported only by a class that replaces ingress-nginx.
    pub(super) fn findings(self) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.needs_handshake());
        if !self.class.is_migrated {
            return findings;
        }
        let mut report = |field: String, message: String| {
            findings.push(codes::DIFFERS_FROM_NGINX.at(&self.meta.object, field, message));
        };
        for path in self.directories().filter(|path| !path.alias && path.path_type == IngressPathType::Exact) {
            let message = format!(
                "a request without the last slash does not match this path; ingress-nginx redirects it to {}. If \
                 clients send such requests, add that path too",
                path.path
            );
            report(format!("{}.path", path.field), message);
        }
        let options = &self.ingress.options;
        self.of_options().into_iter().for_each(|(name, message)| report(annotation(name), message));
        let snippets =
            [("configuration-snippet", &options.location_snippet), ("server-snippet", &options.server_snippet)];
        let trust = if self.class.trusts_proxies {
            ""
        } else {
            "; if a load balancer sets it, trust that with use-forwarded-headers or trustedProxies"
        };
        for (name, statements) in snippets {
            let is_read = |header: &&str| statements.iter().any(|it| it.reads(&Variable::Header((*header).to_owned())));
            if let Some(header) = CORRECTED.into_iter().find(is_read) {
                let message = format!(
                    "unless a trusted proxy has sent that header, $http_{} is the value that the gateway sets for \
                     the pod, and not the one that arrived{trust}",
                    header.replace('-', "_")
                );
                report(annotation(name), message);
            }
            if statements.iter().any(|it| it.any(&|it| self.misreads_chain(it))) {
                let message = format!(
                    "unless a trusted proxy has sent that header, $http_x_forwarded_for in `if` and `set` is the \
                     client's address, so test $remote_addr{trust}"
                );
                report(annotation(name), message);
            }
            let copies_chain =
                |it: &Statement| matches!(it, Statement::Header(rule) if rule.value.reads_received_chain());
            if statements.iter().any(|it| it.any(&copies_chain)) {
                let message = "in a header, $http_x_forwarded_for is the X-Forwarded-For that the pod gets, and not the \
                               one that arrived; use $remote_addr for the client's address, or \
                               $http_x_original_forwarded_for for what a trusted proxy has sent";
                report(annotation(name), message.to_owned());
            }
        }
        findings
    }

    /// Whether a statement needs an `X-Forwarded-For` that the class removes, or tests whether that header is missing.
    fn misreads_chain(self, statement: &Statement) -> bool {
        let (template, tests_presence) = match statement {
            Statement::Set(_, value) => (value, false),
            Statement::If(Condition { subject, test, .. }, _) => (
                subject,
                matches!(test, Test::IsSet) || matches!(test, Test::Equals(other) if other.as_str().is_empty()),
            ),
            _ => return false,
        };
        template.reads_received_chain() && (tests_presence || !self.class.trusts_proxies)
    }

    /// Annotations that cannot work where a load balancer terminates TLS.
    fn needs_handshake(self) -> Option<Finding> {
        let tls = &self.ingress.options.tls;
        let (name, effect) = match (&tls.clients, tls.passthrough) {
            _ if !self.class.is_tls_offloaded => return None,
            (Some(_), _) => ("auth-tls-secret", "no client can present a certificate"),
            (None, true) => ("ssl-passthrough", "its pods do not get the client's TLS"),
            (None, false) => return None,
        };
        let message = format!("the class has tlsOffloaded, so {effect}; use a class that terminates TLS itself");
        Some(codes::DIFFERS_FROM_NGINX.at(&self.meta.object, annotation(name), message))
    }

    /// The annotations that work differently in some combination, each with a message.
    fn of_options(self) -> Vec<(&'static str, String)> {
        let options = &self.ingress.options;
        let mut differences = Vec::new();
        let has_deny_list = options.filters.iter().any(|it| matches!(it, Filter::Clients(it) if !it.deny.is_empty()));
        if options.access.satisfy_any && has_deny_list && (options.passwords.is_some() || options.auth.is_some()) {
            let message = "a denied address gets 403 even with valid credentials, which ingress-nginx admits; to admit \
                           it, remove it from denylist-source-range";
            differences.push(("satisfy", message.to_owned()));
        }
        let Some(host) = self.host_without_root() else { return differences };
        let unmatched = |effect: &str| {
            format!(
                "requests to {host} that match no path of any Ingress are not {effect}, as they are in ingress-nginx \
                 if this is the host's oldest Ingress; for that, add the path /"
            )
        };
        if let Some(status) = redirect_status(options) {
            let name = if matches!(status, 301 | 308) { "permanent-redirect" } else { "temporal-redirect" };
            differences.push((name, unmatched("redirected")));
        }
        if options.upstream.default_backend.is_some() {
            differences.push(("default-backend", unmatched("sent to this Service")));
        }
        differences
    }

    /// A host of the Ingress on which no Ingress matches all paths.
    fn host_without_root(self) -> Option<HostPattern> {
        let paths = || self.ingress.paths.iter().filter(|path| !path.alias && self.ingress.default_backend.is_none());
        paths().map(host).find(|host| !self.class.has_root(host))
    }

    /// Reports when the Service overrides the protocol for a backend, or another Ingress its TLS settings.
    pub(super) fn check_protocol(self, field: &str, target: &BackendTarget, findings: &mut Vec<Finding>) {
        let options = &self.ingress.options;
        let (Some(wanted), Some((service, declared))) = (self.wanted_protocol(), self.declared_port(target)) else {
            return;
        };
        let port = declared.port;
        let policies = &self.world.policies;
        if policies.is_overruled(&key(self.meta), service, declared) {
            let message = format!(
                "another Ingress overrides the TLS settings for port {port} of {service} (one that verifies \
                 certificates wins, otherwise the oldest; a client certificate is presented only if all name it); \
                 give all of them the same proxy-ssl annotations"
            );
            findings.push(codes::BACKEND_TLS_DIFFERS.at(&self.meta.object, field, message));
        } else if self.class.is_migrated && options.pods.is_none() && policies.of(service, declared).is_some() {
            let message = format!(
                "ingress-nginx sends plain text, but a BackendTLSPolicy or another Ingress selects TLS for port {port} \
                 of {service}; set backend-protocol: HTTPS here too, or use another port"
            );
            findings.push(codes::BACKEND_TLS_DIFFERS.at(&self.meta.object, field, message));
        }
        if declared.app_protocol.is_none() || policies.app(service, declared) == wanted {
            return;
        }
        let (selected, remedy) = match wanted {
            AppProtocol::H2c => ("gRPC", "set appProtocol: kubernetes.io/h2c"),
            AppProtocol::Http1 => ("HTTP", "remove its appProtocol"),
        };
        let message = match options.app {
            Some(_) => format!(
                "the backend-protocol annotation selects {selected}, but port {port} of {service} or an older Ingress \
                 selects another protocol; on that port, {remedy}"
            ),
            None => format!(
                "ingress-nginx sends HTTP/1.1, but the appProtocol of port {port} of {service} selects HTTP/2; if its \
                 pods speak that, set backend-protocol: GRPC here, or else use another port"
            ),
        };
        findings.push(codes::BACKEND_PROTOCOL.at(&self.meta.object, field, message));
    }
}

/// The status of `permanent-redirect` or `temporal-redirect`.
fn redirect_status(options: &IngressOptions) -> Option<u16> {
    let plain =
        options.filters.iter().find_map(|it| if let Filter::Redirect(to) = it { Some(to.status) } else { None });
    let mut statements = options.variable_rules.statements.iter();
    plain.or_else(|| {
        statements.find_map(|it| if let Statement::Redirect(status, _) = it { Some(*status) } else { None })
    })
}
