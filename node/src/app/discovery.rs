//! Joining and peer discovery on Kubernetes.
//!
//! Reconcilers run the join server, and the leader publishes addresses in the trust ConfigMap. Every peer finds the
//! others through that ConfigMap and saves their addresses for its next start.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use async_trait::async_trait;
use meshgate_control::LeaderHandle;
use meshgate_control::kubernetes::bootstrap::Bootstrap;
use meshgate_control::kubernetes::tokens::TokenError;
use meshgate_identity::join::{self, JoinError, JoinService, MAX_SEEDS, Reviewer};
use meshgate_identity::{JoinTls, MeshCa, NodeName, TrustFile, pem};
use meshgate_replica::gossip::{GossipHandle, Members};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::timer;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tracing::{debug, warn};

use super::Tasks;
use super::build::Base;
use super::renew::RenewalAlarm;

/// Minimum interval between writes of peer addresses.
const WRITE_EVERY: Duration = Duration::from_secs(10);
/// Interval at which an isolated process looks up the gossip seeds.
const FIND_EVERY: Duration = Duration::from_secs(2);
/// Interval for checking the trust ConfigMap against edits by others.
const COMPARE_EVERY: Duration = Duration::from_secs(60);

impl Base<'_> {
    /// Starts the join server.
    pub(super) async fn serve_joins(
        &self,
        (ca, api, alarm): (&MeshCa, &Bootstrap, RenewalAlarm),
        members: watch::Receiver<Arc<Members>>,
        tasks: &mut Tasks,
    ) -> anyhow::Result<()> {
        let reviewer = Arc::new(ApiServerReviewer { api: api.clone(), alarm });
        let seeds = move || seeds(&members.borrow());
        let joining = self.telemetry.register(|registry| JoinService::new(ca.clone(), reviewer, seeds, registry));
        let tls = JoinTls::server(ca.clone(), self.node.clone())?;
        let address = self.config.at(self.config.ports.join);
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address} (join)"))?;
        tasks.spawn_ok("join", join::serve(listener, tls, joining, self.drain.clone()));
        Ok(())
    }

    /// Keeps the trust ConfigMap current while this process leads.
    pub(super) fn publish_trust(
        &self,
        (ca, api): (&MeshCa, &Bootstrap),
        members: watch::Receiver<Arc<Members>>,
        leader: LeaderHandle,
        tasks: &mut Tasks,
    ) {
        let telling =
            TrustPublisher { ca: ca.clone(), api: api.clone(), members, port: self.config.ports.join, published: None };
        tasks.spawn_ok("trust", telling.run(leader, self.drain.clone()));
    }
}

/// The gossip seeds: the tunnel addresses of live peers.
fn seeds(members: &Members) -> Vec<SocketAddr> {
    let alive: BTreeSet<SocketAddr> = members.alive().map(|member| member.facts.tunnel).collect();
    alive.into_iter().take(MAX_SEEDS).collect()
}

/// Reviews tokens with the API server. The outcome also shows whether certificate renewal is possible.
struct ApiServerReviewer {
    api: Bootstrap,
    alarm: RenewalAlarm,
}

#[async_trait]
impl Reviewer for ApiServerReviewer {
    async fn review(&self, token: &str) -> Result<NodeName, JoinError> {
        Ok(self.review_with_uid(token).await?.0)
    }

    async fn review_with_uid(&self, token: &str) -> Result<(NodeName, Option<String>), JoinError> {
        let known = self.api.admit_node(token).await.map(|(node, uid)| (node, Some(uid)));
        match &known {
            Err(TokenError::Unavailable(why)) => self.alarm.raise(why),
            _ => self.alarm.begin_recovery(),
        }
        known.map_err(|unknown| match unknown {
            TokenError::Refused(why) => JoinError::Refused(why),
            TokenError::Unavailable(why) => JoinError::Unavailable(why),
        })
    }
}

struct TrustPublisher {
    ca: MeshCa,
    api: Bootstrap,
    members: watch::Receiver<Arc<Members>>,
    port: u16,
    published: Option<(TrustFile, Instant)>,
}

