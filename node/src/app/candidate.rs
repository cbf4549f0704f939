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

use super::published_state::Published;
use super::{RunOptions, Tasks, views};

/// The inputs for joining the election.
pub(super) struct ElectionInputs<'a> {
    pub config: &'a Config,
    pub options: &'a RunOptions,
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
    let ElectionInputs { config, options, run, node, instance, epochs, members, drain } = standing;
    if let Some(kubernetes) = &config.kubernetes {
        let requests = api_server::client::requests(kubernetes).await?;
        let Kubernetes { namespace, .. } = kubernetes.clone();
        let watches = api_server::client::watches(kubernetes).await?;
        let mut source_options = api_server::SourceOptions::default();
        source_options.features = kubernetes.into();
        source_options.accepted_policies.clone_from(&options.accepted_policies);
        source_options.namespaces.clone_from(&options.watch_namespaces);
        source_options.startup_taint_key.clone_from(&options.startup_taint_key);
        let (source, reading) = api_server::start_source(requests.clone(), watches, source_options, drain.clone());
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

/// Starts the writers of statuses, Gateway Services, Events and taints. Does nothing in directory mode.
///
/// # Errors
/// The kubeconfig or the in-cluster configuration is unusable.
pub(super) async fn start_writers(
    config: &Config,
    source: &SourceConfig,
    leader: LeaderHandle,
    peers: Box<dyn Peers>,
    published: Published,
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
        scene: published.state,
        options: addresses::AddressOptions {
            addresses: kubernetes.gateway_addresses.clone(),
            namespace: kubernetes.namespace.clone(),
            publish: kubernetes.publish.clone(),
        },
        told,
    };
    tasks.spawn_ok("Services of Gateways", services.run_with(published.closing, drain.clone()));
    tasks.spawn_ok("events", api_server::events::run(client.clone(), leader.clone(), drain.clone()));
    if kubernetes.ambient {
        let is_due = move |node: &TaintedNode| is_protected(&published.members.borrow(), node);
        let taints = startup_taint::run(client.clone(), source.view(), leader.clone(), is_due, drain.clone());
        tasks.spawn_ok("startup taints", taints);
    }
    let writer = StatusWriter { client, view: source.view(), leader, addresses, controller };
    tasks.spawn_ok("statuses", writer.run(peers, drain.clone()));
    Ok(())
}

/// Whether a node protects the pods that start on it.
fn is_protected(members: &Members, node: &TaintedNode) -> bool {
    let gateway = members.node(&node.name.as_str().into()).filter(|member| member.alive && member.facts.ready);
    let flags = gateway.map(|gateway| members.flags(gateway)).unwrap_or_default();
    flags.protects_new_pods || flags.has_drop_in && node.reads_drop_ins
}
