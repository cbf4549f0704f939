//! `meshctl doctor`: checks an installation end to end, and says what to do about each failure. It changes nothing.

mod addresses;
mod certificates;
mod clocks;
pub mod cluster;
mod crds;
mod foreign;
mod issuer;
mod members;
mod nodes;
pub mod peer;
mod permissions;
mod pod_network;
pub mod report;
mod routes;
mod tunnels;
mod watch_scope;
mod workloads;

use tokio::sync::Semaphore;

use self::cluster::{Access, Cluster};
use self::peer::Peer;
use self::report::{Check, Report, Status};
use crate::connect::Mesh;
use crate::failure::{Failure, Outcome};
use crate::flags::Global;
use crate::screen::Screen;

/// Flags of `meshctl doctor`.
#[derive(clap::Args, Default)]
pub struct Args {
    /// Probe the path between each pair of nodes, also with more than 100 gateways
    #[arg(long)]
    all_paths: bool,
}

/// Runs all checks and prints their results. The exit code is 1 if one failed, and otherwise 3 if one could not run.
pub async fn run(global: &Global, mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    screen.refuse_names("doctor")?;
    let report = Installation::find(global, mesh).await.examine(&args).await;
    if screen.is_document() {
        screen.document(&report)?;
    } else {
        screen.lines(&report.lines(screen.is_wide()))?;
    }
    Ok(report.outcome())
}

/// The two ways to see an installation. Either can be unavailable.
pub struct Installation {
    /// A peer's admin API, or why none responds.
    pub peer: Result<Peer, Vec<String>>,
    /// The cluster that the mesh runs on.
    pub access: Access,
}

impl Installation {
    /// Connects to a peer, and finds its cluster.
    pub async fn find(global: &Global, mesh: &Mesh) -> Self {
        let mut peer = Peer::connect(mesh).await;
        let access = Access::find(global, peer.as_ref().ok()).await;
        if let (Ok(peer), Some(Cluster { nodes: Ok(nodes), .. })) = (&mut peer, access.cluster()) {
            peer.set_cluster_nodes(nodes.clone());
        }
        Self { peer, access }
    }

    /// Runs all checks.
    pub async fn examine(&self, args: &Args) -> Report {
        let (peer, cluster) = (self.peer.as_ref().ok(), self.access.cluster());
        let (in_cluster, in_mesh) = tokio::join!(cluster_checks(cluster, peer), mesh_checks(peer, args));
        let mut checks = vec![self.access.check()];
        checks.extend(in_cluster);
        checks.push(self.connection());
        checks.extend(in_mesh);
        Report::new(checks)
    }

    fn connection(&self) -> Check {
        let check = Check::new(report::ADMIN_API);
        match &self.peer {
            Ok(peer) => check.passes(format!("the admin API of {} responds", peer.status.node)),
            Err(attempts) => check.problem(
                Status::Failed,
                "no peer responds",
                attempts.clone(),
                "On a cluster, correct the failures above, and check that you may port-forward to meshgate's pods. \
                 Otherwise start the peer or `meshgate demo`, or name its admin address with --server.",
            ),
        }
    }
}

async fn cluster_checks(cluster: Option<&Cluster>, peer: Option<&Peer>) -> Vec<Check> {
    let Some(cluster) = cluster else { return report::skip_all(report::NEED_CLUSTER, "it needs a cluster") };
    let (definitions, workloads) = tokio::join!(crds::read(cluster), workloads::read(cluster));
    let (permissions, placement, addresses, pod_network, foreign) = tokio::join!(
        permissions::check(cluster, &workloads, &definitions),
        workloads::check(cluster, &workloads, peer),
        addresses::in_cluster(cluster, &workloads),
        pod_network::check(cluster, &workloads),
        foreign::check(cluster),
    );
    let mut checks = Vec::from(crds::check(&definitions));
    checks.push(permissions);
    checks.extend(placement);
    checks.extend(addresses);
    checks.push(pod_network);
    checks.extend(foreign);
    checks.push(issuer::check(cluster).await);
    checks
}

async fn mesh_checks(peer: Option<&Peer>, args: &Args) -> Vec<Check> {
    let Some(peer) = peer else { return report::skip_all(report::NEED_PEER, "it needs a peer") };
    // The clocks are read first and alone, because a delay makes their readings less exact.
    let clocks = clocks::read(peer).await;
    // Most checks make the peer connect to every node. In a large mesh, they would use up each other's time.
    let turns = Semaphore::new(if peer.is_large() { 1 } else { Semaphore::MAX_PERMITS });
    let (agreement, [leader, findings], listeners, certificates, tunnels, routes, statuses) = tokio::join!(
        in_turn(&turns, members::agreement(peer)),
        members::leader_and_findings(peer),
        in_turn(&turns, addresses::listeners(peer)),
        in_turn(&turns, certificates::check(peer, clocks.now())),
        in_turn(&turns, tunnels::check(peer, args.all_paths)),
        in_turn(&turns, routes::check(peer)),
        in_turn(&turns, nodes::read(peer)),
    );
    let tunnels = tunnels::with_limits(tunnels, statuses.as_ref().map_or(&[], |response| &response.nodes));
    let ready = members::ready(peer);
    let versions = members::versions(peer);
    let checks = [ready, leader, agreement, versions, clocks.check(), findings, listeners, certificates, tunnels];
    checks.into_iter().chain(routes).chain(nodes::check(&statuses)).collect()
}

async fn in_turn<T>(turns: &Semaphore, check: impl Future<Output = T>) -> T {
    let _turn = turns.acquire().await;
    check.await
}
