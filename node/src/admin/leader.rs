//! Admin calls that only the leader can serve: waiting until a change is live everywhere, and listing findings. Other
//! peers forward these calls to it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_control::status_store::{ChangeStamp, key_of};
use meshgate_control::{LeaderHandle, Reading};
use meshgate_core::compile::RouteSocket;
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};
use meshgate_core::snapshot::{Frontend, Key, Kind, SnapshotId};
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::{BindError, Follower, Followers, ForwardError, ForwardHandler, ISSUE, RequiredAcks};
use prost::Message;
use tokio::sync::watch;

use super::unserved::{self, UNSERVED};
use super::{count, head_to_proto};

#[doc(hidden)]
pub use crate::compat::admin::leader::*;

/// Names of forwarded calls.
pub const WAIT: &str = "wait";
/// See [`WAIT`].
pub const FINDINGS: &str = "findings";

/// Code of the finding about a node on which capture does not work.
const UNCAPTURED: &str = "MG0504";

/// The longest wait that a caller may ask for.
pub const MAX_WAIT: Duration = Duration::from_secs(600);

/// Maximum reasons listed in a response.
const MAX_REASONS: usize = 10;

/// Poll interval while waiting for a deletion or the first compilation.
const POLL: Duration = Duration::from_millis(20);

/// How long a call waits for live peers that do not follow this leader yet. Right after a takeover, that is all of
/// them.
const FOLLOWER_WAIT: Duration = Duration::from_secs(5);

/// Shorter than the time for which `meshctl` waits for the findings of a listing.
const COMPILE_WAIT: Duration = Duration::from_millis(1_500);

/// Serves the leader-only calls.
#[derive(Clone)]
pub struct LeaderService {
    /// This process's reconciler.
    pub leader: LeaderHandle,
    /// The peers that replicate from this one.
    pub followers: Followers,
    /// The gossip membership.
    pub members: watch::Receiver<Arc<Members>>,
}

impl ForwardHandler for LeaderService {
    fn forward(&self, _: &NodeName, method: &str, body: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        let (side, method) = (self.clone(), method.to_owned());
        Box::pin(async move {
            let invalid = |error: prost::DecodeError| ForwardError::Invalid(error.to_string());
            match method.as_str() {
                WAIT | UNSERVED | FINDINGS if side.leader.term().is_none() => {
                    Err(ForwardError::Unavailable("this peer is not the leader".to_owned()))
                }
                WAIT => Ok(side.wait(pb::WaitRequest::decode(body).map_err(invalid)?).await.encode_to_vec().into()),
                UNSERVED => {
                    Ok(side.compiled().await.map_err(ForwardError::Unavailable)?.unserved().encode_to_vec().into())
                }
                FINDINGS => {
                    let request = pb::ListFindingsRequest::decode(body).map_err(invalid)?;
                    side.compiled().await.map_err(ForwardError::Unavailable)?;
                    Ok(side.findings(&request).encode_to_vec().into())
                }
                _ => Err(ForwardError::UnknownMethod(method)),
            }
        })
    }
}

/// Rejects the leader-only calls in a process without the reconciler role.
pub struct NeverLeads;

impl ForwardHandler for NeverLeads {
    fn forward(&self, _: &NodeName, method: &str, _: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        Box::pin(std::future::ready(Err(match method {
            WAIT | UNSERVED | FINDINGS | ISSUE => ForwardError::Unavailable("this peer is not a reconciler".to_owned()),
            _ => ForwardError::UnknownMethod(method.to_owned()),
        })))
    }
}

/// The messages for the findings of a namespace, or for all if it is empty.
pub(super) fn in_namespace(findings: &[Finding], namespace: &str) -> impl Iterator<Item = pb::Finding> {
    let is_in = move |finding: &&Finding| finding.object.as_ref().is_some_and(|object| *object.namespace == *namespace);
    findings.iter().filter(move |finding| namespace.is_empty() || is_in(finding)).map(finding_to_proto)
}

