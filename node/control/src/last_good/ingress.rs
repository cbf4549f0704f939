//! What an Ingress that is refused said of more than its rules. Its route is kept as it was published, with its redirect to
//! HTTPS; but TLS hosts, certificates, the class's ports and whether a host is closed are made of what all Ingresses say. So
//! the compiler gets one that says only that.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use meshgate_api::Batch;
use meshgate_core::compile::{Change, recall};
use meshgate_core::intent::{Ingress, IngressOptions, IngressTls, Meta, Object, ObjectKind, ObjectRef, Recalled, Spec};
use meshgate_core::snapshot::{HostPattern, Key, Kind, PathMatch, Resource, Route, Rule, TlsHost};
use meshgate_wire::Snapshot;

use super::resource;
use crate::status_store::{object, resource_key};

/// A certificate that was shown for a host of a class.
struct Shown {
    gateway: Key,
    host: HostPattern,
    secret: ObjectRef,
}

/// The Secrets that stand-ins name. The source reads none for a refused Ingress, and forgets one with its last good user.
#[derive(Debug, Default)]
pub(super) struct Secrets(BTreeMap<ObjectRef, Secret>);

#[derive(Debug)]
struct Secret {
    /// As it was read or published last.
    object: Object,
    /// Whether the source has it; `None` while the compiler has it from nobody.
    is_read: Option<bool>,
    ingresses: BTreeSet<ObjectRef>,
}

impl Secrets {
    /// Keeps those of one more.
    pub(super) fn keep_for(&mut self, stand_in: &Object, published: &Snapshot) {
        for object in stand_in.refers_to().iter().filter_map(|name| recall(name, |key| resource(published, key))) {
            let secret = self.0.entry(object.meta.object.clone());
            let secret = secret.or_insert(Secret { object, is_read: None, ingresses: BTreeSet::new() });
            secret.ingresses.insert(stand_in.meta.object.clone());
        }
    }

    /// Sees to it that the compiler has each for as long as one of its Ingresses is refused, whatever the source has.
    pub(super) fn follow(&mut self, refused: &BTreeSet<ObjectRef>, changes: &mut Vec<Change>) {
        for (name, now) in changes.iter() {
            let Some(secret) = self.0.get_mut(name) else { continue };
            secret.is_read = now.as_ref().map(|_| true);
            now.iter().for_each(|now| secret.object.clone_from(now));
        }
        self.0.retain(|name, secret| {
            let is_needed = secret.ingresses.iter().any(|ingress| refused.contains(ingress));
            match (is_needed, secret.is_read) {
                (true, None) => {
                    changes.retain(|(changed, _)| changed != name);
                    changes.push((name.clone(), Some(secret.object.clone())));
                    secret.is_read = Some(false);
                }
                (false, Some(false)) => changes.push((name.clone(), None)),
                _ => {}
            }
            is_needed
        });
    }

    /// Has the compiler got it from here, and not from the source?
    pub(super) fn stands_in(&self, name: &ObjectRef) -> bool {
        self.0.get(name).is_some_and(|secret| secret.is_read == Some(false))
    }
}

/// What stands in for the refused Ingresses that were served.
pub(super) fn stand_ins(batch: &Batch, published: &Snapshot) -> Vec<Object> {
    let refused = batch.refused.iter().filter(|name| name.kind == ObjectKind::Ingress);
    let served = |name| match resource(published, &resource_key(name)?)? {
        Resource::Route(route) => Some((name, route)),
        _ => None,
    };
    let served: Vec<(&ObjectRef, Route)> = refused.filter_map(served).collect();
    if served.is_empty() {
        return Vec::new();
    }
    let claimed = batch.changes.iter().filter_map(|(_, object)| object.as_ref()).flat_map(claims).collect();
    let shown = shown(published);
    // It decodes every Ingress, and only one that answered 500 asks for it.
    let open = LazyCell::new(|| open(published, &batch.refused));
    let recalled = |(name, route): (&ObjectRef, Route)| {
        let own = shown.iter().filter(|shown| is_for(shown, name, &route, &claimed));
        // Whether it closed its hosts is not published; it may have where it answered 500, and nobody served.
        let broken = route.rules.iter().filter(|rule| rule.broken);
        let sites = broken.filter_map(|rule| site(&name.namespace, &route, rule));
        let closed = sites.filter(|site| !open.contains(site)).map(|(_, _, host)| host).collect();
        stand_in(name, &route, own, Recalled { closed })
    };
    served.into_iter().filter_map(recalled).collect()
}

/// A namespace, the Gateway of a class, and the host of a path.
type Site<'s> = (&'s str, Key, HostPattern);

