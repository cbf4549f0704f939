//! `meshctl peers`: lists the peers with their state, configuration revision and tunnel health.

use jiff::Timestamp;
use meshgate_proto::admin::ListPeersRequest;

use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::human;
use crate::listing::{self, Listing, Row, View, Watch};
use crate::output::{self, Peer, Peers, Tunnel};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, plain};

const COLUMNS: [&str; 13] =
    ["NODE", "READY", "STATE", "VERSION", "HEAD", "ROOT", "LAG", "TUNNEL", "LOSS", "RTT", "MTU", "GSO", "CERT"];
const MORE_COLUMNS: [&str; 5] = ["LEADER", "ROLES", "ADDRESS", "INSTANCE", "CA"];

/// Prints the peers known to the queried peer.
pub async fn run(mesh: &Mesh, screen: &Screen, watch: Watch) -> Result<Outcome, Failure> {
    let fetch = async || {
        mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_peers(ListPeersRequest {}).await).await.map(Peers::from)
    };
    listing::show(screen, watch, fetch).await
}

impl Listing for Peers {
    fn view(&self, screen: &Screen) -> View {
        let more: &[&'static str] = if screen.is_wide() { &MORE_COLUMNS } else { &[] };
        let now = Timestamp::now();
        let mut table = Table::new(&[&COLUMNS[..], more].concat());
        table.hide(&["ROOT", "GSO"]);
        View {
            table,
            rows: self.peers.iter().map(|peer| row(peer, screen.is_wide(), now)).collect(),
            notes: Vec::new(),
        }
    }
}

fn row(peer: &Peer, wide: bool, now: Timestamp) -> Row {
    let mut cells = cells(peer, now);
    if wide {
        cells.extend([plain(yes(peer.leader)), plain(peer.roles.join(",")), plain(&peer.address)]);
        cells.extend([plain(&peer.instance), authorities(peer)]);
    }
    // A tunnel's loss and round-trip time change all the time.
    let tunnel = peer.tunnel.as_ref().map(|tunnel| (&tunnel.transport, tunnel.mtu));
    let trust = (peer.certificate_not_after, &peer.authorities, peer.settled);
    let state = (&peer.instance, peer.ready, &peer.state, peer.head, peer.lag, peer.leader, tunnel, trust);
    Row { name: format!("peer/{}", peer.node), key: peer.node.clone(), state: format!("{state:?}"), cells }
}

fn cells(peer: &Peer, now: Timestamp) -> Vec<Cell> {
    let ready = if peer.ready { Tint::Good } else { Tint::Bad };
    let state = match peer.state.as_str() {
        "serving" => Tint::Good,
        "unreachable" => Tint::Bad,
        _ => Tint::Warn,
    };
    let lag = if peer.lag == 0 { Tint::Plain } else { Tint::Warn };
    let mut cells = vec![
        plain(&peer.node),
        Cell::new(yes(peer.ready), ready),
        Cell::new(&peer.state, state),
        plain(&peer.build.version),
        plain(output::head_text(peer.head)),
        plain(human::short_root(peer.root.as_deref().unwrap_or_default())),
        Cell::new(peer.lag.to_string(), lag),
    ];
    cells.extend(tunnel(peer.tunnel.as_ref()));
    cells.push(human::certificate(peer.certificate_not_after, now));
    cells
}

/// The TUNNEL, LOSS, RTT, MTU and GSO columns. `!` marks a peer that is not reachable over QUIC.
fn tunnel(tunnel: Option<&Tunnel>) -> [Cell; 5] {
    let Some(tunnel) = tunnel else { return std::array::from_fn(|_| plain("")) };
    let transport = match tunnel.transport.as_str() {
        "quic" => plain(format!("{} quic", tunnel.connections)),
        "none" => Cell::new("none!", Tint::Bad),
        other => Cell::new(format!("{} {other}!", tunnel.connections), Tint::Warn),
    };
    if tunnel.transport == "none" {
        return [transport, plain(""), plain(""), plain(""), plain("")];
    }
    let loss = if tunnel.loss_percent >= 1.0 { Tint::Warn } else { Tint::Plain };
    [
        transport,
        Cell::new(format!("{:.1}%", tunnel.loss_percent), loss),
        plain(human::millis(tunnel.rtt_ms)),
        plain(if tunnel.mtu == 0 { String::new() } else { tunnel.mtu.to_string() }),
        plain(if tunnel.gso { "on" } else { "off" }),
    ]
}

/// The CAs that a peer trusts. `!` means that it still holds something signed by a CA other than the first.
fn authorities(peer: &Peer) -> Cell {
    let all = peer.authorities.join("+");
    match (peer.authorities.len(), peer.settled) {
        (0 | 1, _) => plain(all),
        (_, true) => Cell::new(all, Tint::Warn),
        (_, false) => Cell::new(format!("{all}!"), Tint::Warn),
    }
}

fn yes(yes: bool) -> &'static str {
    if yes { "yes" } else { "no" }
}
