//! Runs `meshctl diff` on the input, and on what is left of it once the converted hosts have moved to the output.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::object::{ObjectKind, ObjectRef, Spec};
use meshgate_core::snapshot::HostPattern;
use serde_json::{Value, json};

use super::host::Kept;
use super::hosts::{Class, HostId};
use super::objects::{Objects, is_generated};
use super::obstacle::Obstacle;
use super::plan::Plan;
use super::source::Source;
use super::verify;
use crate::diff;
use crate::migrate::inventory::text;
use crate::output::diff::{ALL_HOSTS, Change, ChangeKind, Diff, UncoveredKind};

/// What `diff` found.
#[derive(Default)]
pub struct Comparison {
    /// The reports of all classes.
    pub diff: Diff,
    /// The changes of each host, in one line each.
    pub differences: BTreeMap<HostId, Vec<String>>,
    /// The converted hosts that would lose a restriction.
    pub opened: BTreeMap<HostId, Kept>,
}

/// Compares each class on its own, because two classes may have the same host.
pub fn compare(plan: &Plan<'_>, output: &Objects<'_>) -> Comparison {
    let source = plan.source;
    let shared = shared(source);
    // The names in a certificate decide whether it serves a host that `spec.tls` does not list.
    let read = source.inventory.objects.values();
    let certificates = Vec::from_iter(read.filter(|object| matches!(object.spec, Spec::Certificate(_))));
    let mut comparison = Comparison::default();
    for class in &plan.classes {
        let generated = output.manifests(|id| id.class == class.name);
        if generated.is_empty() {
            continue;
        }
        let is_converted = |host: &HostPattern| plan.converted.contains_key(&class.id(host));
        let mut all = BTreeSet::new();
        let mut staying = BTreeSet::new();
        for (pattern, host) in &class.hosts {
            all.extend(&host.ingresses);
            staying.extend(host.ingresses.iter().filter(|_| !is_converted(pattern)));
        }
        let mut before = shared.clone();
        before.extend(all.into_iter().map(|ingress| source.manifest(ingress).clone()));
        // A copied policy has no effect without its Gateway, and would otherwise count as an added restriction.
        before.extend(generated.iter().filter(|it| it["kind"] == ObjectKind::AuthorizationPolicy.name()).cloned());
        let mut after = [shared.clone(), generated].concat();
        after.extend(staying.into_iter().map(|ingress| without_hosts(source.manifest(ingress), is_converted)));
        comparison.add(plan, class, diff::compare(&before, &after, &certificates));
    }
    comparison
}

/// The manifests that both sides have. Gateways and routes are left out: they have other addresses.
fn shared(source: &Source<'_>) -> Vec<Value> {
    const KINDS: [ObjectKind; 9] = [
        ObjectKind::IngressClass,
        ObjectKind::GatewayClass,
        ObjectKind::GatewayParameters,
        ObjectKind::ConfigMap,
        ObjectKind::Service,
        ObjectKind::ReferenceGrant,
        ObjectKind::RoutePolicy,
        ObjectKind::BackendTlsPolicy,
        ObjectKind::AuthorizationPolicy,
    ];
    let read = KINDS.iter().flat_map(|kind| source.inventory.all(kind.name())).filter(|it| !is_generated(it));
    let class = |name: &ObjectRef| {
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
            "metadata": {"name": &*name.name}, "spec": {"controller": "k8s.io/ingress-nginx"},
        })
    };
    let classes = source.assumed.iter().filter(|name| name.kind == ObjectKind::IngressClass).map(class);
    read.chain(&source.added).map(for_comparison).chain(classes).chain(verify::assumed_class(source)).collect()
}

/// The output is compared with the Ingresses, also where an earlier output serves their hosts already. TCP and UDP ports
/// stay with the class, and belong to no host.
fn for_comparison(manifest: &Value) -> Value {
    let mut manifest = manifest.clone();
    if let Some(ingress) = manifest.pointer_mut("/spec/ingress").and_then(Value::as_object_mut) {
        ingress.retain(|field, _| !["movedHosts", "tcpServices", "udpServices"].contains(&field.as_str()));
    }
    manifest
}

fn without_hosts(ingress: &Value, is_gone: impl Fn(&HostPattern) -> bool) -> Value {
    let mut ingress = ingress.clone();
    if let Some(rules) = ingress.pointer_mut("/spec/rules").and_then(Value::as_array_mut) {
        rules.retain(|rule| !is_gone(&HostPattern::of_ingress(&text(&rule["host"]).to_ascii_lowercase())));
    }
    ingress
}

impl Comparison {
    fn add(&mut self, plan: &Plan<'_>, class: &Class<'_>, mut diff: Diff) {
        for change in diff.changes.iter().filter(|change| !change.common) {
            let id = class.id(&HostPattern::of_ingress(&change.host));
            if change.kind == ChangeKind::LostRestriction {
                let kept = Kept::from(Obstacle(format!("{} would lose a restriction: {}", change.host, line(change))));
                for cause in causes(plan, class, &id) {
                    self.opened.entry(cause).or_insert_with(|| kept.clone());
                }
            }
            let lines = self.differences.entry(id).or_default();
            lines.extend(Some(line(change)).filter(|line| !lines.contains(line)));
        }
        // The report says these in its own words.
        diff.uncovered.retain(|it| match it.kind {
            UncoveredKind::Address => false,
            _ => it.host == ALL_HOSTS || plan.converted.contains_key(&class.id(&HostPattern::of_ingress(&it.host))),
        });
        self.diff.requests += diff.requests;
        self.diff.changes.extend(diff.changes);
        self.diff.changes.sort_by_key(|change| change.kind);
        self.diff.uncovered.extend(diff.uncovered);
    }
}

/// The converted hosts whose move may have cost `opened` a restriction.
fn causes(plan: &Plan<'_>, class: &Class<'_>, opened: &HostId) -> Vec<HostId> {
    if plan.converted.contains_key(opened) {
        return vec![opened.clone()];
    }
    // A certificate without hosts also serves those of other Ingresses, so its hosts are tried first.
    let shares_certificate =
        |name| plan.source.ingress(name).is_some_and(|it| it.tls.iter().any(|tls| tls.hosts.is_empty()));
    let moved = class.hosts.iter().filter(|(pattern, _)| plan.converted.contains_key(&class.id(pattern)));
    let (sharing, others): (Vec<_>, Vec<_>) =
        moved.partition(|(_, host)| host.ingresses.iter().any(shares_certificate));
    let suspects = if sharing.is_empty() { others } else { sharing };
    suspects.into_iter().map(|(pattern, _)| class.id(pattern)).collect()
}

fn line(change: &Change) -> String {
    let [before, after] = [&change.before, &change.after].map(|value| value.as_deref().unwrap_or("none"));
    let example = change.example.as_ref().map(|it| format!(" ({} {})", it.method, it.url)).unwrap_or_default();
    format!("{}: {before} becomes {after}{example}", change.subject)
}
