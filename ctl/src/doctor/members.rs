//! Checks the members of the mesh: their state and versions, the leader, its findings, and whether all agree.

use std::collections::BTreeMap;
use std::time::Duration;

use meshgate_core::compile::codes::AMBIENT_OFF;
use meshgate_proto::admin::{self as proto, HeadId, ListFindingsRequest, VerifyRequest, VerifyResponse};
use meshgate_version::{Build, OPTIMIZE_ADVICE};

use super::addresses::few;
use super::peer::{self, Peer};
use super::report::{self, Check, Status};
use crate::analyze::file_errors::once_per_file;
use crate::analyze::grouped::grouped;
use crate::output::Finding;
use crate::{analyze, human, kinds};

/// How long a peer may take to reach the newest revision. It covers an edit in flight and the delay of gossip.
const CATCH_UP: Duration = Duration::from_secs(3);
const OWN_VERSION: &str = env!("CARGO_PKG_VERSION");
/// The warnings that say that a removed node may keep its access.
const REMOVAL_CODES: [&str; 2] = ["MG0509", "MG0510"];
/// The warnings that say that the mesh is close to a limit, and that it has reached one.
const LIMIT_NEAR: &str = "MG0513";
const LIMIT_REACHED: &str = "MG0514";
const LIMIT_ADVICE: &str =
    "The last good configuration keeps serving. The manual's limits say what is left out, and how to make room.";

pub(super) fn ready(peer: &Peer) -> Check {
    let line = |member: &proto::Peer| match peer.status.not_ready_reason.as_str() {
        reason if member.self_ && !reason.is_empty() => format!("{} is {}: {reason}", member.node, member.state),
        _ => format!("{} ({}) is {}", member.node, member.address, member.state),
    };
    let (lost, unready): (Vec<_>, Vec<_>) =
        peer.members.iter().filter(|member| !member.ready).partition(|member| peer::is_unreachable(member));
    Check::new(report::PEERS)
        .passes(format!("each peer is serving ({})", peer.members.len()))
        .problem(
            Status::Failed,
            format!("{} unreachable", human::count(lost.len(), "peer")),
            lost.into_iter().map(line).collect(),
            "Check that the node is up and its peer runs, and that port 15443 (UDP and TCP) is open between the nodes.",
        )
        .problem(
            Status::Warning,
            format!("{} not ready", human::count(unready.len(), "peer")),
            unready.into_iter().map(line).collect(),
            "This is normal during a rollout. Otherwise /readyz on the peer's port 15020 says what it waits for.",
        )
}

/// Asks the leader for its findings, which also shows whether it responds.
pub(super) async fn leader_and_findings(peer: &Peer) -> [Check; 2] {
    let response = peer.ask(peer.admin().list_findings(ListFindingsRequest::default())).await;
    let leader = match &response {
        Err(error) if !peer.status.leader.is_empty() => Check::new(report::LEADER).problem(
            Status::Warning,
            format!("the leader {} did not respond, so edits may have no effect", peer.status.leader),
            vec![error.clone()],
            "An election takes a few seconds. If this lasts, read the leader's log, and check TCP port 15444.",
        ),
        _ => leader(peer),
    };
    [leader, findings(response)]
}

fn leader(peer: &Peer) -> Check {
    let (node, leader) = (&peer.status.node, &peer.status.leader);
    Check::new(report::LEADER).passes(format!("{leader} is the leader")).problem(
        Status::Failed,
        "the mesh has no leader, so edits have no effect",
        Vec::from_iter(leader.is_empty().then(|| format!("{node} knows of none"))),
        "An election takes a few seconds. If this lasts, check that a reconciler runs, and read its log. On a \
         cluster it must reach the API server and be allowed to update the Lease meshgate-leader.",
    )
}

pub(super) fn versions(peer: &Peer) -> Check {
    let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in peer.members.iter().filter(|member| !peer::is_unreachable(member)) {
        nodes.entry(&member.version).or_default().push(&member.node);
    }
    let builds = Vec::from_iter(nodes.iter().map(|(version, nodes)| (Build::parse(version), few(nodes))));
    let mut details = Vec::from_iter(builds.iter().map(|(build, nodes)| format!("{build} on {nodes}")));
    let check = Check::new(report::VERSIONS).passes(format!("meshctl and all peers are version {OWN_VERSION}"));
    let check = if builds.len() > 1 {
        let advice = "Different versions work together. Finish the upgrade, so that all peers have the same features. \
                      Release 0.2.0 reports itself as 0.1.0.";
        check.problem(Status::Warning, "the peers run different builds", details, advice)
    } else {
        if builds.iter().all(|(build, _)| build.version == OWN_VERSION) {
            details.clear();
        }
        let summary = format!("meshctl is version {OWN_VERSION}, unlike the peers");
        check.problem(
            Status::Warning,
            summary,
            details,
            "Use the meshctl of the peers' version. Their image contains it.",
        )
    };
    let unoptimized = builds.iter().filter(|(build, _)| build.is_unoptimized());
    check.problem(
        Status::Warning,
        "peers run a program that is not optimized",
        unoptimized
            .map(|(build, nodes)| format!("the profile {} on {nodes}", build.profile.unwrap_or_default()))
            .collect(),
        format!("A program that is not optimized needs several times the CPU. {OPTIMIZE_ADVICE}"),
    )
}

