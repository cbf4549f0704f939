//! Has each node send a packet of full size to every other node, and summarizes the paths that fail.

use std::collections::BTreeMap;

use meshgate_proto::admin::{ProbeTunnelsRequest, TunnelProbe};

use super::peer::{self, Peer, Unanswered};
use super::report::{self, Check, Status};
use crate::human;

/// Nodes that probe at a time.
const CONCURRENCY: usize = 25;
/// A node with this many bad paths gets one line for all of them.
const COMMON_NODE: usize = 3;

pub(super) async fn check(peer: &Peer) -> Check {
    let check = Check::new(report::TUNNELS);
    let gateways = || peer.members.iter().filter(|member| peer::is_gateway(member));
    if gateways().count() < 2 {
        return check.skipped("the mesh has fewer than two gateways");
    }
    let answers = match peer::gather(peer::each_node(gateways(), CONCURRENCY, move |node| probe(peer, node))).await {
        Ok(answers) => answers,
        Err(error) => return check.unreadable(error),
    };
    let probes = answers.found.iter().flat_map(|(_, probes)| probes);
    let probes: Vec<&TunnelProbe> = probes.filter(|probe| peer.expects(&probe.to)).collect();
    let (mut broken, mut over_tcp, mut narrow) = (Vec::new(), Vec::new(), Vec::new());
    for &probe in &probes {
        if !probe.problem.is_empty() {
            broken.push((probe, probe.problem.clone()));
        } else if probe.transport == "tcp" {
            over_tcp.push((probe, "uses TCP".to_owned()));
        } else if probe.packet_bytes < probe.full_bytes {
            let (least, size, full) =
                (if probe.cut_short { "at least " } else { "" }, probe.packet_bytes, probe.full_bytes);
            narrow.push((probe, format!("{least}{size} of {full} bytes fit in a packet")));
        }
    }
    let share = |part: &[Path<'_>]| format!("{} of {}", part.len(), human::count(probes.len(), "path"));
    let size = probes.iter().map(|probe| probe.packet_bytes).min().unwrap_or_default();
    check
        .passes(format!("a packet of full size ({size} bytes) arrives on each path between nodes ({})", probes.len()))
        .problem(
            Status::Failed,
            format!("no data arrives on {}", share(&broken)),
            summarize(broken),
            "Check that both peers run, and allow port 15443 (UDP and TCP) between these nodes in firewalls and \
             security groups.",
        )
        .problem(
            Status::Failed,
            format!("packets of full size are lost on {}", share(&narrow)),
            summarize(narrow),
            "The path's MTU is below that of the nodes' interfaces. The tunnel adapts, but other traffic can hang. \
             Lower the interfaces' MTU to the size that fits plus 28 (48 for IPv6), or repair the link or firewall \
             that drops large packets; `tracepath NODE_ADDRESS` finds it.",
        )
        .problem(
            Status::Warning,
            format!("UDP does not work on {}", share(&over_tcp)),
            summarize(over_tcp),
            "Allow UDP port 15443 between these nodes, with an MTU of at least 1280. Over TCP, one lost packet delays \
             all requests.",
        )
        .without(&answers.missing)
}

async fn probe(peer: &Peer, node: &str) -> Result<Vec<TunnelProbe>, Unanswered> {
    let request = ProbeTunnelsRequest { node: node.to_owned() };
    let mut response = peer.ask(peer.inspect().probe_tunnels(request)).await.map_err(Unanswered::Request)?;
    response.missing.pop().map_or(Ok(response.probes), |missing| Err(Unanswered::Node(missing.problem)))
}

/// A probe, and what is wrong with it.
type Path<'a> = (&'a TunnelProbe, String);

/// One line for each node that many of the paths have in common, the worst first, and one for each other path.
fn summarize(mut paths: Vec<Path<'_>>) -> Vec<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for &(probe, _) in &paths {
        *counts.entry(&probe.from).or_default() += 1;
        *counts.entry(&probe.to).or_default() += 1;
    }
    let mut lines = Vec::new();
    while let Some((&node, _)) = counts.iter().rev().filter(|(_, count)| **count >= COMMON_NODE).max_by_key(|it| *it.1)
    {
        let common: Vec<_> = paths.extract_if(.., |(probe, _)| probe.from == node || probe.to == node).collect();
        for end in common.iter().flat_map(|(probe, _)| [&probe.from, &probe.to]) {
            counts.get_mut(end.as_str()).into_iter().for_each(|count| *count -= 1);
        }
        let outgoing = common.iter().filter(|(probe, _)| probe.from == node).count();
        let (incoming, example) = (common.len() - outgoing, common.first().map(line).unwrap_or_default());
        lines.push(format!(
            "{node}: {} from it and {incoming} to it, such as {example}",
            human::count(outgoing, "path")
        ));
    }
    lines.extend(paths.iter().map(line));
    lines
}

fn line((probe, problem): &Path<'_>) -> String {
    format!("{} to {}: {problem}", probe.from, probe.to)
}
