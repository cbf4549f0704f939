//! Reads a cluster through kubectl. It never asks for Secrets, not even for their names: an annotation in their
//! metadata can hold their data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshgate_core::object::{ObjectKind, ObjectRef};
use serde_json::Value;

use super::inventory::{self, Inventory};
use crate::failure::Failure;
use crate::flags::Global;
use crate::kubectl::{Error, Kubectl, Limits};
use crate::output::migrate::{Severity, Step};

/// Timeout for one `kubectl get`, which may need many requests.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum output of one `kubectl get`, which lists a kind in the whole cluster.
const MAX_OUTPUT: usize = 2 << 30;

/// The kinds that are listed, each with its resource.
const KINDS: [(&str, &str); 7] = [
    ("Ingress", "ingresses.networking.k8s.io"),
    ("IngressClass", "ingressclasses.networking.k8s.io"),
    ("Deployment", "deployments.apps"),
    ("DaemonSet", "daemonsets.apps"),
    ("Service", "services"),
    ("NetworkPolicy", "networkpolicies.networking.k8s.io"),
    ("ReferenceGrant", "referencegrants.gateway.networking.k8s.io"),
];

/// A cluster, as the user may see it.
pub struct Cluster {
    kubectl: Kubectl,
    /// The namespaces to read if the user may not read all.
    namespaces: BTreeSet<String>,
}

impl Cluster {
    /// Takes the context from the global flags.
    pub fn new<'a>(global: &Global, namespaces: impl Iterator<Item = &'a str>) -> Self {
        Cluster { kubectl: Kubectl::new(global), namespaces: namespaces.map(str::to_owned).collect() }
    }

    /// Reads everything but ConfigMaps.
    pub async fn read(&self) -> Result<Inventory, Failure> {
        let mut inventory = Inventory::default();
        self.read_kinds(&KINDS, &mut inventory).await?;
        if inventory.all("NetworkPolicy").next().is_some() {
            self.get("namespaces", &[]).await?.into_iter().flatten().for_each(|manifest| inventory.add(manifest));
        }
        Ok(inventory)
    }

    /// Lists kinds, each given with its resource.
    pub async fn read_kinds(&self, kinds: &[(&'static str, &str)], inventory: &mut Inventory) -> Result<(), Failure> {
        for &(kind, resource) in kinds {
            let mut found = self.get(resource, &["--all-namespaces"]).await?;
            if found.is_none() {
                inventory.hidden_kinds.insert(kind);
                let mut read = Vec::new();
                for namespace in &self.namespaces {
                    if let Some(objects) = self.get(resource, &["--namespace", namespace]).await? {
                        found.get_or_insert_default().extend(objects);
                        read.push(namespace.as_str());
                    }
                }
                if found.is_none() && kind == "Ingress" {
                    let problem =
                        "you may not list the Ingresses of all namespaces; name one that you may read with -n";
                    return Err(Failure::Cluster(problem.to_owned()));
                }
                let except = if read.is_empty() { String::new() } else { format!(" outside {}", read.join(" and ")) };
                let message =
                    format!("you may not list them{except}, so the report and the manifests may be incomplete");
                inventory.steps.push(Step::new(Severity::Warning, resource, message));
            }
            found.into_iter().flatten().for_each(|manifest| inventory.add(manifest));
        }
        Ok(())
    }

    /// Reads ConfigMaps by name, because those of applications can be large and private.
    pub async fn read_config_maps(&self, wanted: BTreeSet<ObjectRef>, into: &mut Inventory) -> Result<(), Failure> {
        let mut by_namespace: BTreeMap<&str, Vec<&ObjectRef>> = BTreeMap::new();
        // The names come from annotations, and kubectl must not take one for a flag or another kind.
        let is_plain = |map: &&ObjectRef| inventory::reference(ObjectKind::ConfigMap, &inventory::path(map)).is_some();
        for map in wanted.iter().filter(is_plain).filter(|map| into.get(map).is_none() && !into.hidden.contains(map)) {
            by_namespace.entry(&map.namespace).or_default().push(map);
        }
        for (namespace, maps) in by_namespace {
            let mut arguments = vec!["--namespace", namespace, "--ignore-not-found"];
            arguments.extend(maps.iter().map(|map| &*map.name));
            match self.get("configmaps", &arguments).await? {
                Some(found) => found.into_iter().for_each(|manifest| into.add(manifest)),
                None => {
                    let message = "you may not read it, so what depends on it may be reported wrongly";
                    into.steps.extend(maps.iter().map(|map| Step::new(Severity::Warning, map.to_string(), message)));
                    into.hidden.extend(maps.into_iter().cloned());
                }
            }
        }
        Ok(())
    }

    /// Runs `kubectl get`. Returns `None` if the user lacks the permission.
    async fn get(&self, resource: &str, arguments: &[&str]) -> Result<Option<Vec<Value>>, Failure> {
        match self.kubectl.get(resource, arguments, Limits { timeout: READ_TIMEOUT, max_bytes: MAX_OUTPUT }).await {
            Ok(objects) => Ok(Some(objects)),
            Err(Error::Forbidden(_)) => Ok(None),
            // The Gateway API is optional, and meshgate may not be installed yet.
            Err(Error::UnknownKind) if resource.contains(".gateway.") || resource.ends_with(".meshgate.dev") => {
                Ok(Some(Vec::new()))
            }
            Err(error) => Err(Failure::Cluster(error.in_command(&format!("get {resource}")))),
        }
    }
}
