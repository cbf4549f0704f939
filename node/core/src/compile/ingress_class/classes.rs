//! The state of each IngressClass: its implicit Gateway, and an index of how its Ingresses use each host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::controller::Controller;
use super::members::{self, IngressEntry, gateway_key, key};
use super::paths::{host, is_root, other_way, path_match};
use super::tls_hosts::{TlsHosts, claims};
use crate::collections::HashMap;
use crate::compile::codes;
use crate::compile::gateway::addresses::{Allocation, AllocationRequest, listener_transports};
use crate::compile::gateway::{parameters, unavailable};
use crate::compile::matching::candidate::RouteCandidate;
use crate::compile::objects::attached;
use crate::compile::objects::certificates::{certificate_key, no_certificate};
use crate::compile::objects::store::Objects;
use crate::object::{Finding, Ingress, IngressParameters, Meta, Object, ObjectKind, ObjectRef, Spec};
use crate::resource::Gateway;
use crate::snapshot::ExternalAccess;
use crate::snapshot::{GatewayAddress, HostPattern, Key, Listener, Parameters, Protocol, TlsHost};

/// Classes by the key of their implicit Gateway.
pub(crate) type Classes = BTreeMap<Key, ClassState>;

/// An IngressClass of this controller.
#[derive(Debug)]
pub(crate) struct ClassState {
    /// The IngressClass's metadata.
    pub(crate) meta: Meta,
    /// The settings from its ConfigMaps.
    pub(crate) controller: Controller,
    /// `spec.ingress` of its parameters.
    pub(crate) parameters: IngressParameters,
    /// `spec.externalBackends` of its parameters.
    pub(crate) external: ExternalAccess,
    /// `spec.defaultPolicy` of its parameters.
    pub(crate) default_policy: Option<ObjectRef>,
    pub(crate) tls: TlsHosts,
    /// The listeners whose ports were allocated. Empty if the class has no address.
    pub(crate) listeners: Vec<Listener>,
    /// Whether its TLS hosts are published as separate listeners, for [`super::older_peers`].
    pub(crate) per_host_listeners: bool,
    /// Whether it has trusted proxies, which may terminate TLS in front of it.
    pub(crate) trusts_proxies: bool,
    /// Whether it finds its clients' addresses by `trustedHops`.
    pub(crate) counts_hops: bool,
    /// Its parameters have a `nodeSelector`.
    pub(crate) selects_nodes: bool,
    /// Whether its load balancer terminates TLS, so that port 443 takes plain HTTP.
    pub(crate) is_tls_offloaded: bool,
    /// Whether it stands in for another controller, as a class does that `meshctl migrate` has written.
    pub(crate) is_migrated: bool,
    /// The Gateway that serves its `movedHosts`.
    pub(crate) successor: Option<Key>,
    /// How often its Ingresses ask to pass a host's TLS through.
    passthroughs: usize,
    hosts: HashMap<HostPattern, HostUsers>,
    members: usize,
    /// Whether it keeps its address and both ports without Ingresses.
    kept: bool,
}

/// The Ingresses that use one host, by role.
#[derive(Debug, Default)]
struct HostUsers {
    /// Ingresses with a catch-all rule, which overrides the default backends of others.
    roots: BTreeSet<RouteCandidate>,
    /// Ingresses with a default backend.
    defaults: BTreeSet<RouteCandidate>,
    /// Ingresses that use the host as an alias, which applies only if no Ingress has it in its rules. Those in
    /// `redirects` redirect from the host, which applies only if no Ingress serves it at all.
    aliases: BTreeSet<RouteCandidate>,
    redirects: BTreeSet<RouteCandidate>,
    /// Ingresses with literal paths. Those in `expressions` have regex paths.
    plain: BTreeSet<RouteCandidate>,
    expressions: BTreeSet<RouteCandidate>,
    /// Those in `plain` with a path that would match more requests as a regex.
    literals: BTreeSet<RouteCandidate>,
    /// Canary Ingresses.
    canaries: BTreeSet<RouteCandidate>,
    /// Ingresses with host-wide annotations.
    host_wide: BTreeSet<RouteCandidate>,
    /// Ingresses that restrict access to their paths.
    restricting: BTreeSet<RouteCandidate>,
    /// The number of Ingresses with a `spec.tls`, by namespace. Counted only if the class has a default certificate.
    with_tls: BTreeMap<Arc<str>, usize>,
}

