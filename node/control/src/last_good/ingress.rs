//! Placeholders that preserve the TLS settings of rejected Ingresses.
//!
//! The route of a rejected Ingress is retained as published, including its redirect to HTTPS. But TLS hosts,
//! certificates, the class's ports and whether a host is closed are computed from all Ingresses together. The compiler
//! therefore gets a placeholder Ingress that carries only those settings.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use meshgate_api::manifests::Batch;
use meshgate_core::compile::restore_certificate_object;
use meshgate_core::intent::{IngressTls, RestoredEffects};
use meshgate_core::object::{Ingress, Meta, Object, ObjectChange, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::{Resource, Route};
use meshgate_core::snapshot::{HostPattern, Key, Kind, PathMatch, Rule, TlsHost};
use meshgate_wire::Snapshot;

use super::resource;
use crate::status_store::{key_of, object_of};

/// A certificate that was published for a host of an IngressClass.
struct PublishedCertificate {
    gateway: Key,
    host: HostPattern,
    secret: ObjectRef,
}

/// The Secrets that placeholders reference. The source does not read Secrets for a rejected Ingress, and drops a Secret
/// when its last valid referrer goes.
#[derive(Debug, Default)]
pub(super) struct RetainedSecrets(BTreeMap<ObjectRef, RetainedSecret>);

#[derive(Debug)]
struct RetainedSecret {
    /// The version last read or published.
    object: Object,
    /// Whether the compiler's copy came from the source; `None` while the compiler has no copy.
    is_read: Option<bool>,
    ingresses: BTreeSet<ObjectRef>,
}

impl RetainedSecrets {
    /// Retains the Secrets of one more placeholder.
    pub(super) fn keep_for(&mut self, stand_in: &Object, published: &Snapshot) {
        for object in stand_in
            .refers_to()
            .iter()
            .filter_map(|name| restore_certificate_object(name, |key| resource(published, key)))
        {
            let secret = self.0.entry(object.meta.object.clone());
            let secret = secret.or_insert(RetainedSecret { object, is_read: None, ingresses: BTreeSet::new() });
            secret.ingresses.insert(stand_in.meta.object.clone());
        }
    }

    /// Ensures that the compiler has each Secret while one of its Ingresses is rejected, even if the source drops it.
    pub(super) fn follow(&mut self, refused: &BTreeSet<ObjectRef>, changes: &mut Vec<ObjectChange>) {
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

    /// Whether the compiler's copy came from here instead of the source.
    pub(super) fn is_substituted(&self, name: &ObjectRef) -> bool {
        self.0.get(name).is_some_and(|secret| secret.is_read == Some(false))
    }
}

/// Builds placeholders for the rejected Ingresses that were being served.
pub(super) fn placeholders(batch: &Batch, published: &Snapshot) -> Vec<Object> {
    let refused = batch.refused.iter().filter(|name| name.kind == ObjectKind::Ingress);
    let served = |name| match resource(published, &key_of(name)?)? {
        Resource::Route(route) => Some((name, route)),
        _ => None,
    };
    let served: Vec<(&ObjectRef, Route)> = refused.filter_map(served).collect();
    if served.is_empty() {
        return Vec::new();
    }
    let claimed = batch.changes.iter().filter_map(|(_, object)| object.as_ref()).flat_map(claims).collect();
    let shown = published_certificates(published);
    // Lazy, because it decodes every Ingress and is needed only for one that responded with 500.
    let open = LazyCell::new(|| open_sites(published, &batch.refused));
    let recalled = |(name, route): (&ObjectRef, Route)| {
        let own = shown.iter().filter(|shown| is_for(shown, name, &route, &claimed));
        // The snapshot does not record whether this Ingress closed its hosts. Assume that it did where it responded
        // with 500 or checked client certificates, and no other Ingress served the host without that.
        let broken = route.rules.iter().filter(|rule| may_be_host_wide(rule));
        let sites = broken.filter_map(|rule| site(&name.namespace, &route, rule));
        let closed = sites.filter(|site| !open.contains(site)).map(|(_, _, host)| host).collect();
        placeholder(name, &route, own, RestoredEffects { closed })
    };
    served.into_iter().filter_map(recalled).collect()
}

/// Whether a rule shows a restriction that its Ingress may have imposed on the whole host.
fn may_be_host_wide(rule: &Rule) -> bool {
    rule.broken || rule.filters.iter().any(|filter| filter.client_certificate().is_some())
}

/// A namespace, the Gateway of a class, and the host of a path.
type HostScope<'s> = (&'s str, Key, HostPattern);

fn site<'s>(namespace: &'s str, route: &Route, rule: &Rule) -> Option<HostScope<'s>> {
    Some((namespace, route.attachments.first()?.gateway.clone(), rule.host.clone()?))
}