impl LeaderService {
    /// Waits briefly for the term's first findings. Until then, an empty list would not mean that all is well.
    pub(super) async fn compiled(&self) -> Result<&Self, String> {
        let give_up = Instant::now() + COMPILE_WAIT;
        while !self.leader.term().is_some_and(|term| self.leader.book().has_checked(term.epoch)) {
            if Instant::now() >= give_up {
                return Err("the leader has not read its source yet".to_owned());
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(self)
    }

    /// All findings, or those of a namespace.
    pub fn findings(&self, request: &pb::ListFindingsRequest) -> pb::ListFindingsResponse {
        let mut findings = self.leader.book().all_findings();
        findings.extend(self.uncaptured());
        pb::ListFindingsResponse { findings: in_namespace(&findings, &request.namespace).collect() }
    }

    /// The Gateways and listeners that errors may keep from being served.
    pub(super) fn unserved(&self) -> pb::ListGatewaysResponse {
        unserved::report(self.leader.book())
    }

    /// How many findings there are of each code and severity.
    pub(super) fn findings_by_code(&self) -> BTreeMap<(&'static str, Severity), usize> {
        let mut counts = self.leader.book().findings_by_code();
        for finding in self.uncaptured() {
            *counts.entry((finding.code, finding.severity)).or_default() += 1;
        }
        counts
    }

    /// Findings for the nodes on which routes attached to Services have no effect.
    fn uncaptured(&self) -> Vec<Finding> {
        let (followers, all) = (self.followers.snapshot(), Frontend::all());
        let connected = followers.iter().filter(|(_, follower)| follower.connected);
        let said = connected.flat_map(|(node, follower)| follower.ack.bind_errors.iter().map(move |said| (node, said)));
        let finding = |(node, said): (&NodeName, &BindError)| {
            let message = format!("connections of its pods to Services are not captured: {}", said.message);
            let mut finding = Finding::new(UNCAPTURED, Severity::Warning, message);
            finding.origin = format!("node {node}");
            finding
        };
        said.filter(|(_, said)| said.gateway == all).map(finding).collect()
    }

    /// Reads the source now and waits until the result is live on every expected peer.
    pub async fn wait(&self, request: pb::WaitRequest) -> pb::WaitResponse {
        let asked = Instant::now();
        let give_up = asked + Duration::from_millis(request.timeout_ms).min(MAX_WAIT);
        let object = match (request.name.is_empty(), object_ref(&request)) {
            (true, _) => None,
            (false, Some(object)) => Some(object),
            (false, None) => return rejected(vec![format!("kind {:?} is not one that meshgate serves", request.kind)]),
        };
        let target = match self.read(object.as_ref(), request.deleted, give_up).await {
            Ok(target) => target,
            Err(response) => return *response,
        };
        let already = target.done(&self.expected(asked));
        let done = already || self.live_everywhere(&target, asked, give_up).await;
        let expected = self.expected(asked);
        let mut response = target.response(&expected, !already);
        response.result = if done { "live" } else { "timeout" }.to_owned();
        if let Some(reasons) = target.not_bound(&expected) {
            response.result = "rejected".to_owned();
            response.reasons = reasons;
        }
        response
    }

    /// Waits until the target is live on every expected peer. Returns `false` on timeout.
    async fn live_everywhere(&self, target: &WaitTarget, asked: Instant, give_up: Instant) -> bool {
        let (mut followers, mut members) = (self.followers.clone(), self.members.clone());
        loop {
            members.mark_unchanged();
            let expected = self.expected(asked);
            if target.done(&expected) {
                return true;
            }
            if Instant::now() >= give_up {
                return false;
            }
            let settles = asked + FOLLOWER_WAIT;
            let next = if expected.settled { give_up } else { settles.min(give_up) };
            tokio::select! {
                () = followers.changed() => {}
                Ok(()) = members.changed() => {}
                () = tokio::time::sleep_until(next.into()) => {}
            }
        }
    }

    fn expected(&self, asked: Instant) -> RequiredAcks {
        self.required_acks(asked.elapsed() >= FOLLOWER_WAIT)
    }

    /// The peers on which a change must be live, with their acknowledgements.
    pub(super) fn required_acks(&self, settled: bool) -> RequiredAcks {
        let nodes = self.leader.nodes().borrow().clone();
        let members = self.members.borrow().clone();
        self.followers.read(|followers| RequiredAcks::new(followers, &members, nodes.as_deref(), settled))
    }

    /// Reads the source and returns the target to wait for, or the final response if there is nothing to wait for. For
    /// a single object, only that object is refreshed at first. An error may come from a stale object that it
    /// references, so it is reported only after a full refresh.
    async fn read(
        &self,
        object: Option<&ObjectRef>,
        deleted: bool,
        give_up: Instant,
    ) -> Result<WaitTarget, Box<pb::WaitResponse>> {
        let failed = |reason| Box::new(rejected(vec![reason]));
        let read = async |part| self.leader.read_source(object, part).await.map_err(failed);
        let target = self.target(object, read(object).await?, deleted, give_up).await;
        if target.is_ok() || object.is_none() || Instant::now() >= give_up {
            return target;
        }
        self.target(object, read(None).await?, deleted, give_up).await
    }

    async fn target(
        &self,
        object: Option<&ObjectRef>,
        reading: Reading,
        deleted: bool,
        give_up: Instant,
    ) -> Result<WaitTarget, Box<pb::WaitResponse>> {
        let book = self.leader.book();
        let Some(object) = object else {
            let reasons = all_errors(&book.all_findings());
            if !reasons.is_empty() {
                return Err(Box::new(rejected(reasons)));
            }
            let changed = book.changed_last().ok_or_else(|| Box::new(result("not_found")))?;
            return Ok(WaitTarget { changed, key: None, sockets: Vec::new() });
        };
        if deleted {
            while book.has_object(object) && Instant::now() < give_up {
                tokio::time::sleep(POLL).await;
            }
            if book.has_object(object) {
                return Err(Box::new(pb::WaitResponse {
                    reasons: vec![format!("{object} still exists in the source")],
                    ..result("timeout")
                }));
            }
        } else {
            if !book.has_object(object) {
                return Err(Box::new(result("not_found")));
            }
            let mut reasons = errors(&book.findings_about(object));
            if reasons.is_empty() {
                reasons.extend(reading.not_served.map(|why| format!("{object} is not served: {why}")));
            }
            if !reasons.is_empty() {
                return Err(Box::new(rejected(reasons)));
            }
        }
        let key = key_of(object);
        // An object without a resource of its own (a ReferenceGrant, a Namespace, a class) affects other resources.
        let changed = if key.is_some() { book.last_change_of(object) } else { book.changed_last() };
        let sockets = if deleted { Vec::new() } else { reading.sockets };
        Ok(WaitTarget { changed: changed.ok_or_else(|| Box::new(result("not_found")))?, key, sockets })
    }
}

/// The change that must become live.
struct WaitTarget {
    changed: ChangeStamp,
    key: Option<Key>,
    /// The sockets that serve the target, if it is a route or a ListenerSet.
    sockets: Vec<RouteSocket>,
}

impl WaitTarget {
    fn live_on(&self, follower: &Follower) -> bool {
        follower.ack.live >= self.changed.head && !self.key.as_ref().is_some_and(|key| follower.ack.holds(key))
    }

    /// Whether the change is live on every peer that is still waited for.
    fn done(&self, expected: &RequiredAcks) -> bool {
        let live = |follower: &Option<Follower>| match follower {
            Some(follower) => self.live_on(follower),
            None => expected.settled,
        };
        !expected.peers.is_empty() && expected.peers.values().all(live)
    }

    fn response(&self, expected: &RequiredAcks, waited: bool) -> pb::WaitResponse {
        let is_live = |follower: &Option<Follower>| follower.as_ref().is_some_and(|follower| self.live_on(follower));
        let (live, missing): (Vec<_>, Vec<_>) = expected.peers.iter().partition(|(_, follower)| is_live(follower));
        let since_read = |at: Instant| at.saturating_duration_since(self.changed.read_at).as_secs_f64() * 1e3;
        // An acknowledgement of a later head says nothing about when this one became live, unless
        // this call saw it happen.
        let exact = |head: SnapshotId| waited || head == self.changed.head;
        let slowest = live
            .iter()
            .filter_map(|(node, follower)| follower.as_ref().map(|follower| (*node, follower)))
            .filter(|(_, follower)| exact(follower.ack.live))
            .filter_map(|(node, follower)| follower.acked_at.map(|at| (node, since_read(at))))
            .max_by(|a, b| a.1.total_cmp(&b.1));
        pb::WaitResponse {
            head: Some(head_to_proto(self.changed.head)),
            live: count(live.len()),
            expected: count(expected.peers.len()),
            took_ms: slowest.map_or(0.0, |(_, ms)| ms),
            slowest_node: slowest.map(|(node, _)| node.to_string()).unwrap_or_default(),
            slowest_ms: slowest.map_or(0.0, |(_, ms)| ms),
            missing: missing.iter().map(|(node, _)| node.to_string()).collect(),
            reasons: self.held_back(&missing),
            ..pb::WaitResponse::default()
        }
    }

    fn held_back(&self, missing: &[(&NodeName, &Option<Follower>)]) -> Vec<String> {
        let silent = missing.iter().filter(|(_, follower)| follower.is_none());
        let silent = silent.map(|(node, _)| format!("{node} is alive but does not replicate from the leader"));
        let Some(key) = &self.key else { return silent.collect() };
        let held = missing.iter().filter_map(|(node, follower)| Some((node, follower.as_ref()?)));
        let held = held.flat_map(|(node, follower)| {
            let of_key = follower.ack.held.iter().filter(|held| held.key == *key);
            of_key.map(move |held| format!("{node} holds {key} back: {}", held.reason))
        });
        silent.chain(held).collect()
    }

    /// The peers' bind errors that concern the target.
    fn not_bound(&self, expected: &RequiredAcks) -> Option<Vec<String>> {
        let followers = expected.peers.iter().filter_map(|(node, follower)| Some((node, follower.as_ref()?)));
        let errors = followers.flat_map(|(node, follower)| {
            self.bind_errors(&follower.ack.bind_errors).into_iter().map(move |error| match error.gateway.kind {
                Kind::Frontend => format!("{node} does not capture connections to Services: {}", error.message),
                _ => format!("{node} can't listen on {}: {}", error.address, error.message),
            })
        });
        Some(errors.collect::<Vec<_>>()).filter(|errors| !errors.is_empty())
    }

    /// Of one peer's errors: all of a Gateway's, or those of a route's sockets if none of them is left.
    fn bind_errors<'e>(&self, errors: &'e [BindError]) -> Vec<&'e BindError> {
        let breaks = |error: &BindError, socket: &RouteSocket| match socket.gateway.kind {
            Kind::Frontend => error.gateway == Frontend::all(),
            // An older peer does not say which port failed, so it may be any.
            _ => error.gateway == socket.gateway && socket.port.zip(error.port).is_none_or(|(ours, its)| ours == its),
        };
        let all_broken = self.sockets.iter().all(|socket| errors.iter().any(|error| breaks(error, socket)));
        let of_route = |error: &BindError| all_broken && self.sockets.iter().any(|socket| breaks(error, socket));
        // A failure to capture a pod is a warning, and does not reject a change.
        let errors = errors.iter().filter(|error| error.gateway.kind != Kind::Workload);
        errors.filter(|error| self.key.as_ref() == Some(&error.gateway) || of_route(error)).collect()
    }
}

