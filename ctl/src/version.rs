//! `meshctl version`: prints the version, commit and profile of meshctl and of every peer.

use meshgate_proto::admin::ListPeersRequest;
use meshgate_version::{COMMIT, PROFILE};

use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::output::{Build, PeerVersion, Version};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, plain};

const OWN: &str = env!("CARGO_PKG_VERSION");

/// Flags of `meshctl version`.
#[derive(clap::Args)]
pub struct Args {
    /// Print only the version of meshctl, without contacting a peer
    #[arg(long)]
    client: bool,
}

/// Prints the versions. The version of meshctl is printed even if no peer responds.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    screen.refuse_names("version")?;
    let asked = if args.client {
        Ok(None)
    } else {
        mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_peers(ListPeersRequest {}).await).await.map(Some)
    };
    let (peers, failure) = match asked {
        Ok(answer) => (answer.map(|answer| answer.peers), None),
        Err(failure) => (None, Some(failure)),
    };
    let named = |peers: Vec<_>| peers.into_iter().map(peer_version).collect();
    let version = Version { client: OWN, client_commit: COMMIT, client_profile: PROFILE, peers: peers.map(named) };
    if screen.is_document() {
        screen.document(&version)?;
    } else {
        screen.table(&table(&version))?;
    }
    failure.map_or(Ok(Outcome::Success), Err)
}

fn peer_version(peer: meshgate_proto::admin::Peer) -> PeerVersion {
    PeerVersion { node: peer.node, build: Build::parse(&peer.version) }
}

fn table(version: &Version) -> Table {
    let mut table = Table::new(&[]);
    table.push(["meshctl", version.client, version.client_commit, version.client_profile].map(plain).into());
    for PeerVersion { node, build } in version.peers.iter().flatten() {
        let tint = if build.version == version.client { Tint::Plain } else { Tint::Warn };
        let commit = plain(build.commit.as_deref().unwrap_or_default());
        let profile = plain(build.profile.as_deref().unwrap_or_default());
        table.push(vec![plain(node), Cell::new(&build.version, tint), commit, profile]);
    }
    table
}
