//! The plain-text callers in `meshctl mesh`: a summary for each pod, and the rows of `--plaintext`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshgate_proto::admin::plaintext_client::PlaintextClient;
use meshgate_proto::admin::{ListCallersRequest, ListCallersResponse};
use serde::Serialize;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::connect::MAX_RESPONSE_SIZE;
use crate::failure::Outcome;
use crate::flags::parse_duration;
use crate::listing::{Listing, Row, View};
use crate::missing::Missing;
use crate::output::{MeshPod, MeshPods, Plaintext, PlaintextCaller};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, plain};
use crate::{human, kinds};

const COLUMNS: [&str; 7] = ["POD", "PORT", "CALLER", "ADDRESS", "IF-STRICT", "OPEN", "LAST-SEEN"];

/// How long pods remember a caller.
const MAX_SINCE: Duration = Duration::from_secs(24 * 3600);

/// The most callers that a summary names.
const MAX_NAMED: usize = 2;

pub(super) fn parse_since(text: &str) -> Result<Duration, String> {
    let since = parse_duration(text)?;
    if since > MAX_SINCE { Err("pods remember their callers for at most 24h".to_owned()) } else { Ok(since) }
}

/// `None` from an older peer.
pub(super) async fn list(
    channel: Channel,
    namespace: &str,
    since: Option<Duration>,
) -> Result<Option<ListCallersResponse>, Status> {
    let mut request = ListCallersRequest::default();
    request.namespace = namespace.to_owned();
    request.since_seconds = since.map(|since| since.as_secs());
    match PlaintextClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE).list_callers(request).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        response => Ok(Some(response?.into_inner())),
    }
}

/// The callers that a strict pod would refuse.
pub(super) fn summary(plaintext: &Plaintext) -> Cell {
    if plaintext.is_ready_for_strict() {
        return Cell::new("none", Tint::Good);
    }
    let refused = plaintext.callers.iter().filter(|caller| caller.is_refused());
    let names = BTreeSet::from_iter(refused.map(|caller| caller.name.as_ref().unwrap_or(&caller.address)));
    let mut parts = Vec::from_iter(names.iter().take(MAX_NAMED).map(|name| (*name).clone()));
    parts.extend((names.len() > MAX_NAMED).then(|| format!("+{}", names.len() - MAX_NAMED)));
    parts.extend(plaintext.problem.as_ref().map(|_| "unknown".to_owned()));
    Cell::new(parts.join(","), Tint::Warn)
}

/// One line for each reason why callers may be missing.
pub(super) fn warnings(mesh: &MeshPods) -> Vec<String> {
    let mut by_problem: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for pod in &mesh.pods {
        if let Some(problem) = pod.plaintext.as_ref().and_then(|it| it.problem.as_deref()) {
            by_problem.entry(problem).or_default().push(name(pod));
        }
    }
    let lines = by_problem.iter().map(|(problem, pods)| {
        let pods = human::some_of(&Vec::from_iter(pods.iter().map(String::as_str)));
        format!("warning: {pods} may have plain-text callers that are not shown: {problem}")
    });
    lines.collect()
}

fn name(pod: &MeshPod) -> String {
    kinds::reference("Pod", &pod.namespace, &pod.name)
}

/// The document of `meshctl mesh`, shown with a row for each caller.
#[derive(PartialEq, Serialize)]
#[serde(transparent)]
pub(super) struct Callers(pub MeshPods);

impl Listing for Callers {
    fn view(&self, _: &Screen) -> View {
        let pods = &self.0.pods;
        let mut view = View { table: Table::new(&COLUMNS), rows: Vec::new(), notes: warnings(&self.0) };
        for pod in pods {
            view.rows.extend(pod.plaintext.iter().flat_map(|it| &it.callers).map(|caller| row(pod, caller)));
        }
        if pods.is_empty() {
            view.notes.push(super::empty_note(&self.0));
        } else if !pods.iter().all(MeshPod::is_captured) {
            view.notes.push("warning: some pods are not captured; `meshctl mesh` lists them".to_owned());
        } else if self.outcome() == Outcome::Success {
            view.notes.push("No caller was seen that strict mode would refuse.".to_owned());
        }
        view
    }

    fn missing(&self) -> &[Missing] {
        &self.0.missing
    }

    fn outcome(&self) -> Outcome {
        Outcome::finding_if(self.0.pods.is_empty() || !self.0.pods.iter().all(MeshPod::is_ready_for_strict))
    }
}

fn row(pod: &MeshPod, caller: &PlaintextCaller) -> Row {
    let name = name(pod);
    let port = format!("{}/{}", caller.port, caller.protocol);
    let key = format!("{name} {port} {}", caller.address);
    let cells = vec![
        plain(&name),
        plain(port),
        plain(caller.name.as_deref().unwrap_or_default()),
        plain(&caller.address),
        Cell::new(&caller.if_strict, if caller.is_refused() { Tint::Bad } else { Tint::Plain }),
    ];
    let mut row = Row::new(name, key, cells);
    // These change all the time, which `--watch` must not print.
    row.cells.push(plain(caller.open_connections.to_string()));
    row.cells.push(plain(human::age(Duration::from_secs(caller.age_seconds))));
    row
}