/// How an Ingress uses a host.
#[derive(Debug, Default, PartialEq)]
struct Roles {
    root: bool,
    default: bool,
    alias: bool,
    redirect: bool,
    plain: bool,
    literal: bool,
    expression: bool,
    canary: bool,
    /// The aliases that it gives the host.
    names: Vec<String>,
    /// Whether it restricts the host for other Ingresses too.
    closes: bool,
    /// Whether it asks for client certificates, or turns that off.
    verifies: bool,
    /// Whether it restricts access to its paths.
    restricts: bool,
    passthrough: bool,
    /// Whether it has the path `/`, whose backend gets the connections that are passed through.
    passthrough_target: bool,
    /// Whether it has a `spec.tls`, so that the default certificate is meant for the host.
    tls: bool,
    /// Its `server-snippet`.
    snippet: std::sync::Arc<[crate::snapshot::rules::Statement]>,
}

impl Roles {
    fn is_host_wide(&self) -> bool {
        self.verifies || self.passthrough || self.closes || !self.names.is_empty() || !self.snippet.is_empty()
    }
}

fn roles(ingress: &Ingress) -> BTreeMap<HostPattern, Roles> {
    if ingress.options.canary.is_some() {
        let (verifies, closes) = (ingress.options.tls.concerns_clients(), ingress.options.closes_hosts);
        let canary = |path| (host(path), Roles { canary: true, verifies, closes, ..Roles::default() });
        return ingress.paths.iter().map(canary).collect();
    }
    let (default, expression) = (ingress.default_backend.is_some(), ingress.options.regex);
    let mut all: BTreeMap<HostPattern, Roles> = BTreeMap::new();
    for path in &ingress.paths {
        let root = is_root(&path_match(ingress, path));
        let roles = all.entry(host(path)).or_default();
        roles.default = default;
        if path.alias {
            roles.alias = true;
            continue;
        }
        roles.passthrough_target |= ingress.options.tls.passthrough && path.path == "/";
        roles.literal |= !expression && !root;
        (roles.root, roles.plain, roles.expression) = (roles.root || root, !expression, expression);
    }
    for (name, roles) in all.iter_mut().filter(|(_, roles)| roles.plain || roles.expression) {
        (roles.verifies, roles.tls) = (ingress.options.tls.concerns_clients(), !ingress.tls.is_empty());
        roles.restricts = ingress.options.restricts_access();
        roles.passthrough = ingress.options.tls.passthrough && matches!(name, HostPattern::Exact(_));
    }
    for (_, name) in &ingress.options.pathless_hosts {
        all.entry(HostPattern::of_ingress(name)).or_default().default = true;
    }
    if default {
        all.entry(HostPattern::Any).or_default().default = true;
    }
    let snippet: std::sync::Arc<[_]> = ingress.options.server_snippet.as_slice().into();
    for roles in all.values_mut() {
        (roles.names, roles.closes) = (ingress.options.aliases.clone(), ingress.options.closes_hosts);
        roles.snippet.clone_from(&snippet);
    }
    for host in ingress.options.recalled.iter().flat_map(|recalled| &recalled.closed) {
        all.entry(host.clone()).or_default().closes = true;
    }
    if ingress.options.www {
        let others: Vec<HostPattern> = all.keys().filter_map(other_way).collect();
        others.into_iter().for_each(|host| all.entry(host).or_default().redirect = true);
    }
    all
}

impl HostUsers {
    fn is_empty(&self) -> bool {
        let all = [&self.roots, &self.defaults, &self.aliases, &self.redirects, &self.plain, &self.expressions];
        all.into_iter().chain([&self.canaries, &self.host_wide]).all(BTreeSet::is_empty)
    }

