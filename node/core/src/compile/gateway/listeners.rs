//! Validates listeners: their protocols, conflicts, certificates and allowed route kinds.

use std::collections::{BTreeMap, BTreeSet};

use crate::compile::diagnostics::status::{
    ACCEPTED, CONFLICTED, OVERLAPPING_TLS, PROGRAMMED, RESOLVED_REFS, condition_false, condition_true,
    condition_true_with,
};
use crate::compile::objects::attached::PolicyEffect;
use crate::compile::objects::certificates::{CertificateRefError, bundle, certificate};
use crate::compile::objects::store::Objects;
use crate::compile::{Condition, codes};
use crate::intent::{AllowedNamespaces, Listener};
use crate::object::{Finding, Gateway, ListenerStatus, Meta, ObjectKind, ObjectRef};
use crate::snapshot::{self, ClientValidation, HostPattern, Key, Protocol, Transport};

/// The reason and message of the first problem, for a condition.
type FirstProblem = Option<(&'static str, String)>;

/// A listener that routes can refer to, whether or not it is accepted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Section {
    /// Its name.
    pub(crate) name: String,
    /// Its name in the snapshot.
    pub(crate) served_as: String,
    /// Its port.
    pub(crate) port: u16,
    /// Its hosts.
    pub(crate) hostname: HostPattern,
    /// The allowed route kinds.
    pub(crate) kinds: Vec<ObjectKind>,
    /// The allowed route namespaces.
    pub(crate) namespaces: AllowedNamespaces,
    /// Whether it is in the snapshot. If not, it still accepts routes but serves nothing.
    pub(crate) served: bool,
    /// What its policies and filters do to its routes.
    pub(crate) effect: PolicyEffect,
}

/// The validated listeners of a Gateway or ListenerSet.
#[derive(Debug, Default)]
pub(crate) struct ValidatedListeners {
    /// The listeners that routes can refer to.
    pub(crate) sections: Vec<Section>,
    /// The listeners for the snapshot.
    pub(crate) listeners: Vec<snapshot::Listener>,
    /// The conditions of all listeners, scoped by listener name.
    pub(crate) conditions: Vec<Condition>,
    /// Findings about the listeners.
    pub(crate) findings: Vec<Finding>,
    /// The number of accepted listeners.
    pub(crate) accepted: usize,
    /// One status for each distinct listener name, in declared order.
    pub(crate) statuses: Vec<ListenerStatus>,
    /// The Gateway, which holds the CA references for client certificate validation.
    gateway: Option<ObjectRef>,
}

/// Returns the route kinds that can attach to a protocol. Empty if the protocol is not supported.
fn served_kinds(protocol: &str) -> &'static [ObjectKind] {
    match protocol {
        "HTTP" | "HTTPS" => &[ObjectKind::HttpRoute, ObjectKind::GrpcRoute],
        "TLS" => &[ObjectKind::TlsRoute],
        "TCP" => &[ObjectKind::TcpRoute],
        "UDP" => &[ObjectKind::UdpRoute],
        _ => &[],
    }
}

/// The reason why a listener is not accepted.
struct ListenerRejection {
    code: codes::Code,
    field: String,
    reason: &'static str,
    conflict: bool,
    message: String,
}

/// The ports and hostnames in use, with the names of the listeners that use them.
#[derive(Default)]
pub(crate) struct ListenerBindings {
    /// The first two listeners of each protocol, in order. A conflict names no later one, and a port may have thousands.
    ports: BTreeMap<u16, Vec<(Protocol, String)>>,
    hosts: BTreeMap<(u16, Transport, HostPattern), Vec<String>>,
}

impl ListenerBindings {
    fn take(&mut self, listener: &Listener, protocol: Protocol) {
        let (port, name) = (listener.port, &listener.name);
        self.take_port(port, protocol, name.clone());
        self.hosts.entry((port, protocol.transport(), hostname(listener))).or_default().push(name.clone());
    }

    fn take_port(&mut self, port: u16, protocol: Protocol, name: String) {
        let owners = self.ports.entry(port).or_default();
        if owners.iter().filter(|(other, _)| *other == protocol).count() < 2 {
            owners.push((protocol, name));
        }
    }

    fn append(&mut self, others: ListenerBindings) {
        for (port, owners) in others.ports {
            owners.into_iter().for_each(|(protocol, name)| self.take_port(port, protocol, name));
        }
        others.hosts.into_iter().for_each(|(host, mut owners)| self.hosts.entry(host).or_default().append(&mut owners));
    }