impl TrustPublisher {
    async fn run(mut self, leader: LeaderHandle, drain: Drain) {
        loop {
            let leads = leader.term().is_some();
            let wait = match leads && self.publish().await {
                true => WRITE_EVERY,
                false => Duration::from_secs(1),
            };
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = drain.reached(Phase::Draining) => return,
            }
        }
    }

    /// Updates the ConfigMap if necessary. Returns `false` if that failed and should be retried soon.
    async fn publish(&mut self) -> bool {
        let service = match self.api.join_service().await {
            Ok(service) => service,
            Err(error) => {
                debug!("the join address is not known: {error:#}");
                return false;
            }
        };
        let trust = self.trust(service);
        let told = self.published.as_ref();
        if told.is_some_and(|(told, at)| *told == trust && at.elapsed() < COMPARE_EVERY) {
            return true;
        }
        match self.api.publish_trust(&trust).await {
            Ok(_) => {
                self.published = Some((trust, Instant::now()));
                true
            }
            Err(error) => {
                meshgate_runtime::warn_throttled!("cannot write the trust ConfigMap; retrying: {error:#}");
                false
            }
        }
    }

    fn trust(&self, service: Option<SocketAddr>) -> TrustFile {
        let members = self.members.borrow();
        let reconcilers: BTreeSet<SocketAddr> = members
            .alive()
            .filter(|member| member.facts.roles.reconciler)
            .map(|member| SocketAddr::new(member.facts.tunnel.ip(), self.port))
            .collect();
        let join = service.into_iter().chain(reconcilers).collect();
        let roots = self.ca.roots().iter().map(pem).collect();
        TrustFile { mesh_id: self.ca.mesh_id().to_owned(), roots, join, seeds: seeds(&members) }
    }
}

/// Where a process reads the trust ConfigMap.
pub(super) enum TrustSource {
    /// The ConfigMap, as the kubelet mounts it.
    Mounted(PathBuf),
    /// The API server.
    Api(Bootstrap),
}

/// Contacts the seeds in the trust ConfigMap while this process hears no other peer, or no reconciler. A process that
/// started together with the others knows no seeds, and those of restored nodes may all be gone. Fails if the cluster
/// has a different mesh because meshgate was reinstalled; the process must then restart and join that one.
pub(super) async fn discover_peers(
    about: TrustSource,
    (mesh_id, own): (String, NodeName),
    cluster: GossipHandle,
    drain: Drain,
) -> anyhow::Result<()> {
    let members = cluster.members();
    let mut searches = timer::every(FIND_EVERY);
    loop {
        tokio::select! {
            _ = searches.tick() => {}
            () = drain.reached(Phase::Draining) => return Ok(()),
        }
        let alone = !members.borrow().alive().any(|member| member.facts.node != own);
        let trust = match &about {
            TrustSource::Mounted(folder) => TrustFile::read(folder).map_err(anyhow::Error::from),
            TrustSource::Api(api) if alone => api.trust().await,
            TrustSource::Api(_) => Ok(None),
        };
        match trust {
            Ok(Some(trust)) if trust.mesh_id != mesh_id => {
                let now = trust.mesh_id;
                anyhow::bail!(
                    "this process belongs to mesh {mesh_id}, but the cluster now has mesh {now}; restarting to join it"
                )
            }
            Ok(Some(trust)) => {
                let seeds = if alone { trust.seeds } else { unheard_seeds(trust.seeds, &members.borrow()).collect() };
                seeds.into_iter().for_each(|seed| cluster.introduce(seed));
            }
            Ok(None) => {}
            Err(error) => debug!("cannot read the gossip seeds: {error:#}"),
        }
    }
}

/// The seeds that may lead to a reconciler, while none is alive.
fn unheard_seeds(seeds: Vec<SocketAddr>, members: &Members) -> impl Iterator<Item = SocketAddr> {
    let has_reconciler = members.alive().any(|member| member.facts.roles.reconciler);
    seeds.into_iter().filter(move |seed| !has_reconciler && members.alive().all(|member| member.facts.tunnel != *seed))
}

/// Saves the peers' addresses to disk, so that a restarted process can find them without the API server.
///
/// A failure is logged once, and not while `persist_failed` already reports a problem with the same folder.
pub(super) async fn save_seeds(
    path: PathBuf,
    own: SocketAddr,
    members: watch::Receiver<Arc<Members>>,
    persist_failed: watch::Receiver<Option<String>>,
    drain: Drain,
) {
    let (mut kept, mut logged) = (Vec::new(), false);
    loop {
        tokio::select! {
            () = tokio::time::sleep(WRITE_EVERY) => {}
            () = drain.reached(Phase::Cut) => return,
        }
        let mut now = seeds(&members.borrow());
        now.retain(|seed| *seed != own);
        // An isolated process keeps the addresses that it saved earlier.
        if now.is_empty() || now == kept {
            continue;
        }
        let text: String = now.iter().map(|seed| format!("{seed}\n")).collect();
        let temporary = path.with_extension("tmp");
        let written = match tokio::fs::write(&temporary, text).await {
            Ok(()) => tokio::fs::rename(&temporary, &path).await,
            Err(error) => Err(error),
        };
        match written {
            Ok(()) => (kept, logged) = (now, false),
            Err(_) if logged || persist_failed.borrow().is_some() => {}
            Err(error) => {
                warn!("{}: cannot save the gossip seeds: {error}", path.display());
                logged = true;
            }
        }
    }
}