fn site<'s>(namespace: &'s str, route: &Route, rule: &Rule) -> Option<Site<'s>> {
    Some((namespace, route.attachments.first()?.gateway.clone(), rule.host.clone()?))
}

/// Where some Ingress served, and so none had closed the host. Those that are refused may be kept from before that.
fn open<'s>(published: &'s Snapshot, refused: &BTreeSet<ObjectRef>) -> BTreeSet<Site<'s>> {
    // Neither redirects are closed by others, nor a default backend, which may look like a path for everything.
    let is_root = |path: &PathMatch| matches!(path, PathMatch::Prefix(path) if path == "/");
    let is_default =
        |rule: &Rule| rule.host == Some(HostPattern::Any) && rule.matches.iter().any(|one| is_root(&one.path));
    let serves = |rule: &&Rule| !rule.broken && !rule.backends.is_empty() && !is_default(rule);
    let mut open = BTreeSet::new();
    let is_read = |key: &&Key| key.kind == Kind::Ingress && object(key).is_some_and(|name| !refused.contains(&name));
    for key in published.iter().map(|(key, _)| key).filter(is_read) {
        let Some(Resource::Route(route)) = resource(published, key) else { continue };
        open.extend(route.rules.iter().filter(serves).filter_map(|rule| site(&key.namespace, &route, rule)));
    }
    open
}

/// The hosts for which an object names a Secret, with its namespace.
fn claims(object: &Object) -> Vec<(&str, HostPattern)> {
    let Spec::Ingress(ingress) = &object.spec else { return Vec::new() };
    let hosts = ingress.tls.iter().filter(|tls| tls.secret.is_some()).flat_map(|tls| &tls.hosts);
    hosts.map(|host| (&*object.meta.object.namespace, HostPattern::of_ingress(host))).collect()
}

/// All of them, as resources or as the listeners for older peers.
fn shown(published: &Snapshot) -> Vec<Shown> {
    let mut all = Vec::new();
    let mut add = |gateway: &Key, host: &HostPattern, certificates: &[Key]| {
        let secrets = certificates.iter().filter_map(object);
        all.extend(secrets.map(|secret| Shown { gateway: gateway.clone(), host: host.clone(), secret }));
    };
    let of_classes = |key: &&Key| key.kind == Kind::TlsHost || key.kind == Kind::Gateway && key.namespace.is_empty();
    for key in published.iter().map(|(key, _)| key).filter(of_classes) {
        match (resource(published, key), TlsHost::place(key)) {
            (Some(Resource::TlsHost(tls)), Some((gateway, host))) => add(&gateway, &host, &tls.certificates),
            (Some(Resource::Gateway(gateway)), _) => {
                gateway.listeners.iter().for_each(|listener| add(key, &listener.hostname, &listener.certificates));
            }
            _ => {}
        }
    }
    all
}

/// May the Ingress have named it? Who did is not published. Its default backend is for every host, but no reason to
/// hold on to one that others have `claimed`.
fn is_for(shown: &Shown, ingress: &ObjectRef, route: &Route, claimed: &BTreeSet<(&str, HostPattern)>) -> bool {
    let attachments = route.attachments.iter().filter(|attachment| attachment.gateway == shown.gateway);
    let mut hosts = attachments.flat_map(|attachment| &attachment.hosts).map(|host| &host.served);
    let is_left = || !claimed.contains(&(&ingress.namespace, shown.host.clone()));
    shown.secret.namespace == ingress.namespace
        && hosts.any(|host| shown.host.covers(host) || host.covers(&shown.host) && is_left())
}

/// As old as the Ingress, so that its hosts stay its own.
fn stand_in<'s>(
    name: &ObjectRef,
    route: &Route,
    own: impl Iterator<Item = &'s Shown>,
    recalled: Recalled,
) -> Option<Object> {
    let entry = |shown: &Shown| IngressTls {
        hosts: Vec::from_iter((shown.host != HostPattern::Any).then(|| shown.host.to_string())),
        aliases: Vec::new(),
        secret: Some(shown.secret.name.to_string()),
    };
    let ingress = Ingress {
        class: Some(route.attachments.first()?.gateway.name.to_string()),
        default_backend: None,
        paths: Vec::new(),
        tls: own.map(entry).collect(),
        options: Box::new(IngressOptions { recalled: Some(recalled), ..IngressOptions::default() }),
    };
    let meta = Meta { object: name.clone(), generation: 0, created: route.created, labels: BTreeMap::new() };
    Some(Object { meta, spec: Spec::Ingress(ingress) })
}