    /// Returns a listener's conflict with any listener that is not named `itself`.
    fn conflict(&self, listener: &Listener, protocol: Protocol, itself: &str) -> Option<ListenerRejection> {
        let (port, host) = (listener.port, hostname(listener));
        let mut owners = self.ports.get(&port).into_iter().flatten().filter(|(_, owner)| owner != itself);
        if let Some((_, owner)) = owners.find(|(other, _)| !protocol.shares_port(*other)) {
            let message = format!("listener {owner} uses port {port} with another protocol; choose another port");
            return Some(refusal(codes::PROTOCOL_CONFLICT, ".port", "ProtocolConflict", true, message));
        }
        let owners = self.hosts.get(&(port, protocol.transport(), host.clone()));
        let owner = owners.into_iter().flatten().find(|owner| *owner != itself)?;
        let message = format!("listener {owner} also has port {port} and hostname {host}; change one of them");
        Some(refusal(codes::LISTENER_CONFLICT, ".hostname", "HostnameConflict", true, message))
    }
}

/// Validates the listeners of a Gateway. Of conflicting listeners none is served (Gateway API, "Handling indistinct
/// Listeners").
pub(crate) fn check(objects: &Objects, meta: &Meta, gateway: &Gateway) -> (ValidatedListeners, ListenerBindings) {
    let mut taken = ListenerBindings::default();
    (check_list(objects, (meta, &meta.object), &gateway.listeners, &mut taken), taken)
}

/// Validates the listeners that an object declares for `gateway`. Earlier objects keep the ports and
/// hostnames in `taken`.
pub(crate) fn check_list(
    objects: &Objects,
    (meta, gateway): (&Meta, &ObjectRef),
    listeners: &[Listener],
    taken: &mut ListenerBindings,
) -> ValidatedListeners {
    let mut checked = ValidatedListeners { gateway: Some(gateway.clone()), ..ValidatedListeners::default() };
    let (mut names, mut own) = (BTreeSet::new(), ListenerBindings::default());
    for listener in listeners {
        if names.insert(listener.name.as_str())
            && let Ok(protocol) = protocol(listener)
            && taken.conflict(listener, protocol, "").is_none()
        {
            own.take(listener, protocol);
        }
    }
    names.clear();
    for (index, listener) in listeners.iter().enumerate() {
        let field = format!("spec.listeners[{index}]");
        if !names.insert(listener.name.as_str()) {
            // No condition, because it would contradict those of the first listener with this name.
            let message = format!("another listener is already named {}; rename this one", listener.name);
            checked.findings.push(codes::LISTENER_NAME_DUPLICATE.at(&meta.object, field + ".name", message));
            continue;
        }
        let (kinds, problem) = checked.route_kinds(meta, listener, &field);
        let (name, port) = (listener.name.clone(), listener.port);
        checked.statuses.push(ListenerStatus { name, port, kinds: kinds.clone(), attached: 0 });
        let in_the_way = |protocol| {
            let conflict =
                taken.conflict(listener, protocol, "").or_else(|| own.conflict(listener, protocol, &listener.name));
            conflict.map_or(Ok(protocol), Err)
        };
        match protocol(listener).and_then(in_the_way) {
            Ok(protocol) => checked.admitted(objects, meta, listener, protocol, (kinds, problem), &field),
            Err(refusal) => checked.refused(meta, listener, refusal, kinds, &field),
        }
    }
    taken.append(own);
    checked.compare_tls();
    checked
}

fn refusal(code: codes::Code, field: &str, reason: &'static str, conflict: bool, message: String) -> ListenerRejection {
    ListenerRejection { code, field: field.to_owned(), reason, conflict, message }
}

/// Returns the listener's protocol, or the reason why it cannot be served as declared.
fn protocol(listener: &Listener) -> Result<Protocol, ListenerRejection> {
    let protocol = match listener.protocol.as_str() {
        "HTTP" => Protocol::Http,
        "HTTPS" if listener.tls_terminate => Protocol::Https,
        "HTTPS" => {
            let message = "HTTPS needs tls.mode Terminate; for Passthrough, use the protocol TLS".to_owned();
            return Err(refusal(codes::PROTOCOL_UNSUPPORTED, ".tls.mode", "UnsupportedProtocol", false, message));
        }
        "TLS" if listener.tls_terminate => Protocol::Tls,
        "TLS" => Protocol::TlsPassthrough,
        "TCP" => Protocol::Tcp,
        "UDP" => Protocol::Udp,
        other => {
            let message = format!("protocol {other} is not supported; use HTTP, HTTPS, TLS, TCP or UDP");
            return Err(refusal(codes::PROTOCOL_UNSUPPORTED, ".protocol", "UnsupportedProtocol", false, message));
        }
    };
    if let [(field, _), ..] = listener.unsupported.as_slice() {
        let all: Vec<&str> = listener.unsupported.iter().map(|(_, message)| message.as_str()).collect();
        return Err(refusal(codes::LISTENER_UNSUPPORTED, field, "UnsupportedValue", false, all.join("; ")));
    }
    Ok(protocol)
}