/// Hosts that some Ingress served, which proves that none had closed them. Rejected Ingresses do not count, because
/// their retained routes may predate the closing.
fn open_sites<'s>(published: &'s Snapshot, refused: &BTreeSet<ObjectRef>) -> BTreeSet<HostScope<'s>> {
    // Closing a host affects neither redirects nor a default backend, which can look like a catch-all path.
    let is_root = |path: &PathMatch| matches!(path, PathMatch::Prefix(path) if path == "/");
    let is_default =
        |rule: &Rule| rule.host == Some(HostPattern::Any) && rule.matches.iter().any(|one| is_root(&one.path));
    let serves = |rule: &&Rule| !may_be_host_wide(rule) && !rule.backends.is_empty() && !is_default(rule);
    let mut open = BTreeSet::new();
    let is_read = |key: &&Key| key.kind == Kind::Ingress && object_of(key).is_some_and(|name| !refused.contains(&name));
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

/// All published certificates, from TLS host resources or from the listeners generated for older peers.
fn published_certificates(published: &Snapshot) -> Vec<PublishedCertificate> {
    let mut all = Vec::new();
    let mut add = |gateway: &Key, host: &HostPattern, certificates: &[Key]| {
        let secrets = certificates.iter().filter_map(object_of);
        all.extend(secrets.map(|secret| PublishedCertificate { gateway: gateway.clone(), host: host.clone(), secret }));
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

/// Whether the Ingress may have named this certificate; the snapshot does not record which one did. A default backend
/// covers every host, but does not justify retaining a host that another Ingress has `claimed`.
fn is_for(
    shown: &PublishedCertificate,
    ingress: &ObjectRef,
    route: &Route,
    claimed: &BTreeSet<(&str, HostPattern)>,
) -> bool {
    let attachments = route.attachments.iter().filter(|attachment| attachment.gateway == shown.gateway);
    let mut hosts = attachments.flat_map(|attachment| &attachment.hosts).map(|host| &host.served);
    let is_left = || !claimed.contains(&(&ingress.namespace, shown.host.clone()));
    shown.secret.namespace == ingress.namespace
        && hosts.any(|host| shown.host.covers(host) || host.covers(&shown.host) && is_left())
}

/// Builds a placeholder with the creation time of the Ingress, so that it keeps precedence for its hosts.
fn placeholder<'s>(
    name: &ObjectRef,
    route: &Route,
    own: impl Iterator<Item = &'s PublishedCertificate>,
    recalled: RestoredEffects,
) -> Option<Object> {
    let entry = |shown: &PublishedCertificate| IngressTls {
        hosts: Vec::from_iter((shown.host != HostPattern::Any).then(|| shown.host.to_string())),
        aliases: Vec::new(),
        secret: Some(shown.secret.name.to_string()),
    };
    let mut ingress = Ingress::default();
    ingress.class = Some(route.attachments.first()?.gateway.name.to_string());
    ingress.tls = own.map(entry).collect();
    ingress.options.recalled = Some(recalled);
    let mut meta = Meta::new(name.clone());
    meta.created = route.created;
    Some(Object::new(meta, Spec::Ingress(ingress.into())))
}
