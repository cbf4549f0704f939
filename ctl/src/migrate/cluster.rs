//! Reads a cluster through kubectl. It never asks for Secrets, not even for their names: an annotation in their
//! metadata can hold their data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshgate_core::intent::{ObjectKind, ObjectRef};
use serde_json::Value;
use tokio::time::timeout;

use super::inventory::{self, Inventory};
use crate::failure::Failure;
use crate::flags::Global;
use crate::output::migrate::{Severity, Step};
use crate::port_forward::{Kubectl, first_line};

/// Timeout for one `kubectl get`, which may need many requests.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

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
        for (kind, resource) in KINDS {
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
        Ok(inventory)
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
        let failed = |problem: String| Failure::Cluster(format!("kubectl get {resource}: {problem}"));
        let mut command = self.kubectl.kubectl();
        command.args(["get", resource, "--output=json"]).args(arguments);
        let output = timeout(READ_TIMEOUT, command.output()).await;
        let output = output.map_err(|_| failed(format!("no response within {READ_TIMEOUT:?}")))?;
        let output = output.map_err(|error| Failure::Cluster(format!("cannot run kubectl: {error}")))?;
        if !output.status.success() {
            let error = String::from_utf8_lossy(&output.stderr);
            // The Gateway API is optional.
            let is_unknown = resource.contains(".gateway.") && error.contains("doesn't have a resource type");
            return match error.contains("(Forbidden)") {
                true => Ok(None),
                false if is_unknown => Ok(Some(Vec::new())),
                false => Err(failed(first_line(&output.stderr))),
            };
        }
        if output.stdout.trim_ascii().is_empty() {
            return Ok(Some(Vec::new()));
        }
        let mut found: Value = serde_json::from_slice(&output.stdout).map_err(|error| failed(error.to_string()))?;
        Ok(Some(match found.get_mut("items").map(Value::take) {
            Some(Value::Array(items)) => items,
            _ => vec![found],
        }))
    }
}
