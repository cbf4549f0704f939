//! Records the cluster's Nodes in ConfigMaps, and finds those that were deleted, also while no reconciler ran.
//!
//! Each key is a Node's UID. Its value is the Node's name, followed by the time of its removal once it is deleted.

mod layout;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::Api;
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};
use meshgate_core::intent::Severity;
use meshgate_core::snapshot::RemovedNode;
use meshgate_identity::{NodeName, RemovedNodes};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::warn_throttled;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use self::layout::{CONFIG_MAP, Entries, MAX_CONFIG_MAPS, removals};
use super::bootstrap::Bootstrap;
use super::observed_node::ObservedNode;
use super::reader::explain;
use super::tokens::{self, TokenError};
use crate::LeaderHandle;
use crate::source::SourceConfig;

/// Code of the finding about a ConfigMap that cannot be written.
const NODES_UNRECORDED: &str = "MG0509";

/// Time between two comparisons with the watched Nodes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two reads of the first ConfigMap, to which other reconcilers add the nodes that join through them.
const READ_INTERVAL: Duration = Duration::from_secs(30);
/// How long a join waits for its Node to be recorded.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);
/// The most Nodes that one comparison looks up.
const MAX_LOOKUPS: usize = 64;

impl Bootstrap {
    /// The node that a gateway's token names, and the UID of its Node, which must exist.
    ///
    /// # Errors
    /// The token is not that of a gateway on an existing Node, or a request fails.
    pub async fn admit_node(&self, token: &str) -> Result<(NodeName, String), TokenError> {
        let (node, claimed) = tokens::review(&self.client, &self.namespace, token).await?;
        let found = self.node_metadata(&node.0).await.map_err(|error| TokenError::Unavailable(format!("{error:#}")))?;
        let uid = found.uid.ok_or_else(|| TokenError::Refused(format!("the Node {node} does not exist")))?;
        if claimed.is_some_and(|claimed| claimed != uid) {
            return Err(TokenError::Refused(format!(
                "the token is for an earlier Node {node}; wait until the kubelet renews it, or delete the gateway's pod"
            )));
        }
        // The leader records it too, and reports failures. This covers a Node that no leader ever sees.
        let recording = self.patch_nodes(CONFIG_MAP, [(uid.clone(), Some(node.to_string()))].into());
        if !matches!(timeout(RECORD_TIMEOUT, recording).await, Ok(Ok(()))) {
            debug!(%node, "a joining node was not recorded in the ConfigMap {CONFIG_MAP}");
        }
        Ok((node, uid))
    }

    /// Adds the recorded removals to `removed`.
    ///
    /// # Errors
    /// The request fails.
    pub async fn load_removed(&self, removed: &RemovedNodes) -> anyhow::Result<()> {
        let first = self.read_nodes(CONFIG_MAP).await?;
        removed.add(first.iter().chain(&self.read_older_removals().await?).flat_map(removals));
        Ok(())
    }

    /// A consistent read, unlike a watch, which may lag. It is empty if the Node does not exist.
    async fn node_metadata(&self, name: &str) -> anyhow::Result<ObjectMeta> {
        let node = Api::<Node>::all(self.client.clone()).get_metadata_opt(name).await;
        Ok(node.with_context(|| format!("cannot read the Node {name}"))?.map(|node| node.metadata).unwrap_or_default())
    }

    async fn read_nodes(&self, name: &str) -> anyhow::Result<Option<Entries>> {
        let api: Api<ConfigMap> = Api::namespaced(self.client.clone(), &self.namespace);
        let map = api.get_opt(name).await.with_context(|| format!("cannot read the ConfigMap {name}"))?;
        Ok(map.map(|map| map.data.unwrap_or_default()))
    }

    /// The ConfigMaps after the first, which are created in order. Read them after the first, from which entries move.
    async fn read_older_removals(&self) -> anyhow::Result<Vec<Entries>> {
        let mut maps = Vec::new();
        for index in 1..MAX_CONFIG_MAPS {
            let Some(entries) = self.read_nodes(&layout::name(index)).await? else { break };
            maps.push(entries);
        }
        Ok(maps)
    }

    async fn patch_nodes(&self, name: &str, changes: BTreeMap<String, Option<String>>) -> kube::Result<()> {
        let api: Api<ConfigMap> = Api::namespaced(self.client.clone(), &self.namespace);
        let patch = Patch::Merge(json!({"data": changes}));
        match api.patch_metadata(name, &PatchParams::default(), &patch).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            result => return result.map(drop),
        }
        let mut empty = ConfigMap::default();
        empty.metadata.name = Some(name.to_owned());
        // Another reconciler may create it first, so an error counts only if the patch fails again.
        let created = api.create(&PostParams::default(), &empty).await;
        let patched = api.patch_metadata(name, &PatchParams::default(), &patch).await;
        patched.map(drop).map_err(|error| created.err().unwrap_or(error))
    }

    /// Patches only the entries that differ, so that those of concurrent joins stay.
    async fn update_nodes(&self, index: usize, stored: &Entries, wanted: &Entries) -> Result<(), String> {
        if stored == wanted {
            return Ok(());
        }
        let differing = stored.keys().chain(wanted.keys()).filter(|uid| stored.get(*uid) != wanted.get(*uid));
        let changes = BTreeMap::from_iter(differing.map(|uid| (uid.clone(), wanted.get(uid).cloned())));
        let name = layout::name(index);
        self.patch_nodes(&name, changes).await.map_err(|error| {
            let effect = if index == 0 { "so" } else { &format!("so {CONFIG_MAP} will fill up, and then") };
            format!(
                "cannot write the ConfigMap {name}, {effect} a Node that is deleted while there is no leader keeps its \
                 access: {}",
                explain(&error)
            )
        })
    }
}

