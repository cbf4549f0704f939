//! IngressClasses of ours: each stands for a Gateway, and knows what its Ingresses take from each other.

use std::collections::{BTreeMap, BTreeSet};

use super::addresses::{Allotment, Wanted, carriers};
use super::ingress::{host, key, other_way};
use super::ingress_paths::path_match;
use super::ingress_tls::{TlsHosts, claims};
use super::shadows::Entrant;
use super::store::Objects;
use super::{Finding, codes, unavailable};
use crate::collections::HashMap;
use crate::intent::{Ingress, IngressClass, Meta, Object, ObjectKind, Spec};
use crate::snapshot::{
    Gateway, GatewayAddress, HostPattern, Key, Kind, Listener, Parameters, PathMatch, Protocol, TlsHost,
};

/// By key of their Gateway.
pub(crate) type Classes = BTreeMap<Key, Class>;

/// An Ingress of a class.
pub(crate) type Member<'a> = (&'a Meta, &'a Ingress);

/// A class.
#[derive(Debug)]
pub(crate) struct Class {
    /// The class.
    pub(crate) meta: Meta,
    pub(crate) tls: TlsHosts,
    /// The listeners whose ports it got; none without an address.
    pub(crate) listeners: Vec<Listener>,
    /// Its TLS hosts are published as [`super::older_peers`] need them.
    pub(crate) spelled_out: bool,
    hosts: HashMap<HostPattern, Uses>,
    members: usize,
}

/// Who uses a host, and how.
#[derive(Debug, Default)]
struct Uses {
    /// Those with a rule for everything: no default backend of others is asked there.
    roots: BTreeSet<Entrant>,
    /// Those with a default backend.
    defaults: BTreeSet<Entrant>,
    /// Those for whom it is a further name, where nobody has it by its rules; and those who redirect from it, where
    /// nobody has it at all.
    aliases: BTreeSet<Entrant>,
    redirects: BTreeSet<Entrant>,
    /// Those whose paths are no regular expressions, and those whose are.
    plain: BTreeSet<Entrant>,
    expressions: BTreeSet<Entrant>,
    /// Those that want a share of the others' requests.
    canaries: BTreeSet<Entrant>,
    /// Those that say something of the whole host.
    speakers: BTreeSet<Entrant>,
}

/// How an Ingress uses a host.
#[derive(Debug, Default, PartialEq)]
struct Roles {
    root: bool,
    default: bool,
    alias: bool,
    redirect: bool,
    plain: bool,
    expression: bool,
    canary: bool,
    /// Further names that it gives the host.
    names: Vec<String>,
    /// It restricts the host for others, too.
    closes: bool,
}

impl Roles {
    fn speaks(&self) -> bool {
        self.closes || !self.names.is_empty()
    }
}

