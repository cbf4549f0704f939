//! `meshctl mesh`: lists the pods that are labeled for the ambient mesh, and whether their traffic is protected.

use meshgate_proto::admin::ListPodsRequest;
use meshgate_proto::admin::ambient_client::AmbientClient;

use crate::connect::{MAX_RESPONSE_SIZE, Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::output::{MeshPod, MeshPods};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, clean, plain};

const COLUMNS: [&str; 6] = ["NAMESPACE", "POD", "NODE", "MODE", "CAPTURE", "ENCRYPTED"];
const MORE_COLUMNS: [&str; 3] = ["SERVICE-ACCOUNT", "PROTECTED", "PLAIN"];

/// Flags of `meshctl mesh`.
#[derive(clap::Args)]
pub struct Args {
    /// Show only pods in this namespace
    #[arg(short = 'n', long)]
    namespace: Option<String>,
    /// Show pods in all namespaces (the default)
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
}

/// Prints the labeled pods. It is a finding if any of them is not known to be captured.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let request = ListPodsRequest { namespace: args.namespace.unwrap_or_default() };
    let answer = mesh
        .call_channel(RESPONSE_TIMEOUT, async |channel| {
            AmbientClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE).list_pods(request.clone()).await
        })
        .await?;
    let listed = MeshPods::from(answer);
    match screen.format {
        Format::Json | Format::Yaml => screen.document(&listed)?,
        Format::Name => screen.names(listed.pods.iter().map(|pod| format!("pod/{}/{}", pod.namespace, pod.name)))?,
        Format::Table | Format::Wide | Format::Markdown => print(screen, &listed)?,
    }
    Ok(Outcome::finding_if(!listed.pods.iter().all(MeshPod::is_captured)))
}

fn print(screen: &Screen, listed: &MeshPods) -> Result<(), Failure> {
    if listed.pods.is_empty() {
        eprintln!("No pods are enrolled. That takes the ambient mesh, and the label meshgate.dev/mesh.");
        return Ok(());
    }
    let more: &[&'static str] = if screen.is_wide() { &MORE_COLUMNS } else { &[] };
    let mut table = Table::new(&[&COLUMNS[..], more, &["PROBLEM"][..]].concat());
    for pod in &listed.pods {
        table.push(row(pod, screen.is_wide()));
    }
    screen.table(&table)?;
    for node in listed.nodes.iter().filter(|node| node.fallbacks > 0) {
        let (name, count) = (clean(&node.node), node.fallbacks);
        eprintln!("{name}: unencrypted connections while no peer was serving: {count}. ENCRYPTED leaves them out.");
    }
    Ok(())
}

fn row(pod: &MeshPod, wide: bool) -> Vec<Cell> {
    let capture = match pod.capture.as_str() {
        "captured" => Tint::Good,
        "unknown" => Tint::Warn,
        _ => Tint::Bad,
    };
    let encrypted = match pod.encrypted_percent {
        Some(percent) => Cell::new(format!("{percent}%"), if percent == 100 { Tint::Good } else { Tint::Warn }),
        None => plain(""),
    };
    let mut cells = Vec::from([&pod.namespace, &pod.name, &pod.node, &pod.mode].map(plain));
    cells.extend([Cell::new(&pod.capture, capture), encrypted]);
    if wide {
        cells.extend([plain(&pod.service_account), plain(pod.protected.to_string()), plain(pod.plain.to_string())]);
    }
    cells.push(plain(pod.problem.as_deref().unwrap_or_default()));
    cells
}
