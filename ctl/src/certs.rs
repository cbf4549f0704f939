//! `meshctl certs`: lists the certificates that the peers serve, present or trust, and when they expire.

use std::time::Duration;

use jiff::Timestamp;
use meshgate_proto::admin::{self as proto, ListCertificatesRequest, ListPeersRequest};

use crate::analyze::not_in_effect::{Checked, Subject, leader_findings};
use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::listing::{self, Listing, Row, View, Watch};
use crate::missing::Missing;
use crate::output::{Certificate, Certificates};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, plain};
use crate::{human, kinds};

const COLUMNS: [&str; 5] = ["KIND", "NAME", "EXPIRES-IN", "NOT-AFTER", "NODES"];
const MORE_COLUMNS: [&str; 5] = ["NOT-BEFORE", "SERIAL", "SUBJECT", "ISSUER", "NAMES"];
const KINDS: [&str; 8] =
    ["node", "leader", "mesh_ca", "workload", "listener", "client_ca", "backend_ca", "backend_client"];
/// The kinds that the mesh issues itself, so that no manifest declares them.
const ISSUED_KINDS: [&str; 4] = ["node", "leader", "mesh_ca", "workload"];
/// A terminal of fewer columns has no room for NOT-AFTER.
const FULL_WIDTH: usize = 100;
/// A certificate is highlighted if less than this is left, and also less than a sixth of its lifetime.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 86_400);

/// Flags of `meshctl certs`.
#[derive(clap::Args)]
pub struct Args {
    /// Show only certificates with this use
    #[arg(long, value_parser = KINDS)]
    kind: Option<String>,
    #[command(flatten)]
    watch: Watch,
}

/// Prints the certificates, starting with the one that expires first. It is a finding if one is expired or unusable.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let fetch = async || {
        let asked = mesh.inspect(async |mut peer| peer.list_certificates(ListCertificatesRequest {}).await).await;
        let mut response = match asked {
            Err(Failure::Older(_)) => from_older_peer(mesh).await?,
            result => result?,
        };
        response.certificates.retain(|it| args.kind.as_ref().is_none_or(|kind| *kind == it.kind));
        let checked = Checked::new(Certificates::from(response), Subject::Certificates, leader_findings(mesh).await);
        Ok(checked.filter(|_| args.kind.as_deref().is_none_or(|kind| !ISSUED_KINDS.contains(&kind))))
    };
    listing::show(screen, args.watch, fetch).await
}

/// The expiry of the nodes' certificates, which is all that an older peer tells.
async fn from_older_peer(mesh: &Mesh) -> Result<proto::ListCertificatesResponse, Failure> {
    let mut listed = mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_peers(ListPeersRequest {}).await).await?;
    listed.peers.sort_by_key(|peer| peer.certificate_not_after);
    let certificate = |peer: &proto::Peer| proto::CertificateInfo {
        kind: "node".to_owned(),
        name: peer.node.clone(),
        not_after: peer.certificate_not_after,
        nodes: vec![peer.node.clone()],
        ..proto::CertificateInfo::default()
    };
    let missing = |peer: &proto::Peer| proto::MissingNode {
        node: peer.node.clone(),
        problem: "runs an older version: it shows only when the nodes' certificates expire".to_owned(),
    };
    Ok(proto::ListCertificatesResponse {
        certificates: listed.peers.iter().filter(|peer| peer.certificate_not_after != 0).map(certificate).collect(),
        missing: listed.peers.iter().filter(|peer| peer.self_).map(missing).collect(),
    })
}

impl Listing for Certificates {
    fn view(&self, screen: &Screen) -> View {
        let more: &[&'static str] = if screen.is_wide() { &MORE_COLUMNS } else { &[] };
        let now = Timestamp::now();
        let mut table = Table::new(&[&COLUMNS[..], more].concat());
        if screen.fit_width().is_some_and(|width| width < FULL_WIDTH) {
            table.hide(&["NOT-AFTER"]);
        }
        View {
            table,
            rows: self.certificates.iter().map(|certificate| row(certificate, screen.is_wide(), now)).collect(),
            notes: Vec::from_iter(self.certificates.is_empty().then(|| "No certificates.".to_owned())),
        }
    }

    fn missing(&self) -> &[Missing] {
        &self.missing
    }

    fn outcome(&self) -> Outcome {
        let now = Timestamp::now();
        Outcome::finding_if(self.certificates.iter().filter_map(|it| it.not_after).any(|expiry| expiry <= now))
    }
}

fn row(certificate: &Certificate, wide: bool, now: Timestamp) -> Row {
    let text = |text: &Option<String>| plain(text.as_deref().unwrap_or_default());
    let time = |time: Option<Timestamp>| text(&time.map(|time| time.to_string()));
    let name = object(&certificate.kind, &certificate.name);
    let nodes = match certificate.nodes.len() {
        count if count > 1 && !wide => count.to_string(),
        _ => certificate.nodes.join(","),
    };
    let mut cells = vec![
        plain(&certificate.kind),
        plain(&name),
        time_left(certificate, now),
        time(certificate.not_after),
        plain(nodes),
    ];
    if wide {
        cells.push(time(certificate.not_before));
        cells.extend([&certificate.serial, &certificate.subject, &certificate.issuer].map(text));
        cells.push(plain(certificate.names.join(",")));
    }
    let key = format!("{} {name} {:?} {:?}", certificate.kind, certificate.serial, certificate.not_after);
    Row { name, key, state: certificate.nodes.join(","), cells }
}

/// The object that a certificate belongs to or comes from.
pub fn object(kind: &str, name: &str) -> String {
    let kind = match kind {
        "node" | "leader" => "peer",
        "workload" => "ServiceAccount",
        "listener" | "backend_client" => "Secret",
        _ => return name.to_owned(),
    };
    kinds::reference(kind, "", name)
}

fn time_left(certificate: &Certificate, now: Timestamp) -> Cell {
    let (Some(not_before), Some(not_after)) = (certificate.not_before, certificate.not_after.filter(|it| *it > now))
    else {
        return human::certificate(certificate.not_after, now);
    };
    let left = human::since(now, not_after);
    let is_soon = left < EXPIRES_SOON.min(human::since(not_before, not_after) / 6);
    Cell::new(human::age(left), if is_soon { Tint::Warn } else { Tint::Plain })
}