fn errors(findings: &[Finding]) -> Vec<String> {
    let errors = findings.iter().filter(|finding| finding.severity == Severity::Error);
    errors.map(|finding| finding.describe(finding.code) + &place(finding)).collect()
}

/// The file and line of an object's error that names no field, such as a syntax error.
fn place(finding: &Finding) -> String {
    let is_needed = finding.object.is_some() && finding.field.is_empty() && !finding.origin.is_empty();
    if is_needed { format!(" ({})", finding.origin) } else { String::new() }
}

/// The errors of all objects. The first [`MAX_REASONS`] are listed and the rest counted.
fn all_errors(findings: &[Finding]) -> Vec<String> {
    let errors: Vec<&Finding> = findings.iter().filter(|finding| finding.severity == Severity::Error).collect();
    let words = |finding: &&Finding| {
        let object = finding.object.as_ref().map_or_else(|| finding.origin.clone(), ToString::to_string);
        finding.describe(&format!("{} {object}", finding.code)) + &place(finding)
    };
    let mut reasons: Vec<String> = errors.iter().take(MAX_REASONS).map(words).collect();
    if errors.len() > MAX_REASONS {
        reasons.push(format!("and {} more: `meshctl analyze` shows all", errors.len() - MAX_REASONS));
    }
    reasons
}

