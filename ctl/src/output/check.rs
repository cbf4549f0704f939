//! Output documents of `verify`, `leader`, `wait` and `analyze`.

use jiff::Timestamp;
use meshgate_core::{intent, object};
use meshgate_proto::admin as proto;
use serde::Serialize;

use super::{Head, some};

/// Output of `verify`: whether all peers serve the same signed snapshot.
#[derive(Debug, PartialEq, Serialize)]
pub struct Verification {
    /// Whether all checks passed.
    pub ok: bool,
    /// The queried peer.
    pub node: String,
    /// The snapshot that it serves.
    pub head: Option<Head>,
    /// The snapshot's digest, recomputed from the stored bytes, in hex.
    pub root: Option<String>,
    /// Whether the leader's signature covers it.
    pub signature_ok: bool,
    /// The leader that signed.
    pub signed_by: Option<String>,
    /// A problem on the queried peer itself.
    pub problem: Option<String>,
    /// Number of resources hashed.
    pub resources: u32,
    /// Number of peers that serve the same snapshot, including the queried one.
    pub same: u32,
    /// Total number of peers.
    pub expected: u32,
    /// The digests that the peers report.
    pub peers: Vec<PeerDigest>,
}

/// The snapshot that one peer reports.
#[derive(Debug, PartialEq, Serialize)]
pub struct PeerDigest {
    /// The node's name.
    pub node: String,
    /// Its epoch and revision.
    pub head: Option<Head>,
    /// Its digest, in hex.
    pub root: Option<String>,
    /// `same`, `behind`, `ahead`, `divergent`, `unreachable`, or in a large mesh `unknown`: the peer did not respond in time
    pub verdict: String,
    /// Resources that it could not apply. It serves their previous versions.
    pub held: Vec<String>,
}

impl From<proto::PeerDigest> for PeerDigest {
    fn from(peer: proto::PeerDigest) -> Self {
        Self {
            node: peer.node,
            head: peer.head.map(Head::from),
            root: some(peer.root),
            verdict: peer.verdict,
            held: peer.held,
        }
    }
}

impl Verification {
    /// Builds the document from the response of `node`.
    pub fn new(node: String, answer: proto::VerifyResponse) -> Self {
        let peers: Vec<PeerDigest> = answer.peers.into_iter().map(PeerDigest::from).collect();
        let listed = peers.iter().any(|peer| peer.node == node);
        let sound = answer.signature_ok && answer.problem.is_empty();
        let agree = peers.iter().filter(|peer| peer.verdict == "same").count();
        let same = agree + usize::from(!listed && sound);
        let expected = peers.len() + usize::from(!listed);
        Self {
            ok: sound && same == expected && peers.iter().all(|peer| peer.held.is_empty()),
            node,
            head: answer.head.map(Head::from),
            root: some(answer.root),
            signature_ok: answer.signature_ok,
            signed_by: some(answer.signed_by),
            problem: some(answer.problem),
            resources: answer.resources,
            same: u32::try_from(same).unwrap_or(u32::MAX),
            expected: u32::try_from(expected).unwrap_or(u32::MAX),
            peers,
        }
    }
}

/// Output of `leader`: the leader known to the queried peer.
#[derive(Debug, PartialEq, Serialize)]
pub struct Leader {
    /// The leader's node; `null` if there is no leader.
    pub node: Option<String>,
    /// Its epoch.
    pub epoch: u64,
    /// The start of its term, by its own clock.
    pub since: Option<Timestamp>,
    /// Its latest revision.
    pub rev: u64,
}

impl From<proto::GetLeaderResponse> for Leader {
    fn from(answer: proto::GetLeaderResponse) -> Self {
        let since = if answer.since_ms == 0 { None } else { Timestamp::from_millisecond(answer.since_ms).ok() };
        Self { node: some(answer.node), epoch: answer.epoch, since, rev: answer.rev }
    }
}

/// Output of `wait`.
#[derive(Debug, PartialEq, Serialize)]
pub struct WaitReport {
    /// The awaited object; `null` for the whole configuration.
    pub object: Option<ObjectRef>,
    /// `live` or `deleted`
    #[serde(rename = "for")]
    pub condition: &'static str,
    /// `live` (the condition holds), `timeout`, `not_found`, `rejected`, `no_leader`
    pub result: String,
    /// The snapshot that contains the change.
    pub head: Option<Head>,
    /// The object's generation; 0 for the whole configuration.
    pub generation: u64,
    /// Number of peers that meet the condition.
    pub live: u32,
    /// Number of peers that should meet it.
    pub expected: u32,
    /// Time from the leader reading the change to the last acknowledgement.
    pub took_ms: f64,
    /// The last peer to acknowledge.
    pub slowest: Option<Slowest>,
    /// Peers that do not meet the condition yet.
    pub missing: Vec<String>,
    /// The reasons for a rejection or delay, or with `live` the peers that were not counted.
    pub reasons: Vec<String>,
}

/// An object by kind, namespace and name.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ObjectRef {
    /// The kind, as in a manifest.
    pub kind: String,
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// The peer that took longest.
#[derive(Debug, PartialEq, Serialize)]
pub struct Slowest {
    /// The node's name.
    pub node: String,
    /// Time until its acknowledgement.
    pub ms: f64,
}

impl WaitReport {
    /// Builds the document from the leader's response about `object`.
    pub fn new(object: Option<ObjectRef>, condition: &'static str, answer: proto::WaitResponse) -> Self {
        let slowest = some(answer.slowest_node).map(|node| Slowest { node, ms: answer.slowest_ms });
        Self {
            object,
            condition,
            result: answer.result,
            head: answer.head.map(Head::from),
            generation: answer.generation,
            live: answer.live,
            expected: answer.expected,
            took_ms: answer.took_ms,
            slowest,
            missing: answer.missing,
            reasons: answer.reasons,
        }
    }
}

/// Output of `analyze`.
#[derive(Debug, PartialEq, Serialize)]
pub struct Findings {
    /// The findings, errors first.
    pub findings: Vec<Finding>,
}

/// One problem of one object.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Finding {
    /// A stable code of the form `MGxxxx`.
    pub code: String,
    /// `warning`, `error`
    pub severity: String,
    /// The object.
    pub object: ObjectRef,
    /// The field, as a path.
    pub field: Option<String>,
    /// A description of the problem.
    pub message: String,
    /// The source of the object, such as `file:line`.
    pub origin: Option<String>,
}

impl From<&object::Finding> for Finding {
    fn from(finding: &object::Finding) -> Self {
        let object = finding.object.as_ref();
        let severity = match finding.severity {
            intent::Severity::Warning => "warning",
            intent::Severity::Error => "error",
        };
        Self {
            code: finding.code.to_owned(),
            severity: severity.to_owned(),
            object: ObjectRef {
                kind: object.map(|object| object.kind.name().to_owned()).unwrap_or_default(),
                namespace: object.map(|object| object.namespace.to_string()).unwrap_or_default(),
                name: object.map(|object| object.name.to_string()).unwrap_or_default(),
            },
            field: some(finding.field.clone()),
            message: finding.message.clone(),
            origin: some(finding.origin.clone()),
        }
    }
}

impl From<proto::Finding> for Finding {
    fn from(finding: proto::Finding) -> Self {
        Self {
            code: finding.code,
            severity: finding.severity,
            object: ObjectRef { kind: finding.kind, namespace: finding.namespace, name: finding.name },
            field: some(finding.field),
            message: finding.message,
            origin: some(finding.origin),
        }
    }
}