fn roles(ingress: &Ingress) -> BTreeMap<HostPattern, Roles> {
    if ingress.options.canary.is_some() {
        let canary = |path| (host(path), Roles { canary: true, ..Roles::default() });
        return ingress.paths.iter().map(canary).collect();
    }
    let (default, expression) = (ingress.default_backend.is_some(), ingress.options.regex);
    let mut all: BTreeMap<HostPattern, Roles> = BTreeMap::new();
    for path in &ingress.paths {
        let root =
            matches!(path_match(ingress, path), PathMatch::Prefix(root) | PathMatch::RegexPrefix(root) if root == "/");
        let roles = all.entry(host(path)).or_default();
        roles.default = default;
        if path.alias {
            roles.alias = true;
            continue;
        }
        (roles.root, roles.plain, roles.expression) = (roles.root || root, !expression, expression);
    }
    if default {
        all.entry(HostPattern::Any).or_default().default = true;
    }
    for roles in all.values_mut() {
        (roles.names, roles.closes) = (ingress.options.aliases.clone(), ingress.options.closes_hosts);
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

impl Uses {
    fn is_empty(&self) -> bool {
        let all = [&self.roots, &self.defaults, &self.aliases, &self.redirects, &self.plain, &self.expressions];
        all.into_iter().chain([&self.canaries, &self.speakers]).all(BTreeSet::is_empty)
    }

    /// Somebody comes or goes; adds those whom it concerns.
    fn turn(&mut self, who: &Entrant, roles: &Roles, comes: bool, concerned: &mut BTreeSet<Key>) {
        let first = self.plain.first().cloned();
        let sets = [
            (&mut self.roots, roles.root),
            (&mut self.defaults, roles.default),
            (&mut self.aliases, roles.alias),
            (&mut self.redirects, roles.redirect),
            (&mut self.plain, roles.plain),
            (&mut self.expressions, roles.expression),
            (&mut self.canaries, roles.canary),
            (&mut self.speakers, roles.speaks()),
        ];
        for (set, _) in sets.into_iter().filter(|(_, has)| *has) {
            if comes {
                set.insert(who.clone())
            } else {
                set.remove(who)
            };
        }
        if roles.root {
            concerned.extend(self.defaults.iter().map(Entrant::key));
        }
        if roles.plain || roles.expression {
            concerned.extend(self.aliases.iter().map(Entrant::key));
        }
        if roles.plain || roles.expression || roles.alias {
            concerned.extend(self.redirects.iter().map(Entrant::key));
        }
        if self.plain.first() != first.as_ref() {
            concerned.extend(self.expressions.iter().map(Entrant::key));
        }
        if roles.speaks() {
            concerned.extend(self.mains());
        }
        concerned.extend(self.company(roles.canary));
    }

    /// Those with paths here.
    fn mains(&self) -> impl Iterator<Item = Key> {
        [&self.plain, &self.expressions, &self.aliases].into_iter().flatten().map(Entrant::key)
    }

    /// Whom a canary, or another Ingress, shares the host's requests with, if anybody.
    fn company(&self, canary: bool) -> impl Iterator<Item = Key> {
        let others = [&self.plain, &self.expressions, &self.aliases].into_iter().filter(move |_| canary);
        others.chain([&self.canaries]).flatten().map(Entrant::key)
    }
}

impl Class {
    fn new(meta: &Meta) -> Self {
        let (tls, listeners, hosts) = Default::default();
        Class { meta: meta.clone(), tls, listeners, spelled_out: false, hosts, members: 0 }
    }

    /// It has TLS hosts, and got their port.
    pub(crate) fn serves_tls(&self) -> bool {
        self.listeners.iter().any(|listener| listener.protocol == Protocol::Https)
    }

    /// Its Gateway.
    pub(crate) fn gateway(&self, address: GatewayAddress, parameters: Parameters) -> Gateway {
        let (generation, listeners, tls_hosts) = (self.meta.generation, self.listeners.clone(), self.serves_tls());
        Gateway { generation, address, listeners, tls_hosts, client_certificate: None, parameters }
    }

    /// The listeners that it wants, each for every host.
    fn wanted_listeners(&self) -> impl Iterator<Item = Listener> {
        let http = Listener { name: "http".to_owned(), port: 80, protocol: Protocol::Http, ..TlsHost::listener() };
        [http].into_iter().chain((!self.tls.is_empty()).then(TlsHost::listener))
    }

    /// An Ingress of the class was `old` and is `new` now. Returns the others whom that concerns.
    pub(crate) fn replace(&mut self, old: Option<Member<'_>>, new: Option<Member<'_>>) -> BTreeSet<Key> {
        let uses = |(meta, ingress): Member<'_>| (Entrant::new(&key(meta), meta.created), roles(ingress));
        let (old, new) = (old.map(uses), new.map(uses));
        let (mut concerned, mut renamed) = (BTreeSet::new(), BTreeSet::new());
        if old == new {
            return concerned;
        }
        self.members = (self.members + usize::from(new.is_some())).saturating_sub(usize::from(old.is_some()));
        for ((who, hosts), comes) in old.into_iter().map(|old| (old, false)).chain(new.map(|new| (new, true))) {
            for (host, roles) in hosts {
                let uses = self.hosts.entry(host.clone()).or_default();
                uses.turn(&who, &roles, comes, &mut concerned);
                if roles.plain || roles.expression {
                    // Whoever has the name by its rules takes it from all to whom it was given.
                    renamed.extend(uses.speakers.intersection(&uses.aliases).cloned());
                }
                if uses.is_empty() {
                    self.hosts.remove(&host);
                }
            }
        }
        if !renamed.is_empty() {
            let named = self.hosts.values().filter(|uses| !uses.speakers.is_disjoint(&renamed));
            concerned.extend(named.flat_map(Uses::mains));
        }
        concerned
    }

    /// Who says something of a whole host.
    pub(crate) fn speakers(&self, host: &HostPattern) -> impl Iterator<Item = Key> {
        self.hosts.get(host).into_iter().flat_map(|uses| &uses.speakers).map(Entrant::key)
    }

    /// The canaries of an Ingress, and whom a canary may be one of: what each of them becomes depends on the others.
    pub(crate) fn company(&self, ingress: &Ingress) -> BTreeSet<Key> {
        let uses = ingress.paths.iter().filter_map(|path| self.hosts.get(&host(path)));
        uses.flat_map(|uses| uses.company(ingress.options.canary.is_some())).collect()
    }

    /// The others with paths on a host.
    pub(crate) fn mains(&self, host: &HostPattern) -> impl Iterator<Item = Key> {
        self.hosts.get(host).into_iter().flat_map(Uses::mains)
    }

    /// The first other Ingress that has a host by its rules.
    pub(crate) fn owner(&self, meta: &Meta, host: &HostPattern) -> Option<Key> {
        let (uses, own) = (self.hosts.get(host)?, key(meta));
        uses.plain.iter().chain(&uses.expressions).map(Entrant::key).find(|owner| *owner != own)
    }

    /// Does anybody else serve this host, by whatever name?
    pub(crate) fn is_served(&self, meta: &Meta, host: &HostPattern) -> bool {
        let own = key(meta);
        self.mains(host).any(|other| other != own)
    }

    /// The canaries on a host, the oldest first.
    pub(crate) fn canaries(&self, host: &HostPattern) -> impl Iterator<Item = Key> {
        self.hosts.get(host).into_iter().flat_map(|uses| &uses.canaries).map(Entrant::key)
    }

    /// It has no Ingress.
    pub(crate) fn is_unused(&self) -> bool {
        self.members == 0
    }

    /// Has another Ingress a rule for everything on this host?
    pub(crate) fn taken_from(&self, meta: &Meta, host: &HostPattern) -> bool {
        let own = Entrant::new(&key(meta), meta.created);
        self.hosts.get(host).is_some_and(|uses| uses.roots.iter().any(|owner| *owner != own))
    }

    /// The first Ingress on a host whose paths are no regular expressions.
    pub(crate) fn plain(&self, host: &HostPattern) -> Option<Key> {
        self.hosts.get(host)?.plain.first().map(Entrant::key)
    }

    /// What the class's Gateway wants of addresses.
    pub(crate) fn wanted<'a>(&self, http3: bool) -> Wanted<'a> {
        let carried = |one: Listener| {
            let port = one.port;
            carriers(one.protocol, http3).iter().map(move |transport| (port, *transport))
        };
        let ports = self.wanted_listeners().flat_map(carried).collect();
        Wanted { key: gateway_key(&self.meta), created: self.meta.created, requested: &[], ports }
    }

    /// Serves the ports that its Gateway got. Returns what is wrong with its address.
    pub(crate) fn serve(&mut self, allotment: &Allotment) -> Vec<Finding> {
        let got = |one: &Listener| {
            allotment.address.is_some() && !allotment.lost.contains_key(&(one.port, one.protocol.transport()))
        };
        self.listeners = self.wanted_listeners().filter(got).collect();
        let mut findings = unavailable::findings(&self.meta, allotment);
        let lost = allotment.lost.values();
        findings.extend(lost.map(|message| codes::PORT_UNAVAILABLE.at(&self.meta.object, "", message.clone())));
        findings
    }
}

/// An Ingress by its key.
pub(crate) fn member<'a>(objects: &'a Objects, key: &Key) -> Option<Member<'a>> {
    as_member(objects.get(ObjectKind::Ingress, &key.namespace, &key.name)?)
}

