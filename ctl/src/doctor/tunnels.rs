//! Has each node send a packet of full size to every other node, and summarizes the paths that fail. In a large mesh,
//! each node sends to a sample of the others.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_proto::NOT_PROBED;
use meshgate_proto::admin::{NodeStatus, ProbeTunnelsRequest, SampleTunnelsRequest, TunnelProbe};

use super::peer::{self, Answers, Peer, Unanswered};
use super::report::{self, Check, Status};
use crate::human;

/// Nodes that probe at a time.
const CONCURRENCY: usize = 25;
/// The nodes that each node of a large mesh probes.
const SAMPLE: u32 = 8;
/// A node with this many bad paths gets one line for all of them.
const COMMON_NODE: usize = 3;
/// The use from which a node's limit on inbound connections is near, and reached. The alerts have the same thresholds.
const NEAR_PERCENT: u64 = 80;
const REACHED_PERCENT: u64 = 98;

/// The probes of one node. Good ones are only counted, because all paths of a large mesh are millions.
#[derive(Default)]
struct Probed {
    sent: usize,
    /// Probes for which the node had no time.
    unsent: usize,
    /// The probes that failed, fell back to TCP, or lost packets of full size.
    bad: Vec<TunnelProbe>,
    smallest_packet: Option<u32>,
    /// The targets of the sent probes, if they are a sample.
    sample: Vec<String>,
}

pub(super) async fn check(peer: &Peer, all_paths: bool) -> Check {
    let check = Check::new(report::TUNNELS);
    let gateways = || peer.members.iter().filter(|member| peer::is_gateway(member));
    if gateways().count() < 2 {
        return check.skipped("the mesh has fewer than two gateways");
    }
    let is_sample = peer.is_large() && !all_paths;
    let probes = peer::each_node(gateways(), CONCURRENCY, move |node| probe(peer, node, is_sample));
    let answers = match peer::gather(probes).await {
        Ok(answers) => answers,
        Err(error) => return check.unreadable(error),
    };
    let unsent = answers.found.iter().filter(|(_, probed)| probed.unsent > 0);
    let check = judge(check, &answers, if is_sample { "probed path" } else { "path" })
        .problem(
            Status::Warning,
            format!("there was no time to probe {}", paths(unsent.clone().map(|(_, probed)| probed.unsent).sum())),
            unsent.map(|(node, probed)| format!("{node} did not probe {}", paths(probed.unsent))).collect(),
            "These paths may or may not work. Correct those that fail, which take the longest, and run this again.",
        )
        .without(&answers.missing);
    if !is_sample {
        return check;
    }
    let targets = BTreeSet::from_iter(answers.found.iter().flat_map(|(_, probed)| &probed.sample));
    let left_out = gateways().filter(|member| !peer::is_unreachable(member) && !targets.contains(&member.node));
    let left_out = Vec::from_iter(left_out.map(|member| format!("no node probed {}", member.node)));
    let summary = format!("the sample has no path to {}", human::count(left_out.len(), "node"));
    check
        .problem(Status::Warning, summary, left_out, "Run this again when no nodes are joining or leaving.")
        .with_scope(&format!("this is a sample of {SAMPLE} paths from each node, and --all-paths probes all"))
}

fn paths(count: usize) -> String {
    human::count(count, "path")
}

/// Adds the results of the probes that were sent.
fn judge(check: Check, answers: &Answers<'_, Probed>, noun: &str) -> Check {
    let all = || answers.found.iter().map(|(_, probed)| probed);
    let (mut broken, mut over_tcp, mut narrow) = (Vec::new(), Vec::new(), Vec::new());
    for probe in all().flat_map(|probed| &probed.bad) {
        if !probe.problem.is_empty() {
            broken.push((probe, probe.problem.clone()));
        } else if probe.transport == "tcp" {
            over_tcp.push((probe, "uses TCP".to_owned()));
        } else {
            let (least, size, full) =
                (if probe.cut_short { "at least " } else { "" }, probe.packet_bytes, probe.full_bytes);
            narrow.push((probe, format!("{least}{size} of {full} bytes fit in a packet")));
        }
    }
    let sent = all().map(|probed| probed.sent).sum();
    let share = |part: &[Path<'_>]| format!("{} of {}", part.len(), human::count(sent, noun));
    let size = all().filter_map(|probed| probed.smallest_packet).min().unwrap_or_default();
    check
        .passes(format!("a packet of full size ({size} bytes) arrives on each {noun} between nodes ({sent})"))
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
}

/// Adds the nodes that have few inbound connections left.
pub(super) fn with_limits(check: Check, nodes: &[NodeStatus]) -> Check {
    let lines = |percents: std::ops::Range<u64>| {
        let line = |node: &NodeStatus| {
            let (open, limit) = (node.inbound_connections, node.inbound_connection_limit);
            let is_wanted = percents.contains(&open.saturating_mul(100).checked_div(limit)?);
            is_wanted.then(|| format!("{} has {open} of {limit} inbound connections", node.node))
        };
        nodes.iter().filter_map(line).collect()
    };
    let advice =
        "At the limit, a node refuses tunnels from further nodes. Run the pods that all nodes call on more nodes.";
    check
        .problem(Status::Failed, "nodes have reached their limit of tunnels", lines(REACHED_PERCENT..u64::MAX), advice)
        .problem(
            Status::Warning,
            "nodes are close to their limit of tunnels",
            lines(NEAR_PERCENT..REACHED_PERCENT),
            advice,
        )
}

async fn probe(peer: &Peer, node: &str, is_sample: bool) -> Result<Probed, Unanswered> {
    let response = if is_sample {
        let mut request = SampleTunnelsRequest::default();
        node.clone_into(&mut request.node);
        request.targets = SAMPLE;
        peer.ask(peer.probes().sample_tunnels(request)).await
    } else {
        peer.ask(peer.inspect().probe_tunnels(ProbeTunnelsRequest { node: node.to_owned() })).await
    };
    let mut response = response.map_err(Unanswered::Request)?;
    if let Some(missing) = response.missing.pop() {
        return Err(Unanswered::Node(missing.problem));
    }
    let mut probed = Probed::default();
    for probe in response.probes.into_iter().filter(|probe| peer.expects(&probe.to)) {
        if probe.problem == NOT_PROBED {
            probed.unsent += 1;
            continue;
        }
        probed.sent += 1;
        probed.smallest_packet = Some(probe.packet_bytes.min(probed.smallest_packet.unwrap_or(u32::MAX)));
        probed.sample.extend(is_sample.then(|| probe.to.clone()));
        if !probe.problem.is_empty() || probe.transport == "tcp" || probe.packet_bytes < probe.full_bytes {
            probed.bad.push(probe);
        }
    }
    Ok(probed)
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
    // Each round reads all paths, so the rounds end with the lines that a check keeps.
    while lines.len() < report::MAX_DETAILS
        && let Some((&node, _)) = counts.iter().rev().filter(|(_, count)| **count >= COMMON_NODE).max_by_key(|it| *it.1)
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
