//! Collects what the peers know: versions, the result of `doctor`, the admin API's listings, and each node's metrics
//! and configuration.

use std::pin::pin;

use futures_util::StreamExt;
use meshgate_proto::admin as proto;
use serde::Serialize;
use tonic::{Response, Status};

use super::archive::Archive;
use crate::doctor::peer::{self, Peer};
use crate::doctor::report::Report;
use crate::table::{Table, plain};

/// Nodes whose metrics are fetched at a time.
const CONCURRENCY: usize = 4;

pub(super) fn versions(peer: Option<&Peer>, archive: &Archive) {
    let mut table = Table::new(&[]);
    table.push(vec![plain("meshctl"), plain(meshgate_version::FULL_VERSION)]);
    for member in peer.iter().flat_map(|peer| &peer.members) {
        table.push(vec![plain(&member.node), plain(&member.version)]);
    }
    archive.add_text(&["versions.txt"], &table.render(false, false));
}

pub(super) fn doctor(mut report: Report, archive: &Archive) {
    for detail in report.checks.iter_mut().flat_map(|check| &mut check.details) {
        *detail = archive.redactor.message(detail);
    }
    let mut text = String::new();
    for line in report.lines(true) {
        text += &Vec::from_iter(line.iter().map(|cell| cell.paint(false))).join(" ");
        text.push('\n');
    }
    archive.add_text(&["doctor.txt"], &text);
    match serde_json::to_string_pretty(&report) {
        Ok(json) => archive.add_text(&["doctor.json"], &json),
        Err(error) => archive.note_missing("doctor.json", &error.to_string()),
    }
}

pub(super) async fn collect(peer: &Peer, archive: &Archive) {
    archive.add_document(&["mesh", "status.json"], Ok::<_, String>(&peer.status));
    archive.add_document(&["mesh", "peers.json"], Ok::<_, String>(&peer.members));
    let to = (peer, archive);
    add(to, "leader.json", peer.admin().get_leader(proto::GetLeaderRequest {})).await;
    add(to, "verify.json", peer.admin().verify(proto::VerifyRequest {})).await;
    add(to, "routes.json", peer.admin().list_routes(proto::ListRoutesRequest::default())).await;
    add(to, "findings.json", peer.admin().list_findings(proto::ListFindingsRequest::default())).await;
    add(to, "ambient.json", peer.ambient().list_pods(proto::ListPodsRequest::default())).await;
    add(to, "gateways.json", peer.inspect().list_gateways(proto::ListGatewaysRequest::default())).await;
    add(to, "endpoints.json", peer.inspect().list_endpoints(proto::ListEndpointsRequest::default())).await;
    add(to, "certificates.json", peer.inspect().list_certificates(proto::ListCertificatesRequest {})).await;
    add(to, "tunnels.json", peer.inspect().list_tunnels(proto::ListTunnelsRequest {})).await;
    add(to, "edits.json", peer.inspect().list_edits(proto::ListEditsRequest {})).await;

    let mut nodes = pin!(peer::each_node(peer.members.iter(), CONCURRENCY, move |node| peer.diagnostics(node)));
    while let Some((node, result)) = nodes.next().await {
        match result {
            Ok(found) => {
                // Labels hold only names, and the peer has removed the credentials from its configuration.
                archive.add_text(&["nodes", node, "metrics.txt"], &found.metrics);
                let configuration = archive.redactor.without_urls_and_pem(&found.configuration);
                archive.add_text(&["nodes", node, "configuration.yaml"], &configuration);
            }
            Err(unanswered) => {
                archive.note_missing(&format!("nodes/{node}"), &format!("it {}", unanswered.about(node).problem));
            }
        }
    }
}

async fn add<T: Serialize>(
    (peer, archive): (&Peer, &Archive),
    file: &str,
    call: impl Future<Output = Result<Response<T>, Status>>,
) {
    let document = peer.ask(call).await.and_then(|it| serde_json::to_value(it).map_err(|error| error.to_string()));
    let missing = document.iter().flat_map(|document| crate::doctor::cluster::items(document, "/missing"));
    for node in missing {
        let text = |key: &str| node[key].as_str().unwrap_or_default();
        archive.note_missing(&format!("part of mesh/{file}"), &format!("{} {}", text("node"), text("problem")));
    }
    archive.add_document(&["mesh", file], document);
}