    /// Adds (`comes`) or removes an Ingress, and collects the affected Ingresses in `concerned`.
    fn update(&mut self, who: &RouteCandidate, roles: &Roles, comes: bool, concerned: &mut BTreeSet<Key>) {
        let first = self.literals.first().cloned();
        let oldest = self.oldest().cloned();
        let had_expressions = !self.expressions.is_empty();
        let had_root = !self.roots.is_empty();
        let sets = [
            (&mut self.roots, roles.root),
            (&mut self.defaults, roles.default),
            (&mut self.aliases, roles.alias),
            (&mut self.redirects, roles.redirect),
            (&mut self.plain, roles.plain),
            (&mut self.literals, roles.literal),
            (&mut self.expressions, roles.expression),
            (&mut self.canaries, roles.canary),
            (&mut self.restricting, roles.restricts),
            (&mut self.host_wide, roles.is_host_wide()),
        ];
        for (set, _) in sets.into_iter().filter(|(_, has)| *has) {
            if comes {
                set.insert(who.clone())
            } else {
                set.remove(who)
            };
        }
        if roles.root {
            concerned.extend(self.defaults.iter().map(RouteCandidate::key));
        }
        if roles.plain || roles.expression {
            concerned.extend(self.aliases.iter().map(RouteCandidate::key));
        }
        if roles.plain || roles.expression || roles.alias {
            concerned.extend(self.redirects.iter().map(RouteCandidate::key));
        }
        if self.literals.first() != first.as_ref() {
            concerned.extend(self.expressions.iter().map(RouteCandidate::key));
        }
        if had_expressions == self.expressions.is_empty() || had_root == self.roots.is_empty() {
            concerned.extend(self.mains());
        }
        let redirect_differs = roles.tls && self.count_tls(who.key().namespace, comes);
        // The oldest Ingress's namespace decides about passthrough, unless that would bypass its restrictions.
        let passthrough_differs = !self.host_wide.is_empty() && (roles.restricts || self.oldest() != oldest.as_ref());
        if redirect_differs || passthrough_differs || roles.verifies {
            concerned.extend(self.mains().chain(self.defaults.iter().map(RouteCandidate::key)));
        }
        if roles.is_host_wide() {
            concerned.extend(self.mains().chain(self.defaults.iter().map(RouteCandidate::key)));
        }
        concerned.extend(self.canary_group(roles.canary));
    }

    /// Counts an Ingress with a `spec.tls`. Returns whether it is the first or was the last of its namespace.
    fn count_tls(&mut self, namespace: Arc<str>, comes: bool) -> bool {
        let before = self.with_tls.remove(&namespace).unwrap_or(0);
        let now = if comes { before + 1 } else { before.saturating_sub(1) };
        self.with_tls.extend((now > 0).then_some((namespace, now)));
        before == 0 || now == 0
    }

    /// Returns the oldest Ingress that has this host in its rules.
    fn oldest(&self) -> Option<&RouteCandidate> {
        self.plain.first().into_iter().chain(self.expressions.first()).min()
    }

    /// Returns the non-canary Ingresses with paths on this host.
    fn mains(&self) -> impl Iterator<Item = Key> {
        [&self.plain, &self.expressions, &self.aliases].into_iter().flatten().map(RouteCandidate::key)
    }

    /// Returns the canaries on this host and, if `canary` is true, the main Ingresses too.
    fn canary_group(&self, canary: bool) -> impl Iterator<Item = Key> {
        let others = [&self.plain, &self.expressions, &self.aliases].into_iter().filter(move |_| canary);
        others.chain([&self.canaries]).flatten().map(RouteCandidate::key)
    }
}

