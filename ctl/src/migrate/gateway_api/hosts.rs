//! Sorts the compiled Ingresses by class and host.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::compile::INGRESS_CONTROLLER;
use meshgate_core::intent::IngressClass;
use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::resource::{Gateway, Resource, Route};
use meshgate_core::snapshot::{BackendTarget, HostPattern, Key, Kind, Rule, TlsHost};

use super::obstacle::Obstacle;
use super::source::{Source, ingress_of};
use crate::migrate::inventory::{items, name, namespace, text};

/// An IngressClass of meshgate, with everything that it serves.
pub struct Class<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its GatewayParameters.
    pub parameters: Option<ObjectRef>,
    /// Its compiled settings and listeners.
    pub gateway: Option<&'a Gateway>,
    /// The backend of requests that match no path.
    pub default_backend: Option<&'a BackendTarget>,
    /// The hosts of its Ingresses.
    pub hosts: BTreeMap<HostPattern, Host<'a>>,
    /// The certificates of its TLS hosts.
    pub certificates: BTreeMap<HostPattern, &'a [Key]>,
    /// The rules whose session cookie has a `Domain`, so that clients send it to other hosts too.
    pub domain_sessions: Vec<&'a Rule>,
}

/// The unit of conversion.
#[derive(Default)]
pub struct Host<'a> {
    /// The Ingresses that have it, including canaries.
    pub ingresses: BTreeSet<ObjectRef>,
    /// Its rules.
    pub rules: Vec<HostRule<'a>>,
    /// An Ingress that keeps it from being converted, whatever its rules are.
    pub blocked: Option<(ObjectRef, Obstacle)>,
}

/// A compiled rule and its place.
#[derive(Clone, Copy)]
pub struct HostRule<'a> {
    /// The key of its route.
    pub key: &'a Key,
    /// Its route.
    pub route: &'a Route,
    /// Its index there.
    pub index: usize,
    /// The rule.
    pub rule: &'a Rule,
}

/// A host of one class.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostId {
    /// The name of the class.
    pub class: String,
    /// The host.
    pub host: HostPattern,
}

/// The classes of meshgate that have Ingresses.
pub fn classes<'a>(source: &'a Source<'_>) -> Vec<Class<'a>> {
    let ours = source.classes().filter(|(_, class)| class.controller == INGRESS_CONTROLLER);
    let all = ours.map(|(meta, class)| Class::new(source, &meta.object.name, class));
    all.filter(|class| !class.hosts.is_empty()).collect()
}

impl<'a> Class<'a> {
    fn new(source: &'a Source<'_>, name: &'a str, declared: &IngressClass) -> Self {
        let mut class = Class {
            name,
            parameters: declared.parameters.as_ref().and_then(|it| it.intended_parameters_object("")),
            gateway: None,
            default_backend: None,
            hosts: BTreeMap::new(),
            certificates: BTreeMap::new(),
            domain_sessions: Vec::new(),
        };
        let gateway = class.gateway_key();
        for (key, resource) in source.compiled.resources() {
            match resource {
                Resource::Gateway(compiled) if *key == gateway => class.gateway = Some(compiled),
                Resource::Route(route) => class.add_route(&gateway, key, route),
                Resource::TlsHost(tls) => {
                    let place = TlsHost::place(key).filter(|(owner, _)| *owner == gateway);
                    class.certificates.extend(place.map(|(_, host)| (host, tls.certificates.as_slice())));
                }
                _ => {}
            }
        }
        class.add_declared(source);
        class
    }

    /// The key of the Gateway that it compiles to.
    fn gateway_key(&self) -> Key {
        Key::new(Kind::Gateway, "", self.name)
    }

    fn add_route(&mut self, gateway: &Key, key: &'a Key, route: &'a Route) {
        let attachments = || route.attachments.iter().filter(|attachment| attachment.gateway == *gateway);
        let served: BTreeSet<_> = attachments().flat_map(|it| &it.hosts).map(|host| &host.served).collect();
        let Some(ingress) = ingress_of(key) else {
            if served.contains(&HostPattern::Exact("_".to_owned())) {
                self.default_backend = route.rules.iter().flat_map(|rule| &rule.backends).map(|it| &it.target).next();
            }
            return;
        };
        let has_domain = |rule: &&Rule| rule.session.iter().flat_map(|it| &it.cookie).any(|it| it.domain.is_some());
        self.domain_sessions.extend(route.rules.iter().filter(|_| !served.is_empty()).filter(has_domain));
        let passing = attachments().filter(|attachment| attachment.listener == TlsHost::PASSTHROUGH);
        let passed: BTreeSet<_> = passing.flat_map(|it| &it.hosts).map(|host| &host.served).collect();
        for pattern in served {
            let host = self.hosts.entry(pattern.clone()).or_default();
            host.ingresses.insert(ingress.clone());
            let rules = route.rules.iter().enumerate();
            let own = rules.filter(|(_, rule)| rule.host.as_ref().is_none_or(|host| host == pattern));
            host.rules.extend(own.map(|(index, rule)| HostRule { key, route, index, rule }));
            if passed.contains(pattern) {
                let reason = "ssl-passthrough is not converted; write a TLSRoute";
                host.blocked = Some((ingress.clone(), Obstacle(reason.to_owned())));
            }
        }
    }

