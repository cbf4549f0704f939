//! Starts the reconciler's mode-specific parts: the election, the source and, on Kubernetes, the API server writers.

use std::path::Path;
use std::sync::Arc;

use meshgate_config::{Config, Kubernetes};
use meshgate_control::LeaderHandle;
use meshgate_control::elect::{self, KnownEpochs, Term};
use meshgate_control::kubernetes as api_server;
use meshgate_control::kubernetes::addresses;
use meshgate_control::kubernetes::startup_taint::{self, TaintedNode};
use meshgate_control::kubernetes::status::{Peers, StatusWriter};
use meshgate_control::source::SourceConfig;
use meshgate_core::compile::GATEWAY_CONTROLLER;
use meshgate_identity::{InstanceId, NodeName};
use meshgate_replica::gossip::Members;
use meshgate_runtime::drain::Drain;
use tokio::sync::watch;

use super::{Tasks, views};

/// The inputs for joining the election.
pub(super) struct ElectionInputs<'a> {
    pub config: &'a Config,
    pub accepted_policies: Vec<api_server::PolicyName>,
    /// The run folder, which in directory mode all processes share.
    pub run: &'a Path,
    pub node: NodeName,
    pub instance: InstanceId,
    pub epochs: KnownEpochs,
    /// The gossip membership.
    pub members: watch::Receiver<Arc<Members>>,
    pub drain: &'a Drain,
}

/// Joins the election once `informed` resolves. Returns the source to read as leader.
///
/// # Errors
/// The kubeconfig or the in-cluster configuration is unusable.
pub(super) async fn join_election(
    standing: ElectionInputs<'_>,
    informed: impl Future<Output = ()> + Send + 'static,
    terms: watch::Sender<Option<Term>>,
    tasks: &mut Tasks,
) -> anyhow::Result<SourceConfig> {
    let ElectionInputs { config, accepted_policies, run, node, instance, epochs, members, drain } = standing;
    if let Some(kubernetes) = &config.kubernetes {
        let requests = api_server::client::requests(kubernetes).await?;
        let Kubernetes { namespace, .. } = kubernetes.clone();
        let watches = api_server::client::watches(kubernetes).await?;
        let (source, reading) =
            api_server::start_accepting(requests.clone(), watches, kubernetes.into(), accepted_policies, drain.clone());
        tasks.spawn_ok("API server", reading);
        let own = node.clone();
        let is_next = Box::new(move || views::next_leader(&members.borrow()).is_none_or(|next| next == own));
        let ahead = source.clone();
        let candidate = api_server::lease::LeaseCandidate {
            client: requests,
            namespace,
            node,
            instance,
            epochs,
            source: ahead,
            is_next,
        };
        let election = api_server::lease::run_with(kubernetes.lease.times(), candidate, terms, drain.clone());
        tasks.spawn_ok("election", async move {
            informed.await;
            election.await;
        });
        return Ok(SourceConfig::Kubernetes(source));
    }
    let candidate = elect::FileCandidate { run: run.to_owned(), node, instance, epochs };
    let election = elect::run(candidate, terms, drain.clone());
    tasks.spawn("election", async move {
        informed.await;
        election.await
    });
    let path = config.source.clone().unwrap_or_default();
    Ok(SourceConfig::Directory { path, last_good: run.join("last-good") })
}

/// Starts the writers of statuses and Gateway Services. Does nothing in directory mode.
///
/// # Errors
/// The kubeconfig or the in-cluster configuration is unusable.
pub(super) async fn start_writers(
    config: &Config,
    source: &SourceConfig,
    leader: LeaderHandle,
    peers: Box<dyn Peers>,
    scene: watch::Receiver<Arc<addresses::PublishedState>>,
    drain: &Drain,
    tasks: &mut Tasks,
) -> anyhow::Result<()> {
    let (Some(kubernetes), SourceConfig::Kubernetes(source)) = (&config.kubernetes, source) else { return Ok(()) };
    let client = api_server::client::requests(kubernetes).await?;
    let controller = GATEWAY_CONTROLLER.to_owned();
    let (told, addresses) = watch::channel(Arc::default());
    let services = addresses::ServiceWriter {
        client: client.clone(),
        watches: api_server::client::watches(kubernetes).await?,
        view: source.view(),
        leader: leader.clone(),
        scene,
        options: addresses::AddressOptions {
            addresses: kubernetes.gateway_addresses.clone(),
            namespace: kubernetes.namespace.clone(),
            publish: kubernetes.publish.clone(),
        },
        told,
    };
    tasks.spawn_ok("Services of Gateways", services.run(drain.clone()));
    if kubernetes.ambient {
        tasks.spawn_ok("events", api_server::events::run(client.clone(), leader.clone(), drain.clone()));
    }
    let writer = StatusWriter { client, view: source.view(), leader, addresses, controller };
    tasks.spawn_ok("statuses", writer.run(peers, drain.clone()));
    Ok(())
}

/// Starts removing the startup taint from nodes. Only a reconciler of the ambient mesh on a cluster does that.
///
/// # Errors
/// The kubeconfig or the in-cluster configuration is unusable.
pub(super) async fn remove_startup_taints(
    config: &Config,
    leader: Option<LeaderHandle>,
    members: watch::Receiver<Arc<Members>>,
    drain: &Drain,
    tasks: &mut Tasks,
) -> anyhow::Result<()> {
    let kubernetes = config.kubernetes.as_ref().filter(|kubernetes| kubernetes.ambient);
    let Some((kubernetes, leader)) = kubernetes.zip(leader) else { return Ok(()) };
    let is_protected = move |node: &TaintedNode| {
        let members = members.borrow();
        let gateway = members.node(&node.name.as_str().into()).filter(|member| member.alive && member.facts.ready);
        let flags = gateway.map(|gateway| members.flags(gateway)).unwrap_or_default();
        flags.protects_new_pods || flags.has_drop_in && node.reads_drop_ins
    };
    let watches = api_server::client::watches(kubernetes).await?;
    tasks.spawn_ok("startup taints", startup_taint::run(watches, leader, is_protected, drain.clone()));
    Ok(())
}
