//! The list of checks, their results, and how those are printed.

use meshgate_proto::admin::MissingNode;
use meshgate_wire::causes::EFFECT;
use serde::Serialize;

use crate::failure::Outcome;
use crate::table::{Cell, Tint, plain};
use crate::{human, program};

/// Details that are printed for a check without `-o wide`.
const SHOWN_DETAILS: usize = 8;
/// Details that are kept for one kind of problem.
pub(super) const MAX_DETAILS: usize = 500;
/// The column at which advice is wrapped.
const WIDTH: usize = 120;
/// The width of the status column, with its indentation.
const INDENT: usize = 10;

/// Identifies a check: its stable ID, its group, and its subject.
#[derive(Clone, Copy)]
pub(super) struct Topic(&'static str, &'static str, &'static str);

/// In the order in which they are printed.
const GROUPS: [&str; 5] = ["Cluster", "Mesh", "Configuration", "Network", "Nodes"];

pub(super) const API_SERVER: Topic = Topic("api-server", "Cluster", "the cluster");
pub(super) const GATEWAY_CRDS: Topic = Topic("gateway-api-crds", "Cluster", "the Gateway API CRDs");
pub(super) const OWN_CRDS: Topic = Topic("meshgate-crds", "Cluster", "meshgate's CRDs");
pub(super) const PERMISSIONS: Topic = Topic("permissions", "Cluster", "permissions");
pub(super) const WORKLOADS: Topic = Topic("workloads", "Cluster", "workloads");
pub(super) const NODES: Topic = Topic("nodes", "Cluster", "the peer of each node");
pub(super) const ADMIN_API: Topic = Topic("admin-api", "Mesh", "the admin API");
pub(super) const PEERS: Topic = Topic("peers", "Mesh", "the peers' state");
pub(super) const LEADER: Topic = Topic("leader", "Mesh", "the leader");
pub(super) const AGREEMENT: Topic = Topic("agreement", "Mesh", "agreement on the configuration");
pub(super) const VERSIONS: Topic = Topic("versions", "Mesh", "versions");
pub(super) const CLOCKS: Topic = Topic("clocks", "Mesh", "clocks");
pub(super) const CLASSES: Topic = Topic("classes", "Configuration", "classes");
pub(super) const FINDINGS: Topic = Topic("findings", "Configuration", "findings");
pub(super) const FOREIGN_POLICIES: Topic = Topic("foreign-policies", "Configuration", "policies of other gateways");
pub(super) const CERTIFICATES: Topic = Topic("certificates", "Configuration", "certificates");
pub(super) const ISSUER: Topic = Topic("issuer", "Configuration", "the mesh's issuer");
pub(super) const ADDRESSES: Topic = Topic("addresses", "Network", "Gateway addresses");
pub(super) const LOAD_BALANCERS: Topic = Topic("load-balancers", "Network", "load balancers");
pub(super) const POD_NETWORK: Topic = Topic("pod-network", "Network", "the pod network");
pub(super) const LISTENERS: Topic = Topic("listeners", "Network", "listeners");
pub(super) const ROUTES: Topic = Topic("routes", "Network", "failing routes");
pub(super) const TUNNELS: Topic = Topic("tunnels", "Network", "tunnels");
pub(super) const SOCKET_BUFFERS: Topic = Topic("socket-buffers", "Nodes", "socket buffers");
pub(super) const KERNEL: Topic = Topic("kernel", "Nodes", "the kernel");
pub(super) const CNI_PLUGIN: Topic = Topic("cni-plugin", "Nodes", "the CNI plugin");

pub(super) const NEED_CLUSTER: &[Topic] =
    &[GATEWAY_CRDS, OWN_CRDS, PERMISSIONS, WORKLOADS, NODES, CLASSES, ADDRESSES, LOAD_BALANCERS, POD_NETWORK, ISSUER];
pub(super) const NEED_PEER: &[Topic] = &[
    PEERS,
    LEADER,
    AGREEMENT,
    VERSIONS,
    CLOCKS,
    FINDINGS,
    LISTENERS,
    CERTIFICATES,
    TUNNELS,
    SOCKET_BUFFERS,
    KERNEL,
    CNI_PLUGIN,
];

/// The result of a check, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// Nothing is wrong.
    Ok,
    /// The check could not run, or does not apply.
    Skipped,
    /// It works, but needs attention.
    Warning,
    /// Something does not work.
    Failed,
}

/// One check and its result.
#[derive(Debug, Serialize)]
pub struct Check {
    /// A stable name, such as `permissions`.
    pub id: &'static str,
    /// The heading that it is printed under.
    pub group: &'static str,
    /// The worst of its problems.
    pub status: Status,
    /// One line. It holds names and numbers, but no message of a peer or of kubectl.
    pub summary: String,
    /// The objects or nodes concerned, with the messages about them.
    pub details: Vec<String>,
    /// What to do, for each kind of problem.
    pub advice: Vec<String>,
    /// It was skipped although it applies, because a request failed.
    pub could_not_run: bool,
    #[serde(skip)]
    subject: &'static str,
}

impl Check {
    pub(super) fn new(Topic(id, group, subject): Topic) -> Self {
        let (summary, details, advice) = Default::default();
        Self { id, group, status: Status::Ok, summary, details, advice, could_not_run: false, subject }
    }

    /// Sets the summary that applies if there is no problem.
    pub(super) fn passes(mut self, summary: impl Into<String>) -> Self {
        if self.status == Status::Ok {
            self.summary = program::hint(&summary.into());
        }
        self
    }