    /// Adds the Ingresses that have no route: canaries, and those that are invalid or blocked.
    fn add_declared(&mut self, source: &Source<'_>) {
        for manifest in source.inventory.all("Ingress") {
            let own = ObjectRef::new(ObjectKind::Ingress, namespace(manifest), name(manifest));
            let declared = source.ingress(&own);
            let class = declared.and_then(|ingress| ingress.serving_class(|| source.classes()));
            let is_ours = class.is_some_and(|(meta, _)| *meta.object.name == *self.name);
            let invalid = || Obstacle("it is invalid; see `meshctl analyze`".to_owned());
            let obstacle = source.blocked.get(&own).cloned().or_else(|| declared.is_none().then(invalid));
            if !is_ours && obstacle.is_none() {
                continue;
            }
            for rule in items(&manifest["spec"]["rules"]) {
                let pattern = HostPattern::of_ingress(&text(&rule["host"]).to_ascii_lowercase());
                if !is_ours && !self.hosts.contains_key(&pattern) {
                    continue;
                }
                let host = self.hosts.entry(pattern).or_default();
                host.ingresses.insert(own.clone());
                host.blocked = host.blocked.take().or_else(|| Some((own.clone(), obstacle.clone()?)));
            }
        }
    }

    /// The identity of one of its hosts.
    pub fn id(&self, host: &HostPattern) -> HostId {
        HostId { class: self.name.to_owned(), host: host.clone() }
    }

    /// Whether a proxy in front may report that a request came with TLS.
    pub fn trusts_proxies(&self) -> bool {
        self.gateway.and_then(|it| it.parameters.trusted_proxies.as_ref()).is_some_and(|ranges| !ranges.is_empty())
    }

    /// The other hosts whose routes would get the requests that match no route of this one.
    pub fn wider(&self, host: &HostPattern) -> impl Iterator<Item = &Host<'a>> {
        let (HostPattern::Exact(name) | HostPattern::Wildcard(name) | HostPattern::WildcardOneLabel(name)) = host
        else {
            return Vec::new().into_iter();
        };
        Vec::from_iter(wider_patterns(name).filter_map(|wider| self.hosts.get(&wider))).into_iter()
    }

    /// Whether the HTTPS listener of some TLS host may get requests for a host. The `*` of a listener is any number of labels.
    pub fn may_have_https(&self, host: &HostPattern) -> bool {
        if let HostPattern::Exact(name) = host {
            return wider_patterns(name).chain([host.clone()]).any(|it| self.certificates.contains_key(&it));
        }
        !self.certificates.is_empty()
    }

    /// The TLS hosts whose connections carry requests for a host.
    pub fn tls_hosts(&self, host: &HostPattern) -> Vec<&HostPattern> {
        let parent = match host {
            HostPattern::Exact(name) => {
                name.split_once('.').map(|(_, rest)| HostPattern::WildcardOneLabel(rest.into()))
            }
            _ => None,
        };
        let mut covering = [Some(host.clone()), parent, Some(HostPattern::Any)].into_iter().flatten();
        let mut found = Vec::from_iter(covering.find_map(|it| Some(self.certificates.get_key_value(&it)?.0)));
        if !matches!(host, HostPattern::Exact(_)) {
            let is_below = |tls: &&HostPattern| *tls != host && host.covers(tls) && !self.hosts.contains_key(tls);
            found.extend(self.certificates.keys().filter(is_below));
        }
        found
    }
}

/// The wildcard of each parent domain of a name, and then the pattern for all hosts.
fn wider_patterns(name: &str) -> impl Iterator<Item = HostPattern> {
    let parents = name.match_indices('.').map(|(dot, _)| HostPattern::WildcardOneLabel(name[dot + 1..].into()));
    parents.chain([HostPattern::Any])
}
