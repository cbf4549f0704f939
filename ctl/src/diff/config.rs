//! Reads and compiles the manifests of one side.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meshgate_api::manifests::{LabelsByNode, NODE_LABELS_FILE, Offline, read_node_labels};
use meshgate_api::translation::{code, translate};
use meshgate_core::compile::{Allocations, Compiler, KEY_GENERATION_ANNOTATION, Settings, codes};
use meshgate_core::intent::{ServiceParameters, Severity};
use meshgate_core::object::{Finding, Object, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::{Resource, ResourceChange};
use meshgate_core::snapshot::{Key, Kind, Passwords, ServiceSelector, SnapshotId};
use meshgate_core::table::Table;
use serde_json::Value;

use super::gateway_policies::{GatewayRules, for_admitted_client};
use super::{stand_ins, text};
use crate::failure::Failure;
use crate::manifests;
use crate::output::diff::{ALL_HOSTS, Uncovered, UncoveredKind};
use crate::screen::note;

/// The Secret whose annotation names the generation of the sealing keys.
const CA_SECRET: &str = "meshgate-ca";

/// The objects of one side.
#[derive(Default)]
pub struct Input {
    objects: BTreeMap<ObjectRef, Object>,
    /// The TLS Secrets without a usable private key.
    keyless: BTreeSet<ObjectRef>,
    /// The errors that left out a file, a document or an object.
    unread: Vec<Finding>,
    /// The policies that deny everything because they are invalid, which hides other changes.
    denying: Vec<Finding>,
    nodes: Option<LabelsByNode>,
    key_generation: Option<String>,
}

impl Input {
    /// Reads `path` and `shared`. The Ingresses of `ingress_class` count as served.
    pub fn read(path: &Path, shared: &[PathBuf], ingress_class: Option<&str>) -> Result<Self, Failure> {
        let paths = [&[path.to_owned()], shared].concat();
        let (mut read, key_generation) = Offline::read_with_secret_annotation(
            &paths,
            ingress_class.map(str::to_owned),
            CA_SECRET,
            KEY_GENERATION_ANNOTATION,
        )
        .map_err(Failure::Local)?;
        note(&format!("{}: {}", path.display(), read.summary));
        if read.summary.objects == 0 && read.findings.is_empty() {
            return Err(Failure::Usage(format!("{} has no Kubernetes objects", path.display())));
        }
        let mut input = Input { key_generation, ..Input::default() };
        let class = ingress_class.map(|name| manifests::adopted(&Settings::default(), name.to_owned()));
        let objects = class.into_iter().flatten().chain(std::mem::take(&mut read.objects));
        input.objects.extend(objects.filter_map(|(name, object)| Some((name, object?))));
        for finding in &read.findings {
            input.record(finding, finding.object.as_ref().is_some_and(|name| read.is_valid(name)));
        }
        match node_labels(&paths) {
            Ok(nodes) => input.nodes = nodes,
            Err(problem) => input.unread.push(codes::NODE_LABELS_INVALID.to_finding(problem)),
        }
        Ok(input)
    }

    /// Translates manifests, and adds them to `objects`. Kinds that meshgate does not read are left out.
    pub fn of_manifests(manifests: &[Value], objects: &[&Object]) -> Self {
        let mut input = Input::default();
        input.objects.extend(objects.iter().map(|&object| (object.meta.object.clone(), object.clone())));
        for translated in manifests.iter().map(|manifest| translate(manifest.clone(), "")) {
            for finding in translated.findings.iter().filter(|finding| finding.code != code::UNKNOWN_KIND) {
                input.record(finding, translated.object.is_some());
            }
            input.objects.extend(translated.name.zip(translated.object));
        }
        input
    }

    fn record(&mut self, finding: &Finding, is_valid: bool) {
        let is_about_key =
            [code::CERTIFICATE, code::REQUIRED].contains(&finding.code) && finding.field.contains("tls.key");
        match &finding.object {
            Some(secret) if is_about_key => _ = self.keyless.insert(secret.clone()),
            _ if finding.code == code::DENIES => self.denying.push(finding.clone()),
            // Which copy a cluster ends up with is not known.
            _ if finding.code == code::DUPLICATE => self.unread.push(finding.clone()),
            _ if finding.severity == Severity::Error && !is_valid => self.unread.push(finding.clone()),
            _ => {}
        }
    }
}

/// The labels in the first folder that lists nodes. Returns `None` if no path is a folder.
fn node_labels(paths: &[PathBuf]) -> Result<Option<LabelsByNode>, String> {
    let mut nodes = None;
    for folder in paths.iter().filter(|path| path.is_dir()) {
        let file = folder.join(NODE_LABELS_FILE);
        let labels = read_node_labels(folder).map_err(|error| format!("{}: {error}", file.display()))?;
        if !labels.is_empty() {
            return Ok(Some(labels));
        }
        nodes = Some(labels);
    }
    Ok(nodes)
}

/// A compiled side.
pub struct Config {
    /// The routing table that peers would build, for a client that passes the policies of Gateways.
    pub table: Table,
    /// The resources that it is built from.
    pub resources: BTreeMap<Key, Arc<Resource>>,
    /// The rules of each Gateway and class that has AuthorizationPolicies.
    pub gateway_rules: BTreeMap<Key, GatewayRules>,
    /// The settings of the Service of each Gateway and class.
    pub services: BTreeMap<Key, ServiceParameters>,
    /// The pods that each Service selects.
    pub pods: BTreeMap<Key, ServiceSelector>,
    /// The Pods and Namespaces in its files. Outside the mesh they may have no resource.
    pub enrollable: BTreeSet<ObjectRef>,
    /// The labels of nodes, if it can know them.
    pub nodes: Option<LabelsByNode>,
    /// The generation of sealing keys that its files ask for.
    pub key_generation: Option<String>,
    /// Whether it is compared with a peer, or is one. A peer's passwords and keys are sealed.
    pub is_sealed: bool,
    /// What is missing from it, or only assumed.
    pub uncovered: Vec<Uncovered>,
}

impl Config {
    /// The digest of a Secret's content, unless that cannot be compared.
    pub fn secret_digest(&self, value: &Passwords) -> String {
        match value {
            Passwords::Plain(bytes) if !self.is_sealed => text::digest(bytes),
            _ => "(sealed)".to_owned(),
        }
    }

    /// Compiles both sides. An object that only one of them lacks is missing there, and gets no stand-in.
    pub fn pair(inputs: [Input; 2]) -> [Config; 2] {
        let [before, after] = inputs;
        let stand_ins = stand_ins::of(before.objects.values().chain(after.objects.values()));
        let present: BTreeSet<_> = before.objects.keys().chain(after.objects.keys()).cloned().collect();
        [("before", before), ("after", after)].map(|(side, input)| Config::compile(side, input, &stand_ins, &present))
    }

    /// The side of a peer that serves these resources.
    pub fn of_peer(resources: Vec<ResourceChange>) -> Config {
        let message = "the content of passwords and keys, the selectors of Services, the labels of nodes, pods and \
                       namespaces, the key generation, and the settings of load balancers are not compared with a \
                       peer";
        let uncovered = vec![Uncovered::new(UncoveredKind::Live, ALL_HOSTS, message.to_owned())];
        Config { is_sealed: true, uncovered, ..Config::of_resources(resources) }
    }

    /// The side of a peer, and that of files. The CA certificates that the files lack are the peer's.
    pub fn with_peer(resources: Vec<ResourceChange>, input: Input) -> [Config; 2] {
        let peer = Config::of_peer(resources);
        let stand_ins = stand_ins::of(input.objects.values());
        let present: BTreeSet<ObjectRef> = input.objects.keys().cloned().collect();
        let files = Config::compile("files", input, &stand_ins, &present);
        let is_present = |key: &Key| {
            let name = key.name.rsplit('/').next().unwrap_or_default();
            let mut holders = ObjectKind::ALL.iter().filter(|kind| kind.is_referenced_data());
            holders.any(|kind| present.contains(&ObjectRef::new(*kind, &key.namespace, name)))
        };
        let resources = files.resources.into_iter().map(|(key, own)| {
            let theirs = peer.resources.get(&key).filter(|_| key.kind == Kind::TrustBundle && !is_present(&key));
            (key, Some(theirs.cloned().unwrap_or(own)))
        });
        let files = Config { is_sealed: true, uncovered: files.uncovered, ..Config::of_resources(resources.collect()) };
        [peer, files]
    }

    fn of_resources(mut resources: Vec<ResourceChange>) -> Config {
        let present = resources.iter().filter_map(|(key, resource)| Some((key, &**resource.as_ref()?)));
        let present = BTreeMap::from_iter(present);
        let pods = stand_ins::default_backend_pods(&present);
        resources.extend(pods.into_iter().map(|(key, slice)| (key, Some(slice.into()))));
        let resources = BTreeMap::from_iter(resources.into_iter().filter_map(|(key, resource)| Some((key, resource?))));
        let traced = Vec::from_iter(resources.iter().map(|(key, it)| (key.clone(), Some(for_admitted_client(it)))));
        let (table, _) = Table::default().apply(SnapshotId::default(), &traced);
        Config {
            gateway_rules: gateway_rules(&table, &resources),
            table,
            resources,
            services: BTreeMap::new(),
            pods: BTreeMap::new(),
            enrollable: BTreeSet::new(),
            nodes: None,
            key_generation: None,
            is_sealed: false,
            uncovered: Vec::new(),
        }
    }

    fn compile(side: &str, mut input: Input, stand_ins: &stand_ins::Wanted, present: &BTreeSet<ObjectRef>) -> Config {
        let assumed = stand_ins.objects(|name| !present.contains(name) || input.keyless.contains(name));
        let mut uncovered = Vec::from_iter(assumption(&assumed));
        let unread = input.unread.iter().filter(|it| it.object.as_ref().is_none_or(|it| !input.keyless.contains(it)));
        let unread = unread.map(|finding| format!("{side}: {}", sentence(finding)));
        uncovered.extend(unread.map(|message| Uncovered::new(UncoveredKind::Unread, ALL_HOSTS, message)));
        let denying = input.denying.iter().map(|finding| format!("{side}: {}", sentence(finding)));
        uncovered.extend(denying.map(|message| Uncovered::new(UncoveredKind::Unserved, ALL_HOSTS, message)));
        input.objects.extend(assumed.into_iter().map(|object| (object.meta.object.clone(), object)));
        let routes = Vec::from_iter(input.objects.values().filter_map(route_hosts));
        let pods = BTreeMap::from_iter(input.objects.values().filter_map(service_selector));
        let enrollable = input.objects.keys().filter(|it| matches!(it.kind, ObjectKind::Pod | ObjectKind::Namespace));
        let enrollable = BTreeSet::from_iter(enrollable.cloned());

        let egress_policies = manifests::egress_policies(input.objects.values());
        let mut compiler = Compiler::new(Settings::default(), Allocations::new());
        let objects = input.objects.into_iter().map(|(name, object)| (name, Some(object)));
        let statuses =
            compiler.compile(objects.collect(), Vec::new()).statuses.into_iter().filter_map(|(_, status)| status);
        let services = BTreeMap::from_iter(statuses.filter_map(|status| {
            let gateway = Key::new(Kind::Gateway, &status.object.namespace, &status.object.name);
            Some((gateway, status.service_requirements.as_ref()?.service.clone()))
        }));
        let config = Config::of_resources([manifests::resources(&compiler), egress_policies].concat());

        let is_attached = |it: &Resource| matches!(it, Resource::Route(route) if !route.attachments.is_empty());
        let attached = config.resources.iter().filter(|(_, resource)| is_attached(resource));
        let attached: BTreeSet<String> = attached.map(|(key, _)| super::text::reference(key)).collect();
        for (route, hosts) in routes.iter().filter(|(route, _)| !attached.contains(route)) {
            let message = format!("{side}: no Gateway or class serves {route}; `meshctl analyze -f` says why");
            uncovered.extend(hosts.iter().map(|host| Uncovered::new(UncoveredKind::Unserved, host, message.clone())));
        }
        Config {
            services,
            pods,
            enrollable,
            nodes: input.nodes,
            key_generation: input.key_generation,
            uncovered,
            ..config
        }
    }
}

fn gateway_rules(table: &Table, resources: &BTreeMap<Key, Arc<Resource>>) -> BTreeMap<Key, GatewayRules> {
    let gateways = Vec::from_iter(table.gateways().filter(|gateway| gateway.kind == Kind::Gateway));
    let mut rules: BTreeMap<Key, GatewayRules> = BTreeMap::new();
    for (key, resource) in resources {
        let Resource::AuthorizationPolicy(policy) = &**resource else { continue };
        for &gateway in gateways.iter().filter(|gateway| !policy.audit && policy.targets_gateway(key, gateway)) {
            rules.entry(gateway.clone()).or_default().add(key, policy);
        }
    }
    rules
}

/// The key and the selector of a Service, if it has a selector.
fn service_selector(object: &Object) -> Option<(Key, ServiceSelector)> {
    let selector = match &object.spec {
        Spec::Service(service) => service.selector.clone()?,
        Spec::InferencePool(pool) => pool.selector(),
        _ => return None,
    };
    let name = &object.meta.object;
    let service = crate::kinds::service_name(name.kind.name(), &name.name);
    Some((Key::new(Kind::Service, &name.namespace, &service), selector))
}

/// The reference and the hosts of a route or Ingress. A canary is part of another Ingress's route.
fn route_hosts(object: &Object) -> Option<(String, BTreeSet<String>)> {
    let mut hosts: BTreeSet<String> = match &object.spec {
        Spec::Ingress(ingress) if ingress.options.canary.is_none() => {
            ingress.paths.iter().filter_map(|path| path.host.clone()).collect()
        }
        spec => spec.as_route()?.hostnames.iter().map(ToString::to_string).collect(),
    };
    if hosts.is_empty() {
        hosts.insert(ALL_HOSTS.to_owned());
    }
    Some((object.meta.object.reference(), hosts))
}

fn sentence(finding: &Finding) -> String {
    let object = finding.object.as_ref().map(ObjectRef::reference).unwrap_or_default();
    let parts = [finding.code, &finding.origin, &object, &finding.field, &finding.message];
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" ")
}

fn assumption(assumed: &[Object]) -> impl Iterator<Item = Uncovered> {
    [
        ObjectKind::Service,
        ObjectKind::ServiceImport,
        ObjectKind::InferencePool,
        ObjectKind::Secret,
        ObjectKind::ConfigMap,
        ObjectKind::ClusterTrustBundle,
    ]
    .into_iter()
    .filter_map(|kind| {
        let names = assumed.iter().map(|object| &object.meta.object).filter(|name| name.kind == kind);
        let names: Vec<String> = names.map(ObjectRef::reference).collect();
        let names = crate::human::some_of(&Vec::from_iter(names.iter().map(String::as_str)));
        let message = format!("assumed to be valid, and compared only by name: {names}");
        let is_needed = assumed.iter().any(|object| object.meta.object.kind == kind);
        is_needed.then(|| Uncovered::new(UncoveredKind::Assumed, ALL_HOSTS, message))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_generation_is_not_compared_with_a_peer() {
        let input = Input { key_generation: Some("second".to_owned()), ..Input::default() };
        let [peer, files] = Config::with_peer(Vec::new(), input);
        assert_eq!(peer.key_generation, files.key_generation);
        assert!(peer.uncovered.iter().any(|it| it.message.contains("key generation")));
    }
}
