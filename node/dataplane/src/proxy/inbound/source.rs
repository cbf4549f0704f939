//! Verifies the identity behind an inbound stream, and ends the stream when that identity no longer holds.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use meshgate_core::snapshot::{Key, Workload};
use meshgate_core::table::Table;
use meshgate_identity::{Account, NodeName};
use meshgate_tunnel::{StreamHeader, StreamPrincipal};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;

/// The verified source of a stream.
#[derive(Clone, Debug)]
pub enum Source {
    /// A pod on the sending peer's node.
    Pod(Arc<PodSource>),
    /// An external client, or one that is not a pod. It has the identity of the sending peer's node.
    Node(NodeName),
}

/// A source pod. The table that the leader signed binds its address, service account and node together.
#[derive(Debug)]
pub struct PodSource {
    /// The pod's namespace and name.
    pub pod: Key,
    /// Its service account, which is its identity.
    pub account: Account,
    /// Cancelled when the pod is gone or another pod has its address, which ends the pod's streams. Use a child token
    /// to end a stream for other reasons too.
    pub ended: CancellationToken,
    node: String,
}

impl Source {
    /// A token that is cancelled when the source pod's identity no longer holds.
    pub fn ended(&self) -> Option<&CancellationToken> {
        match self {
            Source::Pod(pod) => Some(&pod.ended),
            Source::Node(_) => None,
        }
    }
}

impl PodSource {
    fn of((pod, workload): (&Key, &Workload)) -> Self {
        PodSource {
            pod: pod.clone(),
            account: Account::new(&pod.namespace, &workload.service_account),
            ended: CancellationToken::new(),
            node: workload.node.clone(),
        }
    }

    /// A pod that has left the table, so its streams have ended from the start.
    fn removed(pod: (&Key, &Workload)) -> Arc<Self> {
        let source = PodSource::of(pod);
        source.ended.cancel();
        Arc::new(source)
    }

    fn is(&self, (pod, workload): (&Key, &Workload)) -> bool {
        self.pod == *pod && self.account.name() == workload.service_account && self.node == workload.node
    }

    /// Whether the pod runs on `node`.
    pub fn on(&self, node: &NodeName) -> bool {
        *self.node == *node.0
    }
}

/// Why a peer may not claim a pod's identity. The value is a `reason` label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InvalidClaim(pub &'static str);

/// The source pods seen so far, by address. There is at most one entry for each pod of the mesh.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    pods: ArcSwap<HashMap<IpAddr, Arc<PodSource>>>,
    /// Refused identity claims, by reason.
    refused: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Sources {
    /// An empty set that counts refused claims together with this one.
    pub(crate) fn with_same_counters(&self) -> Sources {
        Sources { pods: ArcSwap::default(), refused: self.refused.clone() }
    }

    /// Registers the counter of refused claims.
    pub(crate) fn register(&self, registry: &mut Registry) {
        // metrics.md#traffic-between-pods: counter by reason
        let help = "Tunnel streams refused because the sending peer may not act for the pod that it named";
        registry.register("meshgate_sources_refused", help, self.refused.clone());
    }

    /// Verifies the identity that a peer claims for a stream. `restored` may still have a client that was removed.
    pub(crate) fn verify(
        &self,
        tables: &ArcSwap<Table>,
        peer: &NodeName,
        header: &StreamHeader,
        restored: Option<&Table>,
    ) -> Result<Source, InvalidClaim> {
        let client = header.client.ip();
        let pod = || self.pod(tables, client).or_else(|| restored?.workload(client).map(PodSource::removed));
        match &header.speaker {
            StreamPrincipal::Node => Ok(Source::Node(peer.clone())),
            // The client may be a pod of another node, whose identity this peer may not claim.
            StreamPrincipal::Unsaid => {
                Ok(pod().filter(|pod| pod.on(peer)).map_or_else(|| Source::Node(peer.clone()), Source::Pod))
            }
            StreamPrincipal::Pod(account) => match pod() {
                None => Err(InvalidClaim("unknown_address")),
                Some(pod) if !pod.on(peer) => Err(InvalidClaim("other_node")),
                Some(pod) if pod.account != *account => Err(InvalidClaim("other_account")),
                Some(pod) => Ok(Source::Pod(pod)),
            },
        }
    }

    /// Logs and counts a refused claim.
    pub(crate) fn refuse(&self, peer: &NodeName, header: &StreamHeader, InvalidClaim(reason): InvalidClaim) {
        let (client, principal) = (header.client, &header.speaker);
        tracing::debug!(%peer, %client, speaker = ?principal, reason, "peer may not claim this pod's identity");
        self.refused.get_or_create(&[("reason", reason)]).inc();
    }

    /// The pod that currently has `address`.
    fn pod(&self, tables: &ArcSwap<Table>, address: IpAddr) -> Option<Arc<PodSource>> {
        loop {
            let table = tables.load();
            let now = table.workload(address)?;
            match self.pods.load().get(&address) {
                Some(known) if known.is(now) => return Some(Arc::clone(known)),
                Some(_) => self.apply_table(&table),
                None => {}
            }
            let new = Arc::new(PodSource::of(now));
            self.pods.rcu(|all| {
                let mut all = HashMap::clone(all);
                all.entry(address).or_insert_with(|| Arc::clone(&new));
                all
            });
            // A newer table may have been applied before the entry was inserted.
            self.apply_table(&tables.load());
        }
    }

    /// Removes the pods whose identity differs in `table`, and ends their streams.
    pub(crate) fn apply_table(&self, table: &Table) {
        let is_current =
            |address: &IpAddr, source: &PodSource| table.workload(*address).is_some_and(|now| source.is(now));
        if self.pods.load().iter().all(|(address, source)| is_current(address, source)) {
            return;
        }
        let before = self.pods.rcu(|all| {
            let current = all.iter().filter(|(address, source)| is_current(address, source));
            current.map(|(address, source)| (*address, Arc::clone(source))).collect::<HashMap<_, _>>()
        });
        for (_, source) in before.iter().filter(|(address, source)| !is_current(address, source)) {
            tracing::debug!(pod = %source.pod, account = %source.account, "source pod changed; closing its streams");
            source.ended.cancel();
        }
    }
}