/// Adds deleted Nodes to `removed` while this process leads, until it drains.
pub async fn run(api: Bootstrap, leader: LeaderHandle, removed: RemovedNodes, drain: Drain) {
    let registry =
        Registry { api, leader, removed, present: Entries::new(), stored: None, others: None, read_at: None };
    tokio::select! {
        () = registry.follow() => {}
        () = drain.reached(Phase::Draining) => {}
    }
}

struct Registry {
    api: Bootstrap,
    leader: LeaderHandle,
    removed: RemovedNodes,
    /// The names of the Nodes that are not known to be deleted.
    present: Entries,
    /// The first ConfigMap's content. `None` after a failed write, until the next read.
    stored: Option<Entries>,
    /// The content of the other ConfigMaps, which only the leader writes. `None` until they are read in this term.
    others: Option<Vec<Entries>>,
    read_at: Option<Instant>,
}

impl Registry {
    async fn follow(mut self) {
        let SourceConfig::Kubernetes(source) = &self.leader.source else { return };
        let view = source.view();
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(nodes) = self.leader.term().and_then(|_| view.nodes()) else {
                self.present.clear();
                self.others = None;
                self.read_at = None;
                continue;
            };
            if let Err(error) = self.check(&nodes).await {
                warn_throttled!("cannot check for removed nodes; retrying: {error:#}");
            }
        }
    }

    async fn check(&mut self, nodes: &BTreeMap<String, ObservedNode>) -> anyhow::Result<()> {
        let mut has_changed = self.read_at.is_none_or(|at| at.elapsed() >= READ_INTERVAL);
        if has_changed {
            self.read().await?;
        }
        for (name, node) in nodes {
            if !self.present.contains_key(&node.uid) {
                self.present.insert(node.uid.clone(), name.clone());
                has_changed = true;
            }
        }
        let unseen = self.present.iter().filter(|(uid, name)| nodes.get(*name).is_none_or(|node| node.uid != **uid));
        let unseen: Entries = unseen.take(MAX_LOOKUPS).map(|(uid, name)| (uid.clone(), name.clone())).collect();
        for (uid, name) in unseen {
            let found = self.api.node_metadata(&name).await?;
            if found.uid.as_ref() != Some(&uid) {
                info!(node = name, uid, "a Node was deleted; its certificates are now refused");
                // A certificate without a UID is revoked by its date, and a later Node may have had one for hours.
                match found.creation_timestamp.and_then(|time| u64::try_from(time.0.as_second()).ok()) {
                    Some(replaced_at) => self.removed.add([RemovedNode::new(&name, &uid, replaced_at)]),
                    None => self.removed.add_deleted(&name, &uid),
                }
                self.present.remove(&uid);
                has_changed = true;
            }
        }
        if has_changed {
            self.write().await;
        }
        Ok(())
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        let stored = self.api.read_nodes(CONFIG_MAP).await?.unwrap_or_default();
        self.removed.add(removals(&stored));
        if self.others.is_none() {
            let others = self.others.insert(self.api.read_older_removals().await?);
            self.removed.add(others.iter().flat_map(removals));
        }
        let removed = BTreeSet::from_iter(self.removed.all().into_iter().map(|node| node.uid));
        let is_name = |value: &str| {
            value.starts_with(|first: char| first.is_ascii_alphanumeric())
                && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
        };
        self.present.extend(stored.clone().into_iter().filter(|(uid, value)| is_name(value) && !removed.contains(uid)));
        self.stored = Some(stored);
        self.read_at = Some(Instant::now());
        Ok(())
    }

    /// Writes the first ConfigMap last, so that a removal leaves it only once another has it.
    async fn write(&mut self) {
        let Some(stored) = self.stored.take() else { return };
        let removed = layout::entries(&self.removed.all());
        let mut others = self.others.take().unwrap_or_default();
        let mut failure = None;
        for (index, wanted) in layout::others(&self.present, &removed, &others).into_iter().enumerate() {
            others.resize_with(others.len().max(index + 1), Entries::new);
            if let Err(error) = self.api.update_nodes(index + 1, &others[index], &wanted).await {
                failure = Some(error);
                break;
            }
            others[index] = wanted;
        }
        let wanted = layout::first(&self.present, &removed, &others);
        let written = self.api.update_nodes(0, &stored, &wanted).await;
        self.stored = written.is_ok().then_some(wanted);
        self.others = Some(others);
        let message = failure.or(written.err());
        self.leader.book().set_trust_finding(NODES_UNRECORDED, Severity::Warning, message);
    }
}