/// Adds to a finished wait the errors among `findings`: those of the object, or all if there is none.
pub(super) fn reject_for(response: &mut pb::WaitResponse, findings: &[Finding], object: Option<&ObjectRef>) {
    let own = findings.iter().filter(|finding| object.is_none() || finding.object.as_ref() == object);
    let reasons = all_errors(&Vec::from_iter(own.cloned()));
    if !reasons.is_empty() && matches!(response.result.as_str(), "live" | "rejected") {
        response.result = "rejected".to_owned();
        response.reasons.extend(reasons);
    }
}

fn result(result: &str) -> pb::WaitResponse {
    pb::WaitResponse { result: result.to_owned(), ..pb::WaitResponse::default() }
}

fn rejected(reasons: Vec<String>) -> pb::WaitResponse {
    pb::WaitResponse { reasons, ..result("rejected") }
}

/// The object that a wait is for; `None` for everything, or a kind that is not served.
pub(super) fn object_ref(request: &pb::WaitRequest) -> Option<ObjectRef> {
    let kind = ObjectKind::ALL.iter().find(|kind| kind.name().eq_ignore_ascii_case(&request.kind))?;
    let namespace = if kind.is_namespaced() { request.namespace.as_str() } else { "" };
    Some(ObjectRef::new(*kind, namespace, &request.name))
}

