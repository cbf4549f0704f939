//! `meshctl mesh`: lists the pods that are labeled for the ambient mesh, and whether their traffic is protected.

mod plaintext;

use std::time::Duration;

use meshgate_proto::admin::ambient_client::AmbientClient;
use meshgate_proto::admin::nodes_client::NodesClient;
use meshgate_proto::admin::{ListNodesRequest, ListNodesResponse, ListPodsRequest};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::connect::{MAX_RESPONSE_SIZE, Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::kinds;
use crate::listing::{self, Listing, Row, Scope, View, Watch};
use crate::missing::Missing;
use crate::output::{MeshPod, MeshPods, PluginState, UnprotectedNode};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, clean, plain};

const COLUMNS: [&str; 5] = ["POD", "NODE", "MODE", "CAPTURE", "ENCRYPTED"];
const MORE_COLUMNS: [&str; 3] = ["SERVICE-ACCOUNT", "PROTECTED", "PLAIN"];

/// Flags of `meshctl mesh`.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    scope: Scope,
    /// List each plain-text caller of permissive pods, and exit with 1 if strict mode may refuse one
    #[arg(long)]
    plaintext: bool,
    /// Count only the plain-text callers of this last period, and open connections [default: all that are recorded, for up to 24h]
    #[arg(long, value_name = "DURATION", value_parser = plaintext::parse_since)]
    since: Option<Duration>,
    #[command(flatten)]
    watch: Watch,
}

/// Prints the labeled pods. It is a finding if any of them is not known to be captured, if strict pods could start
/// unprotected, or if the given namespace has none.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let namespace = args.scope.namespace.unwrap_or_default();
    let pods = async || list(mesh, &namespace, args.since).await;
    if args.plaintext {
        listing::show(screen, args.watch, async || pods().await.map(plaintext::Callers)).await
    } else {
        listing::show(screen, args.watch, pods).await
    }
}

/// The labeled pods of a namespace, or of all if it is empty, with their plain-text callers of the last `since`.
pub async fn list(mesh: &Mesh, namespace: &str, since: Option<Duration>) -> Result<MeshPods, Failure> {
    let ask = async |channel: Channel| {
        let mut ambient = AmbientClient::new(channel.clone()).max_decoding_message_size(MAX_RESPONSE_SIZE);
        let (pods, nodes, callers) = tokio::try_join!(
            ambient.list_pods(ListPodsRequest { namespace: namespace.to_owned() }),
            list_nodes(channel.clone()),
            plaintext::list(channel, namespace, since),
        )?;
        Ok(Response::new(MeshPods::from(pods.into_inner()).with_nodes(nodes).with_callers(callers)))
    };
    let pods = mesh.call_channel(RESPONSE_TIMEOUT, ask).await?;
    Ok(MeshPods { namespace: (!namespace.is_empty()).then(|| namespace.to_owned()), ..pods })
}

/// An older peer lists none.
async fn list_nodes(channel: Channel) -> Result<ListNodesResponse, Status> {
    let mut client = NodesClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
    match client.list_nodes(ListNodesRequest::default()).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(ListNodesResponse::default()),
        response => response.map(Response::into_inner),
    }
}