    /// Adds a kind of problem, unless `details` is empty. Add the worst first.
    pub(super) fn problem(
        mut self,
        status: Status,
        summary: impl Into<String>,
        mut details: Vec<String>,
        advice: impl Into<String>,
    ) -> Self {
        if details.is_empty() {
            return self;
        }
        if details.len() > MAX_DETAILS {
            let rest = details.len() - MAX_DETAILS;
            details.truncate(MAX_DETAILS);
            details.push(format!("and {rest} more"));
        }
        let summary = program::hint(&summary.into());
        self.summary = if self.status == Status::Ok { summary } else { format!("{}; {summary}", self.summary) };
        self.status = self.status.max(status);
        self.details.extend(details);
        self.advice.push(program::hint(&advice.into()));
        self
    }

    /// Adds to the summary how far the result goes, whatever it is.
    pub(super) fn with_scope(self, scope: &str) -> Self {
        Self { summary: format!("{}; {scope}", self.summary), ..self }
    }

    /// Adds details that are no problem.
    pub(super) fn notes(mut self, notes: impl IntoIterator<Item = String>) -> Self {
        self.details.extend(notes.into_iter().take(MAX_DETAILS));
        self
    }

    /// Warns that the result does not cover these nodes.
    pub(super) fn without(self, missing: &[MissingNode]) -> Self {
        let summary = format!("{} could not be checked on {}", self.subject, human::count(missing.len(), "node"));
        self.problem(
            Status::Warning,
            summary,
            missing.iter().map(|missing| format!("{} {}", missing.node, missing.problem)).collect(),
            "Bring back the peers that are unreachable and upgrade older ones, then run this again.",
        )
    }

    /// Skips the check for a reason in meshctl's own words.
    pub(super) fn skipped(self, reason: &str) -> Self {
        Self { status: Status::Skipped, summary: format!("{}: {reason}", self.subject), ..self }
    }

    /// Skips the check because a request failed with `error`.
    pub(super) fn unreadable(self, error: impl ToString) -> Self {
        Self { could_not_run: true, ..self.skipped("could not be checked").notes([error.to_string()]) }
    }
}

pub(super) fn skip_all(topics: &[Topic], reason: &str) -> Vec<Check> {
    topics.iter().map(|&topic| Check::new(topic).skipped(reason)).collect()
}

/// Output of `doctor`.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Whether no check failed, and every check that applies could run.
    pub ok: bool,
    /// Every check, by group.
    pub checks: Vec<Check>,
}

impl Report {
    pub(super) fn new(mut checks: Vec<Check>) -> Self {
        checks.sort_by_key(|check| GROUPS.iter().position(|group| *group == check.group));
        Self { ok: checks.iter().all(|check| check.status != Status::Failed && !check.could_not_run), checks }
    }

    /// A failure is a finding even if other checks could not run.
    pub(super) fn outcome(&self) -> Outcome {
        match self.checks.iter().any(|check| check.status == Status::Failed) {
            true => Outcome::Finding,
            false if self.ok => Outcome::Success,
            false => Outcome::Incomplete,
        }
    }

    /// The report as text. `wide` shows all details.
    pub fn lines(&self, wide: bool) -> Vec<Vec<Cell>> {
        let mut lines = Vec::new();
        for group in self.checks.chunk_by(|a, b| a.group == b.group) {
            lines.push(vec![plain(group[0].group)]);
            lines.extend(group.iter().flat_map(|check| check_lines(check, wide)));
            lines.push(Vec::new());
        }
        let count = |status| self.checks.iter().filter(|check| check.status == status).count();
        let unknown = self.checks.iter().filter(|check| check.could_not_run).count();
        let (ok, failed, skipped) = (count(Status::Ok), count(Status::Failed), count(Status::Skipped) - unknown);
        let mut total =
            format!("{ok} ok, {}, {failed} failed, {skipped} skipped", human::count(count(Status::Warning), "warning"));
        if unknown > 0 {
            total += &format!(", {unknown} could not run");
        }
        lines.push(vec![Cell::new(total, if self.ok { Tint::Good } else { Tint::Bad })]);
        lines
    }
}

fn check_lines(check: &Check, wide: bool) -> Vec<Vec<Cell>> {
    let (word, tint) = match check.status {
        Status::Ok => ("ok", Tint::Good),
        Status::Skipped if check.could_not_run => ("unknown", Tint::Bad),
        Status::Skipped => ("skipped", Tint::Plain),
        Status::Warning => ("warning", Tint::Warn),
        Status::Failed => ("failed", Tint::Bad),
    };
    let mut lines = vec![vec![Cell::new(format!("{:INDENT$}", format!("  {word}")), tint), plain(&check.summary)]];
    let shown = if wide { check.details.len() } else { check.details.len().min(SHOWN_DETAILS) };
    let mut below: Vec<String> = check.details[..shown].iter().map(|detail| bullet(detail)).collect();
    if shown < check.details.len() {
        below.push(format!("- and {} more; -o wide shows them", check.details.len() - shown));
    }
    below.extend(check.advice.iter().flat_map(|advice| wrap(&format!("To fix: {advice}"))));
    lines.extend(below.iter().map(|text| vec![plain(" ".repeat(INDENT)), plain(text)]));
    lines
}

/// The effect of the detail above has its own mark.
fn bullet(detail: &str) -> String {
    if detail.starts_with(EFFECT) { detail.to_owned() } else { format!("- {detail}") }
}

/// Breaks text at spaces. A command in backticks stays on one line, so that it can be copied.
fn wrap(text: &str) -> Vec<String> {
    let mut in_command = false;
    let words = text.split(|c| {
        in_command ^= c == '`';
        c == ' ' && !in_command
    });
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if INDENT + line.len() + word.len() + 2 <= WIDTH => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
