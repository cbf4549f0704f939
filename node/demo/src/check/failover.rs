//! Checks failover: the leader is killed with SIGKILL, and another peer shuts down gracefully. Requests to the other
//! nodes must not fail meanwhile.

use std::io::Write;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures_util::future::{join_all, try_join_all};
use meshgate_proto::admin::GetLeaderResponse;

use super::super::fleet::{NODES, Node, PeerCommand};
use super::LIMIT;
use super::context::{CheckContext, format_duration, poll_until};
use super::edits::live_on;
use super::probe::Probe;
use super::report::{Detail, Report};

/// The time allowed for a new leader to take over.
const TAKEOVER: Duration = Duration::from_secs(2);
/// The time allowed for a restarted peer to become ready.
const RESTART: Duration = Duration::from_secs(2);
/// The time allowed for a process to start or exit.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(10);
/// The host that has a pod on each node.
pub(super) const HOST: &str = "v1.api.example";
/// The duration of the requests that are in flight while a peer shuts down.
const SLOW: Duration = Duration::from_millis(1500);
/// The time allowed for a peer to exit after its last request.
const EXIT_AFTER_DRAIN: Duration = Duration::from_secs(1);
/// The file that is added while a peer is down.
const FILE: &str = "93-after-takeover.yaml";
/// The file with the route for the requests that are in flight during a shutdown.
const DRAIN_FILE: &str = "94-drain.yaml";

/// Runs the checks of this group.
///
/// # Errors
/// The report cannot be written.
pub(super) async fn check<W: Write>(bench: &CheckContext<'_>, report: &mut Report<'_, W>) -> anyhow::Result<()> {
    report.group("FAILOVER  kill -9 of the leader, then graceful shutdown of another peer")?;
    let killed = match leader(bench, &NODES).await {
        Ok(first) => {
            let killed = CheckContext::node(&first.node)?;
            kill(bench, report, killed, first.epoch).await?;
            Some(killed)
        }
        Err(error) => {
            report.record("leader", Err(error))?;
            None
        }
    };
    graceful_shutdown(bench, report, killed).await
}

/// The leader that all these nodes agree on.
async fn leader(bench: &CheckContext<'_>, nodes: &[Node]) -> anyhow::Result<GetLeaderResponse> {
    let (found, _) = poll_until(LIMIT, || agreed(bench, nodes)).await?;
    Ok(found)
}

async fn agreed(bench: &CheckContext<'_>, nodes: &[Node]) -> anyhow::Result<GetLeaderResponse> {
    let all = try_join_all(nodes.iter().map(|node| async { bench.admin(*node)?.leader().await })).await?;
    let first = all.first().context("no nodes to query")?.clone();
    ensure!(!first.node.is_empty(), "there is no leader");
    ensure!(
        all.iter().all(|one| (&one.node, one.epoch) == (&first.node, first.epoch)),
        "the peers disagree on the leader"
    );
    Ok(first)
}

async fn kill<W: Write>(
    bench: &CheckContext<'_>,
    report: &mut Report<'_, W>,
    killed: Node,
    epoch: u64,
) -> anyhow::Result<()> {
    let others: Vec<Node> = NODES.into_iter().filter(|node| *node != killed).collect();
    let probe = Probe::start(bench, &others)?;
    probe.running().await?;
    let start = Instant::now();
    let died = bench.fleet.command(killed, PeerCommand::Kill, PROCESS_TIMEOUT).await;
    let was = format!("kill -9 {} (the leader at epoch {epoch})", killed.name);
    report.record("kill the leader", died.map(|_| Detail::Text(was)))?;
    report.record("new leader", takeover(bench, &others, killed, epoch, start).await)?;
    report.record("edit after takeover", edited(bench, &others).await)?;
    report.record("killed peer is back", restart(bench, killed).await)?;
    report.record("serves the edit", serves_edit(bench, killed).await)?;
    let counted = probe.stop().await;
    report.record("traffic to other nodes", counted.map(Detail::Text))?;
    report.record(
        "peers agree on leader",
        leader(bench, &NODES)
            .await
            .map(|one| Detail::Text(format!("{} is the leader at epoch {}, rev {}", one.node, one.epoch, one.rev))),
    )?;
    Ok(())
}