impl ClassState {
    fn new(objects: &Objects, meta: &Meta) -> Self {
        let parameters = parameters::of_class(objects, meta.object.kind, &meta.object.name).ok().flatten();
        let external = parameters.map(|parameters| parameters.external.clone()).unwrap_or_default();
        let successor = parameters::moved_hosts(objects, &gateway_key(meta)).map(|moved| moved.gateway_key());
        let kept = successor.is_some() || parameters.is_some_and(|it| it.service.keep_without_ingresses);
        let (listeners, hosts) = Default::default();
        let parameters = parameters.map(|parameters| parameters.ingress.clone()).unwrap_or_default();
        let default = parameters.default_certificate.as_ref();
        let default = default.and_then(|secret| objects.certificate(&secret.namespace, &secret.name));
        let tls = TlsHosts::new(default.map(|(secret, _)| certificate_key(secret)));
        let adopts = |class: &Object| matches!(&class.spec, Spec::IngressClass(class) if !class.also.is_empty());
        ClassState {
            selects_nodes: parameters::node_selector(objects, &gateway_key(meta)).is_some(),
            counts_hops: parameters::trusted_hops(objects, &gateway_key(meta)).is_some(),
            is_tls_offloaded: parameters::is_tls_offloaded(objects, &gateway_key(meta)),
            is_migrated: parameters.config_map.is_some() || objects.named(&meta.object).is_some_and(adopts),
            controller: Controller::read(objects, meta, &parameters),
            meta: meta.clone(),
            parameters,
            external,
            default_policy: None,
            tls,
            listeners,
            per_host_listeners: false,
            trusts_proxies: false,
            successor,
            passthroughs: 0,
            hosts,
            members: 0,
            kept,
        }
    }

    /// Returns whether the class needs its HTTPS port and got it.
    pub(crate) fn serves_tls(&self) -> bool {
        self.listeners.iter().any(|listener| listener.protocol == Protocol::Https)
    }

    /// Returns a finding if the class names a default certificate that does not exist.
    pub(crate) fn check_default_certificate(&self) -> Option<Finding> {
        let secret = self.parameters.default_certificate.as_ref().filter(|_| !self.tls.has_default())?;
        let message = format!("spec.ingress.defaultCertificate: {}", no_certificate(&secret.namespace, &secret.name));
        Some(codes::DEFAULT_CERTIFICATE_NOT_FOUND.at(&self.meta.object, "spec.parameters", message))
    }

    /// Returns whether an Ingress asks to pass TLS through, and the class allows that.
    pub(crate) fn has_passthrough(&self) -> bool {
        self.passthroughs > 0
    }

    /// Returns whether an Ingress of this namespace has the host in its rules and expects the default certificate.
    pub(crate) fn expects_default_certificate(&self, namespace: &str, host: &HostPattern) -> bool {
        *host != HostPattern::Any && self.hosts.get(host).is_some_and(|uses| uses.with_tls.contains_key(namespace))
    }

    /// Returns the oldest Ingress that has a host in its rules.
    pub(crate) fn oldest(&self, host: &HostPattern) -> Option<Key> {
        self.hosts.get(host)?.oldest().map(RouteCandidate::key)
    }

    /// Returns another Ingress of the same namespace that restricts access to its paths on a host.
    pub(crate) fn restricting_neighbor(&self, objects: &Objects, meta: &Meta, host: &HostPattern) -> Option<Key> {
        let (uses, own) = (self.hosts.get(host)?, key(meta));
        let has_policies = objects.in_namespace(ObjectKind::RoutePolicy, &own.namespace).next().is_some();
        let by_policy = uses.mains().take_while(|_| has_policies).filter(|other| {
            attached::is_restricted(objects, &ObjectRef::new(ObjectKind::Ingress, &other.namespace, &other.name))
        });
        let mut all = uses.restricting.iter().map(RouteCandidate::key).chain(by_policy);
        all.find(|other| other.namespace == own.namespace && *other != own)
    }

    /// Returns the Ingresses that client certificate settings on a host may apply to.
    pub(crate) fn sharing_client_certificates(&self, host: &HostPattern) -> impl Iterator<Item = Key> {
        let uses = self.hosts.get(host).into_iter();
        uses.flat_map(|uses| uses.mains().chain(uses.defaults.iter().map(RouteCandidate::key)))
    }

