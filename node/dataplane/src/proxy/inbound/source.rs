//! Who sends what other peers ask of this node's pods, as far as that is proven, and for how long that holds.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use meshgate_core::snapshot::{Key, Workload};
use meshgate_core::table::Table;
use meshgate_identity::{Account, NodeName};
use meshgate_tunnel::{Speaker, StreamHeader};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;

/// Who speaks on a stream.
#[derive(Clone, Debug)]
pub enum Source {
    /// A pod on the peer's node.
    Pod(Arc<PodSource>),
    /// A client from outside, or one that is no pod: the peer answers for it with its own name.
    Node(NodeName),
}

/// A pod that speaks. That this address, service account and node belong together is the leader's signed word.
#[derive(Debug)]
pub struct PodSource {
    /// The pod; its namespace is the key's.
    pub pod: Key,
    /// Its service account, which is its identity.
    pub account: Account,
    /// Cancelled once this is not so any more (the pod is gone, another one has its address): streams that it
    /// opened then end. Who has further reasons to end them makes a child of it.
    pub ended: CancellationToken,
    node: String,
}

impl Source {
    /// Cancelled once the source is not who it was.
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

    fn is(&self, (pod, workload): (&Key, &Workload)) -> bool {
        self.pod == *pod && self.account.name() == workload.service_account && self.node == workload.node
    }

    /// Whether it runs on the node.
    pub fn on(&self, node: &NodeName) -> bool {
        *self.node == *node.0
    }
}

/// Why a peer may not speak for a pod, in a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unbound(pub &'static str);

/// The pods that have spoken here, by address: at most one for each pod of the mesh.
#[derive(Debug, Default)]
pub struct Sources {
    pods: ArcSwap<HashMap<IpAddr, Arc<PodSource>>>,
    /// Why somebody was not who he said.
    refused: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Sources {
    /// Counts refusals where a registry shows them.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Streams refused because the peer may not speak for the pod that it names, by reason";
        registry.register("meshgate_sources_refused", help, self.refused.clone());
    }

    /// Who speaks on a stream of a peer, or why it may not.
    pub fn verify(&self, tables: &ArcSwap<Table>, peer: &NodeName, header: &StreamHeader) -> Result<Source, Unbound> {
        let pod = || self.pod(tables, header.client.ip());
        match &header.speaker {
            Speaker::Node => Ok(Source::Node(peer.clone())),
            // A client from outside may be a pod of another node: the peer does not speak for it as such.
            Speaker::Unsaid => {
                Ok(pod().filter(|pod| pod.on(peer)).map_or_else(|| Source::Node(peer.clone()), Source::Pod))
            }
            Speaker::Pod(account) => match pod() {
                None => Err(Unbound("unknown_address")),
                Some(pod) if !pod.on(peer) => Err(Unbound("other_node")),
                Some(pod) if pod.account != *account => Err(Unbound("other_account")),
                Some(pod) => Ok(Source::Pod(pod)),
            },
        }
    }

    /// Says and counts that a peer may not speak for whom it names.
    pub fn refuse(&self, peer: &NodeName, header: &StreamHeader, Unbound(reason): Unbound) {
        let (client, speaker) = (header.client, &header.speaker);
        tracing::debug!(%peer, %client, ?speaker, reason, "a peer may not speak for this pod");
        self.refused.get_or_create(&[("reason", reason)]).inc();
    }

    /// The pod that has an address now.
    fn pod(&self, tables: &ArcSwap<Table>, address: IpAddr) -> Option<Arc<PodSource>> {
        loop {
            let table = tables.load();
            let now = table.workload(address)?;
            match self.pods.load().get(&address) {
                Some(known) if known.is(now) => return Some(Arc::clone(known)),
                Some(_) => self.follow(&table),
                None => {}
            }
            let new = Arc::new(PodSource::of(now));
            self.pods.rcu(|all| {
                let mut all = HashMap::clone(all);
                all.entry(address).or_insert_with(|| Arc::clone(&new));
                all
            });
            // A newer table may have been followed before it was there.
            self.follow(&tables.load());
        }
    }

    /// Ends what is not so any more in a new table.
    pub fn follow(&self, table: &Table) {
        let holds = |address: &IpAddr, source: &PodSource| table.workload(*address).is_some_and(|now| source.is(now));
        if self.pods.load().iter().all(|(address, source)| holds(address, source)) {
            return;
        }
        let before = self.pods.rcu(|all| {
            let kept = all.iter().filter(|(address, source)| holds(address, source));
            kept.map(|(address, source)| (*address, Arc::clone(source))).collect::<HashMap<_, _>>()
        });
        for (_, source) in before.iter().filter(|(address, source)| !holds(address, source)) {
            tracing::debug!(pod = %source.pod, account = %source.account, "a pod is not who it was: its streams end");
            source.ended.cancel();
        }
    }
}
