//! Derives the implicit routes of Services. They have a frontend of their own, which only enrolled clients get, and are
//! otherwise ordinary mesh routes: the restrictions of the pods' other Services apply to them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::resource::{Resource, ResourceChange, Route};
use crate::snapshot::{BackendTarget, Frontend, Key, Kind, Rule};
use crate::table::Table;

/// The changes to implicit routes and their frontends that follow from `changes`.
pub(super) fn derive(old: &Table, changes: &[ResourceChange]) -> Vec<ResourceChange> {
    let relevant = changes.iter().filter(|(key, _)| matches!(key.kind, Kind::Service | Kind::Frontend));
    let next = NextTable { old, changes: relevant.map(|(key, resource)| (key, resource.as_deref())).collect() };
    let service_of = |key: &&Key| match Frontend::of(key) {
        Some(frontend) => Key::new(Kind::Service, frontend.namespace, frontend.service),
        None => Key::clone(key),
    };
    let mut derived = Vec::new();
    for service in BTreeSet::from_iter(next.changes.keys().map(service_of)) {
        let frontend = Frontend::implicit(&service).key();
        let binds = old.gateways.get(&frontend).into_iter().flat_map(|entry| entry.binds());
        let before = BTreeSet::from_iter(binds.map(|(port, _)| port));
        let now = BTreeSet::from_iter(next.http_ports(&service).filter(|port| !next.has_route(&service, *port)));
        if before == now {
            continue;
        }
        for port in before.symmetric_difference(&now) {
            let key = Key::new(Kind::IMPLICIT_ROUTE, &service.namespace, &format!("{}:{port}", service.name));
            derived.push((key, now.contains(port).then(|| route(&service, *port).into())));
        }
        derived.push((frontend, (!now.is_empty()).then(|| Frontend::resource(now.into_iter()).into())));
    }
    derived
}

/// The Services and frontends as they will be after an update.
struct NextTable<'a> {
    old: &'a Table,
    changes: BTreeMap<&'a Key, Option<&'a Resource>>,
}

impl NextTable<'_> {
    fn http_ports(&self, service: &Key) -> impl Iterator<Item = u16> {
        let service = match self.changes.get(service) {
            Some(Some(Resource::Service(changed))) => Some(&**changed),
            Some(_) => None,
            None => self.old.exposed.service(service),
        };
        service.into_iter().flat_map(|service| service.http_ports.iter().copied())
    }

    /// Whether a port has a declared route for all clients.
    fn has_route(&self, service: &Key, port: u16) -> bool {
        let frontend = Frontend { routes: &service.namespace, ..Frontend::implicit(service) }.key();
        let Some(changed) = self.changes.get(&frontend) else { return self.old.has_frontend(&frontend, port) };
        match changed {
            Some(Resource::Gateway(frontend)) => frontend.listeners.iter().any(|listener| listener.port == port),
            _ => false,
        }
    }
}

fn route(service: &Key, port: u16) -> Resource {
    let mut rule = Rule::catch_all(BackendTarget::Service { service: service.clone(), port });
    rule.name = Some("implicit".to_owned());
    // Zero turns the default timeout off.
    rule.timeouts.request = Some(Duration::ZERO);
    Resource::Route(Route {
        attachments: vec![Frontend::implicit(service).attachment(port)],
        rules: vec![rule],
        ..Route::default()
    })
}