impl Listing for MeshPods {
    fn view(&self, screen: &Screen) -> View {
        let unprotected = unprotected_notes(&self.unprotected_nodes);
        if self.pods.is_empty() {
            return View { notes: unprotected.chain([empty_note(self)]).collect(), ..View::default() };
        }
        let more: &[&'static str] = if screen.is_wide() { &MORE_COLUMNS } else { &[] };
        let notes = self.nodes.iter().filter(|node| node.fallbacks > 0).map(|node| {
            let (name, count) = (&node.node, node.fallbacks);
            format!("{name}: unencrypted connections while no peer was serving: {count}. ENCRYPTED leaves them out.")
        });
        let has_callers = self.pods.iter().any(|pod| pod.plaintext.is_some());
        let last: &[&'static str] = if has_callers { &["PLAINTEXT-FROM", "PROBLEM"] } else { &["PROBLEM"] };
        View {
            table: Table::new(&[&COLUMNS[..], more, last].concat()),
            rows: self.pods.iter().map(|pod| row(pod, screen.is_wide(), has_callers)).collect(),
            notes: unprotected.chain(notes).chain(plaintext::warnings(self)).collect(),
        }
    }

    fn missing(&self) -> &[Missing] {
        &self.missing
    }

    fn outcome(&self) -> Outcome {
        let has_strict = self.pods.iter().any(|pod| pod.mode == "strict");
        let is_exposed = has_strict && self.unprotected_nodes.iter().any(|node| node.plugin == PluginState::Missing);
        let is_empty = self.namespace.is_some() && self.pods.is_empty();
        Outcome::finding_if(is_exposed || is_empty || !self.pods.iter().all(MeshPod::is_captured))
    }
}

/// A misspelt namespace looks like one without enrolled pods.
fn empty_note(mesh: &MeshPods) -> String {
    let place = mesh.namespace.as_ref().map(|name| format!(" in the namespace {}. Check its name", clean(name)));
    let place = place.unwrap_or_default();
    format!("No pods are enrolled{place}. Enrollment takes the ambient mesh, and the label meshgate.dev/mesh.")
}

/// With an older container runtime every node is `chained`, so those share a note.
fn unprotected_notes(nodes: &[UnprotectedNode]) -> impl Iterator<Item = String> {
    let (chained, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.plugin == PluginState::Chained);
    let after_reboot = (!chained.is_empty()).then(|| {
        format!("Nodes on which pods can start unprotected after a reboot: {}. Run meshctl doctor.", chained.len())
    });
    let note =
        |node: &UnprotectedNode| format!("{}: new pods start unprotected: {}", clean(&node.node), clean(&node.cause));
    others.into_iter().map(note).chain(after_reboot)
}

fn row(pod: &MeshPod, wide: bool, has_callers: bool) -> Row {
    let capture = match pod.capture.as_str() {
        "captured" if pod.problem.is_none() => Tint::Good,
        "captured" | "unknown" => Tint::Warn,
        _ => Tint::Bad,
    };
    let encrypted = match pod.encrypted_percent {
        Some(percent) => Cell::new(format!("{percent}%"), if percent == 100 { Tint::Good } else { Tint::Warn }),
        None => plain(""),
    };
    let name = kinds::reference("Pod", &pod.namespace, &pod.name);
    let mut cells = Vec::from([&name, &pod.node, &pod.mode].map(plain));
    cells.extend([Cell::new(&pod.capture, capture), encrypted]);
    if wide {
        let account = kinds::reference("ServiceAccount", &pod.namespace, &pod.service_account);
        cells.extend([plain(account), plain(pod.protected.to_string()), plain(pod.plain.to_string())]);
    }
    cells.extend(has_callers.then(|| pod.plaintext.as_ref().map_or_else(|| plain(""), plaintext::summary)));
    cells.push(plain(pod.problem.as_deref().unwrap_or_default()));
    Row::new(name.clone(), name, cells)
}

#[cfg(test)]
mod tests {
    use meshgate_proto::admin::{ListPodsResponse, NodeStatus};

    use super::*;

    #[test]
    fn nodes_that_a_reboot_leaves_unprotected_share_a_note() {
        let mut response = ListNodesResponse::default();
        for plugin in ["chained", "durable", "missing", "chained"] {
            let mut node = NodeStatus::default();
            node.plugin = plugin.to_owned();
            response.nodes.push(node);
        }
        let pods = MeshPods::from(ListPodsResponse::default()).with_nodes(response);
        let notes = Vec::from_iter(unprotected_notes(&pods.unprotected_nodes));
        assert!(notes.len() == 2 && notes[1].contains("after a reboot: 2."), "{notes:?}");
    }
}