fn order(head: Option<HeadId>) -> (u64, u64) {
    head.map_or((0, 0), |head| (head.epoch, head.rev))
}

fn behind(response: &VerifyResponse, newest: (u64, u64)) -> Vec<String> {
    let late = response.peers.iter().filter(|peer| peer.verdict != "unreachable" && order(peer.head) < newest);
    let line = |peer: &proto::PeerDigest| {
        let (epoch, rev) = order(peer.head);
        format!("{} is at {epoch}/{rev}, not at {}/{}", peer.node, newest.0, newest.1)
    };
    late.map(line).collect()
}

pub(super) async fn agreement(peer: &Peer) -> Check {
    let check = Check::new(report::AGREEMENT);
    let verify = async || peer.ask(peer.admin().verify(peer::with_deadline(VerifyRequest {}))).await;
    let mut response = match verify().await {
        Ok(response) => response,
        Err(error) => return check.unreadable(error),
    };
    let newest = response.peers.iter().map(|peer| order(peer.head)).fold(order(response.head), Ord::max);
    if !behind(&response, newest).is_empty() {
        tokio::time::sleep(CATCH_UP).await;
        response = verify().await.unwrap_or(response);
    }
    response.peers.retain(|other| peer.expects(&other.node));
    let own = (!response.signature_ok || !response.problem.is_empty())
        .then(|| format!("{}: {}", peer.status.node, response.problem));
    let with = |verdict: &'static str| response.peers.iter().filter(move |peer| peer.verdict == verdict);
    let held = response
        .peers
        .iter()
        .flat_map(|peer| peer.held.iter().map(move |it| format!("{}: {}", peer.node, kinds::respell(it))));
    let missing = |verdict, problem: &'static str| {
        with(verdict).map(move |it| proto::MissingNode { node: it.node.clone(), problem: problem.to_owned() })
    };
    let unreachable = missing("unreachable", "is unreachable").chain(missing("unknown", "did not respond in time"));
    check
        .passes(format!("all peers serve the signed configuration {}/{}", newest.0, newest.1))
        .problem(
            Status::Failed,
            "the configuration cannot be verified",
            Vec::from_iter(own),
            "If the peer has none yet, it needs a leader and TCP port 15444. Otherwise save a `meshctl bug-report`, \
             then restart the peer.",
        )
        .problem(
            Status::Failed,
            "peers serve different content under one revision",
            with("divergent").map(|peer| format!("{} has the digest {}", peer.node, peer.root)).collect(),
            "Save a `meshctl bug-report`, then restart those peers. `meshctl verify` shows all digests.",
        )
        .problem(
            Status::Failed,
            "peers could not apply some resources, and serve their previous versions",
            held.collect(),
            "Correct or remove these objects. If the peer is of an older version, upgrade it. If it lacks a private \
             key, check that it reaches the reconcilers on TCP port 15444.",
        )
        .problem(
            Status::Failed,
            format!("peers did not catch up within {CATCH_UP:?}"),
            behind(&response, newest),
            "Check that they reach the other peers on TCP port 15444, and read their logs.",
        )
        .without(&Vec::from_iter(unreachable))
}

fn findings(response: Result<proto::ListFindingsResponse, String>) -> Check {
    let check = Check::new(report::FINDINGS);
    let findings = match response {
        Ok(response) => once_per_file(&Vec::from_iter(response.findings.into_iter().map(Finding::from))),
        Err(error) => return check.unreadable(error),
    };
    let line = |finding: &Finding| analyze::statement(finding, &analyze::object(finding));
    let groups = grouped(&findings);
    let count = groups.iter().filter(|group| group.has_error()).count();
    let errors = Vec::from_iter(groups[..count].iter().flat_map(|group| group.lines(line)));
    let with_codes =
        |codes: &[&str]| findings.iter().filter(|it| codes.contains(&it.code.as_str())).map(line).collect();
    let warnings = match groups.len() - count {
        0 => String::new(),
        count => format!("; `meshctl analyze` shows {}", human::count(count, "warning")),
    };
    check
        .passes(format!("the configuration has no errors{warnings}"))
        .problem(
            Status::Failed,
            format!("the configuration has {}", human::count(count, "error")),
            errors,
            "Correct these objects. `meshctl analyze` lists all findings, and `meshctl explain CODE` prints a remedy.",
        )
        .problem(
        Status::Failed,
        "labeled pods are not protected, because the ambient mesh is off",
        with_codes(&[AMBIENT_OFF.id]),
        "Turn it on with the chart's ambient.enabled, which an upgrade with other values may have lost. If you have \
         turned it off on purpose, remove the labels.",
    )
    .problem(Status::Failed, "the mesh has reached a limit", with_codes(&[LIMIT_REACHED]), LIMIT_ADVICE)
        .problem(Status::Warning, "the mesh is close to a limit", with_codes(&[LIMIT_NEAR]), LIMIT_ADVICE)
        .problem(
            Status::Warning,
            "removed nodes may keep their access",
            with_codes(&REMOVAL_CODES),
            "Finish the upgrade of all peers, and of the reconcilers' Role.",
        )
}