/// An object, if it is an Ingress.
pub(crate) fn as_member(object: &Object) -> Option<Member<'_>> {
    match &object.spec {
        Spec::Ingress(ingress) => Some((&object.meta, ingress)),
        _ => None,
    }
}

/// The key of the Gateway that is made up for a class.
pub(crate) fn gateway_key(class: &Meta) -> Key {
    Key { kind: Kind::Gateway, namespace: "".into(), name: class.object.name.clone() }
}

/// The classes of ours, used or not, with what their Ingresses say. Their TLS hosts are yet to be settled.
pub(crate) fn all(objects: &Objects, controller: &str) -> Classes {
    let ours = objects.ingress_classes().filter(|(_, class)| class.controller == controller);
    let mut classes: Classes = ours.map(|(meta, _)| (gateway_key(meta), Class::new(meta))).collect();
    for member in objects.ingresses() {
        let Some(class) = of(objects, member).ok().and_then(|class| classes.get_mut(&gateway_key(class))) else {
            continue;
        };
        class.replace(None, Some(member));
        class.tls.set(&key(member.0), claims(objects, member));
    }
    classes
}

/// The class that an Ingress is served by, be it ours or not; or why there is none.
pub(crate) fn of<'a>(objects: &'a Objects, (meta, ingress): Member<'_>) -> Result<&'a Meta, Box<Finding>> {
    let field = "spec.ingressClassName";
    let served_by = |class: &'a Meta| {
        let also = |spec: &IngressClass| spec.also.iter().any(|name| **name == *class.object.name);
        objects.ingress_classes().find(|(_, spec)| also(spec)).map_or(class, |(meta, _)| meta)
    };
    match &ingress.class {
        Some(name) => match objects.get(ObjectKind::IngressClass, "", name) {
            Some(class) => Ok(served_by(&class.meta)),
            None => {
                let message = format!("IngressClass {name} does not exist, so nothing serves this Ingress");
                Err(Box::new(codes::CLASS_NOT_FOUND.at(&meta.object, field, message)))
            }
        },
        None => default_class(objects).map(served_by).ok_or_else(|| {
            let message = "no class is named and no IngressClass is the default, so nothing serves this Ingress";
            Box::new(codes::NO_INGRESS_CLASS.at(&meta.object, field, message))
        }),
    }
}

/// Is an Ingress of another class than the one that it is served by? Then its status is somebody else's.
pub(crate) fn is_borrowed(objects: &Objects, class: &Meta, ingress: &Ingress) -> bool {
    match &ingress.class {
        Some(name) => **name != *class.object.name,
        None => default_class(objects).is_some_and(|default| default.object != class.object),
    }
}

/// Is an Ingress of a class of this controller?
pub(crate) fn is_of(objects: &Objects, controller: &str, member: Member<'_>) -> bool {
    let Ok(class) = of(objects, member) else { return false };
    objects.ingress_classes().any(|(meta, spec)| meta.object == class.object && spec.controller == controller)
}

/// Of several default classes the newest, then the first by name: what admission would choose.
fn default_class(objects: &Objects) -> Option<&Meta> {
    let defaults = objects.ingress_classes().filter(|(_, class)| class.is_default).map(|(meta, _)| meta);
    defaults.min_by_key(|meta| (std::cmp::Reverse(meta.created.unwrap_or(0)), meta.object.name.clone()))
}