/// Returns a listener's name in the snapshot. Listeners of a ListenerSet are prefixed with its namespace and name,
/// which is unambiguous because listener names cannot contain `/`.
pub fn served_listener_name(object: &ObjectRef, name: &str) -> String {
    match object.kind {
        ObjectKind::ListenerSet => format!("{}/{}/{name}", object.namespace, object.name),
        _ => name.to_owned(),
    }
}

/// Returns the declared name of a listener in the snapshot.
pub(crate) fn declared_name(listener: &snapshot::Listener) -> &str {
    listener.name.rsplit('/').next().unwrap_or_default()
}

fn hostname(listener: &Listener) -> HostPattern {
    listener.hostname.as_deref().map_or(HostPattern::Any, HostPattern::of_gateway)
}

impl ValidatedListeners {
    fn refused(
        &mut self,
        meta: &Meta,
        listener: &Listener,
        refusal: ListenerRejection,
        kinds: Vec<ObjectKind>,
        field: &str,
    ) {
        let ListenerRejection { code, field: part, reason, conflict, message } = refusal;
        let name = listener.name.as_str();
        self.findings.push(code.at(&meta.object, format!("{field}{part}"), message.clone()));
        self.conditions.push(condition_false(name, ACCEPTED, reason, message.clone()));
        let programmed = if conflict { reason } else { "Invalid" };
        self.conditions.push(condition_false(name, PROGRAMMED, programmed, "the listener is not accepted"));
        self.conditions.push(condition_true(name, RESOLVED_REFS, "ResolvedRefs"));
        self.conditions.push(if conflict {
            condition_true_with(name, CONFLICTED, reason, message)
        } else {
            condition_false(name, CONFLICTED, "NoConflicts", "")
        });
        // A listener's status does not affect attachment (Gateway API, `ListenerStatus.attachedRoutes`).
        self.sections.push(section(meta, listener, kinds, false));
    }

    fn admitted(
        &mut self,
        objects: &Objects,
        meta: &Meta,
        listener: &Listener,
        protocol: Protocol,
        (route_kinds, kinds): (Vec<ObjectKind>, FirstProblem),
        field: &str,
    ) {
        let name = listener.name.as_str();
        self.conditions.push(condition_false(name, CONFLICTED, "NoConflicts", ""));
        let (certificates, refs) =
            if protocol.ends_tls() { self.certificates(objects, meta, listener, field) } else { Default::default() };
        let (clients, authorities) = self.clients(objects, meta, listener);
        // Client certificates are required, but there is no CA to validate them against.
        let closed = listener.clients.is_some() && clients.is_none();
        self.accepted += usize::from(!closed);
        self.conditions.push(if closed {
            condition_false(name, ACCEPTED, "NoValidCACertificate", "caCertificateRefs has no usable CA certificate")
        } else {
            condition_true(name, ACCEPTED, "Accepted")
        });
        self.conditions.push(match refs.or(authorities).or(kinds) {
            Some((reason, message)) => condition_false(name, RESOLVED_REFS, reason, message),
            None => condition_true(name, RESOLVED_REFS, "ResolvedRefs"),
        });
        let usable = !closed && (!protocol.ends_tls() || !certificates.is_empty());
        if !usable {
            let what = if closed { "CA certificate" } else { "certificate" };
            self.conditions.push(condition_false(
                name,
                PROGRAMMED,
                "Invalid",
                format!("the listener has no usable {what}"),
            ));
        }
        // A listener that validates client certificates is served even when it is unusable, and then rejects every
        // client. Otherwise its hostname would fall through to a listener that may not validate them.
        let clients = match (&listener.clients, clients) {
            (Some(declared), None) => Some(ClientValidation { trust: Vec::new(), mode: declared.mode }),
            (_, clients) => clients,
        };
        let served = usable || clients.is_some();
        self.sections.push(section(meta, listener, route_kinds, served));
        if served {
            self.listeners.push(snapshot::Listener {
                name: served_listener_name(&meta.object, &listener.name),
                port: listener.port,
                protocol,
                hostname: hostname(listener),
                certificates,
                versions: listener.versions,
                clients,
                policies: snapshot::ListenerPolicies::default(),
            });
        }
    }