    /// Builds the implicit Gateway.
    pub(crate) fn gateway(&self, address: GatewayAddress, parameters: Parameters) -> Gateway {
        Gateway {
            generation: self.meta.generation,
            tls_hosts: self.serves_tls(),
            parameters,
            ..Gateway::new(address, self.listeners.clone())
        }
    }

    /// Returns the listeners that the class needs. Each matches every host.
    fn wanted_listeners(&self) -> impl Iterator<Item = Listener> {
        let http = Listener { name: "http".to_owned(), port: 80, protocol: Protocol::Http, ..TlsHost::listener() };
        let secure = if self.is_tls_offloaded {
            Some(Listener { name: "tls-offloaded".to_owned(), port: 443, ..http.clone() })
        } else {
            (self.kept || self.has_passthrough() || !self.tls.is_empty()).then(TlsHost::listener)
        };
        [http].into_iter().chain(secure)
    }

    /// Records that an Ingress of the class changed from `old` to `new`. Returns the Ingresses that this affects.
    pub(crate) fn replace(&mut self, old: Option<IngressEntry<'_>>, new: Option<IngressEntry<'_>>) -> BTreeSet<Key> {
        let uses = |(meta, ingress): IngressEntry<'_>| (RouteCandidate::new(&key(meta), meta.created), roles(ingress));
        let (old, new) = (old.map(uses), new.map(uses));
        let (mut concerned, mut renamed) = (BTreeSet::new(), BTreeSet::new());
        if old == new {
            return concerned;
        }
        self.members = (self.members + usize::from(new.is_some())).saturating_sub(usize::from(old.is_some()));
        for ((who, hosts), comes) in old.into_iter().map(|old| (old, false)).chain(new.map(|new| (new, true))) {
            for (host, mut roles) in hosts {
                roles.tls &= self.tls.has_default();
                roles.passthrough &= !self.parameters.terminates_all;
                let by = isize::from(roles.passthrough);
                self.passthroughs = self.passthroughs.saturating_add_signed(if comes { by } else { -by });
                let uses = self.hosts.entry(host.clone()).or_default();
                uses.update(&who, &roles, comes, &mut concerned);
                if roles.plain || roles.expression {
                    // A host in a rule takes that name away from every Ingress that got it as an alias.
                    renamed.extend(uses.host_wide.intersection(&uses.aliases).cloned());
                }
                if uses.is_empty() {
                    self.hosts.remove(&host);
                }
            }
        }
        if !renamed.is_empty() {
            let named = self.hosts.values().filter(|uses| !uses.host_wide.is_disjoint(&renamed));
            concerned.extend(named.flat_map(HostUsers::mains));
        }
        concerned
    }

    /// Returns the Ingresses with host-wide annotations on a host.
    pub(crate) fn host_wide_ingresses(&self, host: &HostPattern) -> impl Iterator<Item = Key> {
        self.hosts.get(host).into_iter().flat_map(|uses| &uses.host_wide).map(RouteCandidate::key)
    }

    /// Returns the canaries on an Ingress's hosts and, for a canary, the main Ingresses there. They must be recompiled
    /// together.
    pub(crate) fn canary_group(&self, ingress: &Ingress) -> BTreeSet<Key> {
        let uses = ingress.paths.iter().filter_map(|path| self.hosts.get(&host(path)));
        uses.flat_map(|uses| uses.canary_group(ingress.options.canary.is_some())).collect()
    }

    /// Returns the non-canary Ingresses with paths on a host.
    pub(crate) fn mains(&self, host: &HostPattern) -> impl Iterator<Item = Key> {
        self.hosts.get(host).into_iter().flat_map(HostUsers::mains)
    }

    /// Returns the first other Ingress that has a host in its rules.
    pub(crate) fn owner(&self, meta: &Meta, host: &HostPattern) -> Option<Key> {
        let (uses, own) = (self.hosts.get(host)?, key(meta));
        uses.plain.iter().chain(&uses.expressions).map(RouteCandidate::key).find(|owner| *owner != own)
    }

