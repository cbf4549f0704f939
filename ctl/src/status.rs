//! `meshctl status`: shows a summary of one peer.

use std::time::Duration;

use meshgate_proto::admin::GetStatusRequest;

use crate::analyze::file_errors::once_per_file;
use crate::analyze::not_in_effect::{Checked, Subject, leader_findings_within};
use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::output::{self, Bound, Status};
use crate::screen::{Screen, note};
use crate::table::{Cell, Table, Tint, plain};
use crate::{human, kinds};

/// Half of a probe's default timeout, so that a frozen leader does not fail the probes of other peers.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);

/// Prints the status of the queried peer. The exit code says only whether it is ready, because probes rely on that.
pub async fn run(mesh: &Mesh, screen: &Screen) -> Result<Outcome, Failure> {
    screen.refuse_names("status")?;
    let answer = mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.get_status(GetStatusRequest {}).await).await?;
    let findings = leader_findings_within(mesh, LEADER_TIMEOUT).await;
    let count = findings.as_deref().map(|findings| once_per_file(findings).len());
    let mut status = Status::from(answer);
    if let Some(count) = count.filter(|_| status.is_leader) {
        status.findings = u32::try_from(count).unwrap_or(u32::MAX);
    }
    let checked = Checked::new(status, Subject::Everything, findings);
    let status = &checked.listing;
    if screen.is_document() {
        screen.document(&checked)?;
    } else {
        screen.table(&summary(status, count))?;
        if !status.bound.is_empty() {
            screen.lines(&[Vec::new()])?;
            screen.table(&sockets(&status.bound))?;
        }
        checked.notes().iter().for_each(|text| note(text));
    }
    Ok(Outcome::finding_if(!status.ready))
}

/// A two-column table of names and values. `findings` is the leader's count, because other peers always report 0.
fn summary(status: &Status, findings: Option<usize>) -> Table {
    let leader = if status.is_leader { " (leader)" } else { "" };
    let up = human::age(Duration::from_millis(status.uptime_ms));
    let ready = match (&status.not_ready_reason, status.ready) {
        (_, true) => Cell::new("yes", Tint::Good),
        (Some(reason), false) => Cell::new(format!("no: {reason}"), Tint::Bad),
        (None, false) => Cell::new("no", Tint::Bad),
    };
    let root = status.root.as_deref().map(|root| format!(" root {}", human::short_root(root)));
    let requests = &status.requests;
    let counts = format!(
        "{} ({} local, {} by tunnel, {} failed)",
        requests.total, requests.local, requests.tunnel, requests.failed
    );
    let tint = |problems: bool| if problems { Tint::Warn } else { Tint::Plain };
    let findings = match findings {
        Some(count) => Cell::new(count.to_string(), tint(count > 0)),
        None => Cell::new("unknown", Tint::Warn),
    };
    let leads = status.leader.as_deref().map_or_else(|| Cell::new("<none>", Tint::Warn), plain);
    let mut table = Table::new(&[]);
    for (fact, value) in [
        ("node", plain(format!("{}{leader}, version {}, up {up}", status.node, status.build.version))),
        ("ready", ready),
        ("head", plain(output::head_text(status.head) + &root.unwrap_or_default())),
        ("leader", leads),
        ("peers", plain(format!("{} alive", status.peers_alive))),
        ("routes", plain(status.routes.to_string())),
        ("findings", findings),
        ("requests", Cell::new(counts, tint(requests.failed > 0))),
    ] {
        table.push(vec![plain(fact), value]);
    }
    table
}

fn sockets(bound: &[Bound]) -> Table {
    let mut table = Table::new(&["GATEWAY", "PORT", "PROTOCOL", "ADDRESS", "BOUND"]);
    for socket in bound {
        let state = match &socket.error {
            Some(error) => Cell::new(format!("no: {error}"), Tint::Bad),
            None => Cell::new("yes", Tint::Good),
        };
        let port = plain(socket.port.to_string());
        table.push(vec![
            plain(kinds::respell(&socket.gateway)),
            port,
            plain(&socket.protocol),
            plain(&socket.address),
            state,
        ]);
    }
    table
}