async fn takeover(
    bench: &CheckContext<'_>,
    others: &[Node],
    killed: Node,
    epoch: u64,
    start: Instant,
) -> anyhow::Result<Detail> {
    let (next, _) = poll_until(LIMIT, || async {
        let next = agreed(bench, others).await?;
        ensure!(next.node != killed.name, "{} is still reported as the leader", killed.name);
        Ok(next)
    })
    .await?;
    let took = start.elapsed();
    ensure!(next.epoch > epoch, "{} is the leader, but its epoch {} is not above {epoch}", next.node, next.epoch);
    ensure!(
        took <= TAKEOVER,
        "{} took {} to become the leader; the limit is {}",
        next.node,
        format_duration(took),
        format_duration(TAKEOVER)
    );
    Ok(format!(
        "{} became the leader {} after the kill (limit {}); epoch {epoch} -> {}",
        next.node,
        format_duration(took),
        format_duration(TAKEOVER),
        next.epoch
    )
    .into())
}

/// Checks that an edit goes live on the remaining nodes. The cart and the checkout may be on the killed node, so this
/// checks which route matched, not which pod responded.
async fn edited(bench: &CheckContext<'_>, others: &[Node]) -> anyhow::Result<Detail> {
    let start = Instant::now();
    bench.layout.put(FILE, &echo_route())?;
    let times = others.iter().map(|node| async move {
        serves(bench, *node).await?;
        anyhow::Ok(start.elapsed())
    });
    let slowest = try_join_all(times).await?.into_iter().max().unwrap_or_default();
    Ok(format!("a new route is live on {} nodes {} after the write", others.len(), format_duration(slowest)).into())
}

/// A second rule for team B's Gateway, to the service that has a pod on each node.
fn echo_route() -> String {
    "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {name: after-takeover, namespace: team-b}\n\
     spec:\n  parentRefs: [{name: api}]\n  rules:\n  - matches: [{path: {type: PathPrefix, value: /after-takeover}}]\n    \
     backendRefs: [{name: echo, port: 80}]\n"
        .to_owned()
}

async fn serves(bench: &CheckContext<'_>, node: Node) -> anyhow::Result<Duration> {
    let ask = bench.team_b(node, HOST, "/after-takeover")?;
    let (_, took) = poll_until(LIMIT, || async {
        let answer = ask.send().await?;
        answer.echo()?;
        let route = answer.via().map(|via| via.route).unwrap_or_default();
        ensure!(route.starts_with("team-b/after-takeover"), "{}: route {route:?} matched instead", node.name);
        Ok(())
    })
    .await?;
    Ok(took)
}

/// Starts the killed peer again.
async fn restart(bench: &CheckContext<'_>, killed: Node) -> anyhow::Result<Detail> {
    let start = Instant::now();
    let process = bench.fleet.command(killed, PeerCommand::Start, PROCESS_TIMEOUT).await?;
    ready(bench, killed).await?;
    let took = start.elapsed();
    ensure!(
        took <= RESTART,
        "{} took {} to become ready; the limit is {}",
        killed.name,
        format_duration(took),
        format_duration(RESTART)
    );
    let pid = process.pid.unwrap_or_default();
    Ok(format!(
        "{} restarted (pid {pid}), ready after {} (limit {})",
        killed.name,
        format_duration(took),
        format_duration(RESTART)
    )
    .into())
}

async fn ready(bench: &CheckContext<'_>, node: Node) -> anyhow::Result<Duration> {
    let admin = bench.admin(node)?;
    let (_, took) = poll_until(LIMIT, || async {
        ensure!(admin.ready().await, "{} is not ready", node.name);
        Ok(())
    })
    .await?;
    Ok(took)
}

/// A restarted peer must catch up with the edit that it missed.
async fn serves_edit(bench: &CheckContext<'_>, killed: Node) -> anyhow::Result<Detail> {
    let took = serves(bench, killed).await?;
    Ok(format!(
        "{} serves the route that was added while it was down, {} after it was ready",
        killed.name,
        format_duration(took)
    )
    .into())
}

