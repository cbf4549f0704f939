//! Compares by their declarations what has no HTTP requests: TCP, UDP and TLS routes, and the policies of pods.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Frontend, Key, Protocol};
use meshgate_core::table::ServedMatch;

use super::authorization::DeclaredPolicy;
use super::changes::Changes;
use super::config::Config;
use super::outcome::{self, Aspect, BACKEND, Facts};
use super::{authorization, restrictions, settings, text};
use crate::output::diff::{ALL_HOSTS, ChangeKind};

/// Facts by host and by what they are about, such as `TCP port 5432`.
pub type Declared = BTreeMap<(String, String), Facts>;

/// The declarations of a compiled side, whose matches are `served`.
pub fn of(config: &Config, served: &[ServedMatch<'_>]) -> Declared {
    let table = &config.table;
    let mut declared = Declared::new();
    let mut seen = BTreeSet::new();
    for one in served {
        let protocol = match one.listener.protocol {
            Protocol::Http | Protocol::Https => continue,
            Protocol::TlsPassthrough => "TLS passthrough",
            other => other.name(),
        };
        let host = match Frontend::of(one.gateway) {
            Some(frontend) => format!("{}.{}.svc", frontend.service, frontend.namespace),
            None => one.host.to_string(),
        };
        let place = (host, format!("{protocol} port {}", one.listener.port));
        // The first match gets all connections.
        if !seen.insert((one.gateway, place.clone())) {
            continue;
        }
        let facts = declared.entry(place).or_default();
        let action = one.rule.action;
        let names = Vec::from_iter(action.backends.iter().map(|backend| text::target(&backend.target)));
        let weights = action.backends.iter().map(|backend| backend.weight);
        facts.add(Aspect::Backend, BACKEND, outcome::shares(names.iter().map(String::as_str).zip(weights)));
        action
            .backends
            .iter()
            .for_each(|backend| settings::of_backend(config, &backend.target, settings::Spoken::default(), facts));
        for (layer, access) in action.policies.iter().flat_map(|policies| policies.layers_with_access()) {
            restrictions::of_filters(config, &Vec::from_iter(&layer.policy.filters), Some(access), facts);
        }
        restrictions::of_filters(config, &Vec::from_iter(&action.filters), None, facts);
        let denial = table.authorize_entering(one.gateway, one.listener.port).of_bytes().denial;
        facts.restriction("refusal", denial.map(|denial| denial.name().to_owned()).unwrap_or_default());
        if let Some(rules) = config.gateway_rules.get(one.gateway) {
            rules.of_connection(one.gateway, one.listener.port, facts);
        }
        facts.restriction("refusal", if action.broken { "the rule is closed".to_owned() } else { String::new() });
        settings::of_listener(table, one.listener, facts);
        config.services.get(one.gateway).into_iter().for_each(|service| restrictions::of_service(service, facts));
        config.resources.get(one.gateway).into_iter().for_each(|gateway| facts.merge(settings::of_resource(gateway)));
        config.resources.get(one.rule.route).into_iter().for_each(|route| facts.merge(settings::of_resource(route)));
    }
    for (key, resource) in &config.resources {
        let mut add =
            |scope, name, value| declared.entry((ALL_HOSTS.to_owned(), scope)).or_default().restriction(name, value);
        if let Some(policy) = DeclaredPolicy::of(resource).filter(|policy| !policy.denies) {
            add(policy.scope(&key.namespace), "AuthorizationPolicies", policy.text());
        } else if let Resource::NetworkPolicy(policy) = &**resource
            && !policy.audit
        {
            add(format!("the pods in {}", key.namespace), "NetworkPolicies", authorization::network_policy(policy));
        }
    }
    declared
}

/// Adds the ports of Services that these implicit routes serve.
pub fn add_implicit_routes(served: &[ServedMatch<'_>], declared: &mut Declared) {
    for one in served {
        let Some(frontend) = Frontend::of(one.gateway) else { continue };
        let host = format!("{}.{}.svc", frontend.service, frontend.namespace);
        let facts = declared.entry((host, format!("HTTP port {}", one.listener.port))).or_default();
        facts.setting("implicit route", "for enrolled pods".to_owned());
    }
}

/// The old and the new version of each resource that both sides have.
fn in_both<'a>(before: &'a Config, after: &'a Config) -> impl Iterator<Item = (&'a Key, [&'a Resource; 2])> {
    before.resources.iter().filter_map(move |(key, old)| {
        let new = after.resources.get(key)?;
        Some((key, [&**old, &**new]))
    })
}

/// Records changes to what policies select by, for the pods and namespaces that both sides have.
pub fn compare_labels(before: &Config, after: &Config, changes: &mut Changes) {
    // A cluster adds labels of its own.
    if before.is_sealed {
        return;
    }
    for (key, sides) in in_both(before, after) {
        let mut add = |subject: String, values: [String; 2]| {
            if values[0] != values[1] {
                changes.add_general(ChangeKind::ChangedRestriction, subject, values.map(Some));
            }
        };
        match sides {
            [Resource::Pod(old), Resource::Pod(new)] => {
                let [old, new] = [&old.workload, &new.workload];
                let pod = format!("pod/{}/{}", key.namespace, key.name);
                add(format!("labels of {pod}"), [&old.labels, &new.labels].map(text::labels));
                add(format!("service account of {pod}"), [old, new].map(|it| it.service_account.clone()));
            }
            [Resource::Namespace(old), Resource::Namespace(new)] => {
                add(format!("labels of namespace/{}", key.name), [old, new].map(text::labels));
            }
            _ => {}
        }
    }
}

/// Records changes to which endpoints a Service prefers. They apply with and without a route.
pub fn compare_topology(before: &Config, after: &Config, changes: &mut Changes) {
    for (key, sides) in in_both(before, after) {
        let [Resource::Service(old), Resource::Service(new)] = sides else { continue };
        let values = [old, new].map(|service| {
            let scope = if service.internal_local { ", with internalTrafficPolicy Local" } else { "" };
            Some(format!("{:?}{scope}", service.distribution))
        });
        if values[0] != values[1] {
            let subject = format!("traffic distribution of {}", text::reference(key));
            changes.add_general(ChangeKind::Setting, subject, values);
        }
    }
}

/// Records a change of the sealing keys, which ends sessions and logins at once or after a grace period.
pub fn compare_key_generation(before: &Config, after: &Config, changes: &mut Changes) {
    if before.key_generation != after.key_generation {
        let values = [before, after].map(|side| side.key_generation.clone());
        changes.add_general(ChangeKind::Setting, "key generation of sessions and logins".to_owned(), values);
    }
}

/// Records the differences.
pub fn compare(before: &Declared, after: &Declared, changes: &mut Changes) {
    let none = Facts::default();
    changes.has_declarations |= !before.is_empty() || !after.is_empty();
    for place in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        let [old, new] = [before, after].map(|side| side.get(place).unwrap_or(&none));
        let (host, what) = place;
        // The restrictions of a route that is gone protect nothing.
        let is_route = |facts: &Facts| facts.values.contains_key(&(Aspect::Backend, BACKEND.to_owned()));
        if is_route(old) == is_route(new) {
            changes.add_declared(host, what, old, new);
        } else {
            let [old, new] = [old, new].map(|facts| {
                let mut facts = facts.clone();
                facts.values.retain(|(aspect, _), _| *aspect == Aspect::Backend);
                facts
            });
            changes.add_declared(host, what, &old, &new);
        }
    }
}