/// A severity as the admin API and the metrics spell it.
pub(super) fn severity_name(severity: Severity) -> &'static str {
    match severity {
        Severity::Warning => "warning",
        Severity::Error => "error",
    }
}

fn finding_to_proto(finding: &Finding) -> pb::Finding {
    let object = finding.object.as_ref();
    pb::Finding {
        code: finding.code.to_owned(),
        severity: severity_name(finding.severity).to_owned(),
        kind: object.map(|object| object.kind.name().to_owned()).unwrap_or_default(),
        namespace: object.map(|object| object.namespace.to_string()).unwrap_or_default(),
        name: object.map(|object| object.name.to_string()).unwrap_or_default(),
        field: finding.field.clone(),
        message: finding.message.clone(),
        origin: finding.origin.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::admin::testing::{HEAD, member};
    use meshgate_identity::InstanceId;
    use meshgate_replica::gossip::Member;
    use meshgate_replica::replicate::Ack;

    fn follower(node: &str, instance: u64, connected: bool, live: SnapshotId) -> (NodeName, Follower) {
        let ack = Ack { applied: live, live, ..Ack::default() };
        (node.into(), Follower::of(InstanceId(instance), connected, ack))
    }

    fn done(followers: &[(NodeName, Follower)], members: &[Member], settled: bool) -> bool {
        let changed = ChangeStamp { head: HEAD, read_at: Instant::now() };
        let target = WaitTarget { changed, key: None, sockets: Vec::new() };
        target.done(&expected(followers, members, None, settled))
    }

    fn expected(
        followers: &[(NodeName, Follower)],
        members: &[Member],
        nodes: Option<&BTreeSet<String>>,
        settled: bool,
    ) -> RequiredAcks {
        RequiredAcks::new(&followers.iter().cloned().collect(), &Members::of(members.to_vec()), nodes, settled)
    }

    #[test]
    fn a_peer_whose_node_was_removed_is_not_waited_for() {
        let followers = [follower("a", 1, true, HEAD), follower("b", 1, true, SnapshotId::default())];
        let members = [member("a", true), member("b", true), member("c", true)];
        let peers = |nodes: Option<&[&str]>| {
            let nodes = nodes.map(|nodes| nodes.iter().map(|&node| node.to_owned()).collect());
            let expected = expected(&followers, &members, nodes.as_ref(), false);
            expected.peers.keys().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(peers(None), "a b c", "not known, or none");
        assert_eq!(peers(Some(&["a", "c"])), "a c");
    }

    #[test]
    fn live_is_live_on_everybody_that_gossip_hears() {
        let own = follower("a", 1, true, HEAD);
        let both = [member("a", true), member("b", true)];
        assert!(!done(&[], &[], true), "nobody serves");
        assert!(done(std::slice::from_ref(&own), &both[..1], false));
        // Right after a takeover there are no followers yet, so the call waits for the peers that gossip considers
        // alive.
        assert!(!done(std::slice::from_ref(&own), &both, false));
        assert!(done(std::slice::from_ref(&own), &both, true), "not for ever");
        assert!(done(&[own.clone(), follower("b", 1, true, HEAD)], &both, false));
        let behind = SnapshotId { rev: 6, ..HEAD };
        assert!(!done(&[own.clone(), follower("b", 1, true, behind)], &both, true));
        assert!(!done(&[own.clone(), follower("b", 1, false, behind)], &both, true), "alive, its stream is broken");
        assert!(!done(&[own.clone(), follower("b", 9, false, HEAD)], &both, false), "of the process before");
        assert!(!done(&[own.clone(), follower("c", 1, true, behind)], &both[..1], true), "not heard yet");
        let dead = [member("a", true), member("b", false)];
        assert!(done(&[own, follower("b", 1, true, behind)], &dead, false), "gossip has lost it");
    }
}