/// Sends SIGTERM to a peer that is not the leader, while requests are in flight. It is not the `killed` one either,
/// because the other peers dial its pods directly until their tunnels are back, and the demo's pods close such connections.
async fn graceful_shutdown<W: Write>(
    bench: &CheckContext<'_>,
    report: &mut Report<'_, W>,
    killed: Option<Node>,
) -> anyhow::Result<()> {
    let leads = leader(bench, &NODES).await.map(|leader| leader.node).unwrap_or_default();
    let Some(ended) = NODES.into_iter().find(|node| node.name != leads && Some(*node) != killed) else { return Ok(()) };
    let others: Vec<Node> = NODES.into_iter().filter(|node| *node != ended).collect();
    let probe = Probe::start(bench, &others)?;
    probe.running().await?;
    report.record("SIGTERM drains", drained(bench, ended, &others).await)?;
    report.record("drained peer is back", restart(bench, ended).await)?;
    let counted = probe.stop().await;
    report.record("traffic to other nodes", counted.map(Detail::Text))?;
    // These files are not part of the examples. Errors do not matter, as the directory is removed anyway.
    let _ = bench.layout.remove(FILE);
    let _ = bench.layout.remove(DRAIN_FILE);
    let _ = join_all(NODES.iter().map(|node| ready(bench, *node))).await;
    Ok(())
}

/// The number of slow requests to each of the other nodes.
const SLOW_EACH: usize = 8;

/// Routes `/drain` of the shop to a Service whose pods are all on `node`. Given a choice, peers would avoid a node that
/// was slow to respond when it was killed.
async fn route_to_node(bench: &CheckContext<'_>, node: Node) -> anyhow::Result<()> {
    let pods = bench.echoes.backends();
    let only_there = |service: &&String| pods.iter().all(|pod| pod.service != **service || pod.node == node.name);
    let name = pods.iter().map(|pod| &pod.service).filter(only_there).find_map(|it| it.strip_prefix("shop/"));
    let name = name.with_context(|| format!("no Service of the shop has its pods on {} only", node.name))?;
    let route = format!(
        "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {{name: drain, namespace: shop}}\n\
         spec:\n  parentRefs: [{{name: web, namespace: edge}}]\n  hostnames: [shop.example]\n  rules:\n  \
         - matches: [{{path: {{value: /drain}}}}]\n    backendRefs: [{{name: {name}, port: 80}}]\n"
    );
    bench.layout.put(DRAIN_FILE, &route)?;
    live_on(bench, "/drain", &format!("shop/{name}"), Instant::now()).await.map(|_| ())
}

async fn drained(bench: &CheckContext<'_>, ended: Node, others: &[Node]) -> anyhow::Result<Detail> {
    route_to_node(bench, ended).await?;
    let path = format!("/drain?delay-ms={}", SLOW.as_millis());
    let edges = std::iter::once(ended).chain(others.iter().flat_map(|node| [*node; SLOW_EACH]));
    let slow = edges.map(|node| bench.shop(node, &path)).collect::<anyhow::Result<Vec<_>>>()?;
    let running = slow.len() as u64;
    let before = bench.echoes.counters().slow.load(Ordering::Relaxed);
    let order = async {
        // Send SIGTERM only once all requests have reached their pods.
        poll_until(LIMIT, || async {
            ensure!(
                bench.echoes.counters().slow.load(Ordering::Relaxed) >= before + running,
                "a slow request did not reach its pod"
            );
            Ok(())
        })
        .await?;
        let start = Instant::now();
        let process = bench.fleet.command(ended, PeerCommand::Terminate, PROCESS_TIMEOUT).await?;
        anyhow::Ok((process, start.elapsed()))
    };
    let (answers, order) = tokio::join!(join_all(slow.iter().map(|ask| ask.send())), order);
    // A failed response comes first, because it explains why its request did not arrive.
    for answer in answers {
        let echo = answer.context("an in-flight request was aborted")?.echo().context("an in-flight request failed")?;
        ensure!(echo.node == ended.name, "a request was served on {}, so it did not test the drain", echo.node);
    }
    let (process, took) = order?;
    let how = process.ended.unwrap_or_default();
    ensure!(how == "exit code 0", "{} exited with {how}", ended.name);
    let bar = SLOW + EXIT_AFTER_DRAIN;
    ensure!(
        took <= bar,
        "{} drained, but took {} to exit; the limit is {}",
        ended.name,
        format_duration(took),
        format_duration(bar)
    );
    Ok(format!(
        "{} finished {running} in-flight requests of {} each, then stopped with {how} after {}",
        ended.name,
        format_duration(SLOW),
        format_duration(took)
    )
    .into())
}

#[cfg(test)]
mod tests {
    use super::super::super::manifest;
    use super::*;

    #[test]
    fn the_added_route_is_yaml() {
        assert_eq!(manifest::documents(&echo_route()).unwrap().len(), 1);
    }
}