    /// Returns whether another Ingress serves this host, by a rule or an alias.
    pub(crate) fn is_served(&self, meta: &Meta, host: &HostPattern) -> bool {
        let own = key(meta);
        self.mains(host).any(|other| other != own)
    }

    /// The canaries on a host, the oldest first.
    pub(crate) fn canaries(&self, host: &HostPattern) -> impl Iterator<Item = Key> {
        self.hosts.get(host).into_iter().flat_map(|uses| &uses.canaries).map(RouteCandidate::key)
    }

    /// Returns whether the class has no Ingresses, and is not to be kept without them.
    pub(crate) fn is_unused(&self) -> bool {
        self.members == 0 && !self.kept && !self.controller.streams.is_wanted
    }

    /// Returns whether another Ingress has a catch-all rule on this host.
    pub(crate) fn taken_from(&self, meta: &Meta, host: &HostPattern) -> bool {
        let own = RouteCandidate::new(&key(meta), meta.created);
        self.hosts.get(host).is_some_and(|uses| uses.roots.iter().any(|owner| *owner != own))
    }

    /// Returns whether an Ingress has a rule for all paths of a host.
    pub(crate) fn has_root(&self, host: &HostPattern) -> bool {
        self.hosts.get(host).is_some_and(|uses| !uses.roots.is_empty())
    }

    /// Returns the oldest Ingress with a literal path on a host, other than the prefix `/`.
    pub(crate) fn with_literal_path(&self, host: &HostPattern) -> Option<Key> {
        self.hosts.get(host)?.literals.first().map(RouteCandidate::key)
    }

    /// Returns whether an Ingress has regex paths on a host.
    pub(crate) fn has_expressions(&self, host: &HostPattern) -> bool {
        self.hosts.get(host).is_some_and(|uses| !uses.expressions.is_empty())
    }

    /// Returns the address and port requirements of the implicit Gateway.
    pub(crate) fn wanted<'a>(&self, http3: bool) -> AllocationRequest<'a> {
        let carried = |one: Listener| {
            let port = one.port;
            listener_transports(one.protocol, http3).iter().map(move |transport| (port, *transport))
        };
        let ports = self.wanted_listeners().flat_map(carried).chain(self.controller.streams.wanted()).collect();
        AllocationRequest { key: gateway_key(&self.meta), created: self.meta.created, requested: &[], ports }
    }

    /// Enables the listeners whose ports were allocated. Returns the findings about the allocation.
    pub(crate) fn serve(&mut self, allotment: &Allocation) -> Vec<Finding> {
        let got = |one: &Listener| {
            allotment.address.is_some()
                && !allotment.unavailable_ports.contains_key(&(one.port, one.protocol.transport()))
        };
        self.listeners = self.wanted_listeners().filter(got).collect();
        let mut findings = unavailable::findings(&self.meta, allotment);
        self.controller.streams.keep_allocated(allotment);
        findings.append(&mut self.controller.findings);
        let lost = allotment.unavailable_ports.values();
        findings.extend(lost.map(|message| codes::PORT_UNAVAILABLE.at(&self.meta.object, "", message.clone())));
        findings
    }
}

/// Builds all classes of this controller, used or not, from their Ingresses. The caller must still call
/// [`TlsHosts::resolve`] on each.
pub(crate) fn all(objects: &Objects, controller: &str) -> Classes {
    let ours = objects.ingress_classes().filter(|(_, class)| class.controller == controller);
    let mut classes: Classes = ours.map(|(meta, _)| (gateway_key(meta), ClassState::new(objects, meta))).collect();
    for member in objects.ingresses() {
        let Some(class) =
            members::class_of(objects, member).ok().and_then(|class| classes.get_mut(&gateway_key(class)))
        else {
            continue;
        };
        class.replace(None, Some(member));
        class.tls.set(&key(member.0), claims(objects, member));
    }
    classes
}