    /// Sets `OverlappingTLSConfig` on HTTPS listeners with overlapping hostnames. A client may reuse a connection to
    /// one listener for the other, and then gets 421 (RFC 9110 15.5.20).
    fn compare_tls(&mut self) {
        for one in self.listeners.iter().filter(|listener| listener.protocol == Protocol::Https) {
            let overlaps = |other: &&snapshot::Listener| {
                let meet = other.hostname.covers(&one.hostname) || one.hostname.covers(&other.hostname);
                other.name != one.name && (other.port, other.protocol) == (one.port, one.protocol) && meet
            };
            let Some(other) = self.listeners.iter().find(overlaps) else { continue };
            let message = format!(
                "the hostname overlaps that of listener {}; clients that reuse a connection across both get 421 and \
                 retry on a new connection",
                declared_name(other)
            );
            self.conditions.push(condition_true_with(
                declared_name(one),
                OVERLAPPING_TLS,
                "OverlappingHostnames",
                message,
            ));
        }
    }

    /// Resolves `caCertificateRefs`. Returns the client validation (`None` if no reference resolves) and the first
    /// problem.
    fn clients(
        &mut self,
        objects: &Objects,
        meta: &Meta,
        listener: &Listener,
    ) -> (Option<ClientValidation>, FirstProblem) {
        let Some(declared) = &listener.clients else { return (None, None) };
        let mut trust = Vec::new();
        let mut problem = None;
        for (index, reference) in declared.refs.iter().enumerate() {
            match bundle(objects, self.gateway.as_ref().unwrap_or(&meta.object), reference) {
                Ok(key) if trust.contains(&key) => {}
                Ok(key) => trust.push(key),
                Err(CertificateRefError { code, part, reason, message, last_good: kept }) => {
                    trust.extend(kept.map(|key| *key).filter(|key| !trust.contains(key)));
                    let field = format!("{}.caCertificateRefs[{index}].{part}", declared.field);
                    self.findings.push(code.at(&meta.object, field, message.clone()));
                    problem.get_or_insert((reason, message));
                }
            }
        }
        let clients = (!trust.is_empty()).then_some(ClientValidation { trust, mode: declared.mode });
        (clients, problem)
    }

    /// Returns the allowed route kinds, and the first problem in `allowedRoutes.kinds`.
    fn route_kinds(&mut self, meta: &Meta, listener: &Listener, field: &str) -> (Vec<ObjectKind>, FirstProblem) {
        let served = served_kinds(&listener.protocol);
        if served.is_empty() || listener.allowed_kinds.is_empty() {
            return (served.to_vec(), None);
        }
        let (mut takes, mut problem) = (Vec::new(), None);
        for (index, (group, kind)) in listener.allowed_kinds.iter().enumerate() {
            if let Some(known) = served.iter().find(|served| group == served.group() && kind == served.name()) {
                if !takes.contains(known) {
                    takes.push(*known);
                }
                continue;
            }
            let message =
                format!("routes of kind {kind} cannot attach to a listener of protocol {}", listener.protocol);
            let field = format!("{field}.allowedRoutes.kinds[{index}].kind");
            self.findings.push(codes::ROUTE_KIND_UNSUPPORTED.at(&meta.object, field, message.clone()));
            problem.get_or_insert(("InvalidRouteKinds", message));
        }
        (takes, problem)
    }

    /// The certificates that resolve, and the first problem with one that does not.
    fn certificates(
        &mut self,
        objects: &Objects,
        meta: &Meta,
        listener: &Listener,
        field: &str,
    ) -> (Vec<Key>, FirstProblem) {
        let mut keys = Vec::new();
        let mut problem = None;
        if listener.certificates.is_empty() {
            let message = "a listener that terminates TLS needs a certificate; name a Secret of type kubernetes.io/tls"
                .to_owned();
            let field = format!("{field}.tls.certificateRefs");
            self.findings.push(codes::CERTIFICATE_MISSING.at(&meta.object, field, message.clone()));
            problem = Some(("InvalidCertificateRef", message));
        }
        for (index, reference) in listener.certificates.iter().enumerate() {
            match certificate(objects, meta, reference) {
                Ok(key) if keys.contains(&key) => {}
                Ok(key) => keys.push(key),
                Err(CertificateRefError { code, part, reason, message, last_good: kept }) => {
                    keys.extend(kept.map(|key| *key).filter(|key| !keys.contains(key)));
                    let field = format!("{field}.tls.certificateRefs[{index}].{part}");
                    self.findings.push(code.at(&meta.object, field, message.clone()));
                    problem.get_or_insert((reason, message));
                }
            }
        }
        (keys, problem)
    }
}

fn section(meta: &Meta, listener: &Listener, kinds: Vec<ObjectKind>, served: bool) -> Section {
    Section {
        name: listener.name.clone(),
        served_as: served_listener_name(&meta.object, &listener.name),
        port: listener.port,
        hostname: hostname(listener),
        kinds,
        namespaces: listener.allowed_namespaces.clone(),
        served,
        effect: PolicyEffect::default(),
    }
}
