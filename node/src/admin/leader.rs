//! Admin calls that only the leader can serve: waiting until a change is live everywhere, and listing findings. Other
//! peers forward these calls to it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_control::status_store::key_of;
use meshgate_control::{LeaderHandle, Reading};
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};
use meshgate_core::snapshot::Frontend;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::{BindError, Followers, ForwardError, ForwardHandler, ISSUE, RequiredAcks};
use meshgate_wire::causes::{EFFECT, causes};
use prost::Message;
use tokio::sync::watch;

use super::unserved::{self, UNSERVED};
use super::wait_target::{MAX_REASONS, Scope, WaitTarget};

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
        if done {
            let (nodes, members) = (self.leader.nodes().borrow().clone(), self.members.borrow().clone());
            let uncounted = self.followers.read(|all| target.uncounted(all, &members, nodes.as_deref()));
            target.report_uncounted(uncounted, request.deleted, &mut response);
        }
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
            return Ok(WaitTarget { changed, scope: Scope::Everything, sockets: Vec::new() });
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
        // So does a policy: a new target changes the route or Gateway, and not the policy's own resource.
        let is_self_contained = key.is_some() && !object.kind.is_policy();
        let changed = if is_self_contained { book.last_change_of(object) } else { book.changed_last() };
        let sockets = if deleted { Vec::new() } else { reading.sockets };
        let changed = changed.ok_or_else(|| Box::new(result("not_found")))?;
        Ok(WaitTarget { changed, scope: key.map_or(Scope::Indirect, Scope::Resource), sockets })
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

/// The errors of all objects, each cause before its effects. The first [`MAX_REASONS`] are listed and the rest counted.
fn all_errors(findings: &[Finding]) -> Vec<String> {
    let errors: Vec<&Finding> = findings.iter().filter(|finding| finding.severity == Severity::Error).collect();
    let words = |finding: &&Finding| {
        let object = finding.object.as_ref().map_or_else(|| finding.origin.clone(), ToString::to_string);
        finding.describe(&format!("{} {object}", finding.code)) + &place(finding)
    };
    let causes = causes(&Vec::from_iter(errors.iter().copied().map(finding_to_proto)));
    let mut order = Vec::from_iter(0..errors.len());
    order.sort_by_key(|index| (causes[*index], causes[*index] != *index));
    let line = |index: usize| match causes[index] == index {
        true => words(&errors[index]),
        false => format!("{EFFECT} {}", words(&errors[index])),
    };
    let mut reasons: Vec<String> = order.into_iter().take(MAX_REASONS).map(line).collect();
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
