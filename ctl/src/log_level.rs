//! `meshctl log-level`: shows what the peers log, or changes it for a while.

use std::time::Duration;

use clap::ValueEnum;
use meshgate_proto::admin::logs_client::LogsClient;
use meshgate_proto::admin::{self as proto, SetLogLevelRequest};
use serde::Serialize;
use tonic::Request;

use crate::connect::{Mesh, failure_of};
use crate::failure::{Failure, Outcome};
use crate::flags::parse_seconds;
use crate::human;
use crate::missing::{Missing, MissingReporter};
use crate::screen::Screen;
use crate::table::{Table, plain};

/// The longest time that peers accept.
const MAX_SECONDS: u32 = 86_400;
/// Long enough for a peer to reach all nodes of a large mesh.
const TIMEOUT: Duration = Duration::from_secs(25);
/// Stands for the peer in errors.
const SERVER: &str = "the peer's admin socket";

const EXAMPLES: &str = "\
The level applies to meshgate's own messages, and not to those of its libraries. When the time is over,
or the peer restarts, MESHGATE_LOG applies again. Like `tap`, this needs a peer's admin socket.

Examples:
  meshctl log-level debug --for 10m --node node-a
  meshctl log-level reset";

/// Flags of `meshctl log-level`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// The new level, or reset to end a temporary one; without it, the levels are only shown
    #[arg(value_enum, ignore_case = true)]
    level: Option<Level>,
    /// How long the level lasts, up to 24h
    #[arg(long = "for", value_name = "DURATION", default_value = "10m", requires = "level")]
    #[arg(value_parser = |text: &str| parse_seconds(text, MAX_SECONDS))]
    seconds: u32,
    /// Only this peer, as `meshctl peers` names it [default: all]
    #[arg(long, value_parser = crate::tap::node)]
    node: Option<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Level {
    Info,
    Debug,
    Trace,
    Reset,
}

/// The document of `-o json` and `-o yaml`.
#[derive(Serialize)]
struct Levels {
    peers: Vec<PeerLevel>,
    /// The peers that did not confirm.
    missing: Vec<Missing>,
}

#[derive(Serialize)]
struct PeerLevel {
    node: String,
    /// The filter that the peer was started with.
    configured: String,
    /// The temporary level, and the time until it ends.
    level: Option<String>,
    seconds_left: Option<u32>,
}

impl From<proto::LogLevel> for PeerLevel {
    fn from(peer: proto::LogLevel) -> Self {
        let level = Some(peer.level).filter(|level| !level.is_empty());
        Self {
            node: peer.node,
            configured: peer.configured,
            seconds_left: level.as_ref().map(|_| peer.seconds_left),
            level,
        }
    }
}

/// Prints each peer's level after the change. The result is incomplete if a peer did not confirm.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    screen.refuse_names("log-level")?;
    let mut request = Request::new(SetLogLevelRequest::default());
    request.set_timeout(TIMEOUT);
    let wanted = request.get_mut();
    wanted.level =
        args.level.and_then(|it| it.to_possible_value()).map(|it| it.get_name().to_owned()).unwrap_or_default();
    wanted.seconds = args.seconds;
    wanted.node = args.node.unwrap_or_default();
    let response = LogsClient::new(mesh.socket_channel().await?).set_log_level(request).await;
    let response = response.map_err(|status| failure_of(SERVER, &status))?.into_inner();
    let levels = Levels {
        peers: response.levels.into_iter().map(PeerLevel::from).collect(),
        missing: Missing::all(response.missing),
    };
    if screen.is_document() {
        screen.document(&levels)?;
    } else {
        screen.table(&table(&levels.peers))?;
        MissingReporter::default().report(&levels.missing);
    }
    Ok(if levels.missing.is_empty() { Outcome::Success } else { Outcome::Incomplete })
}

fn table(peers: &[PeerLevel]) -> Table {
    let mut table = Table::new(&["PEER", "LEVEL", "ENDS-IN", "CONFIGURED"]);
    for peer in peers {
        let left = peer.seconds_left.map(|seconds| human::age(Duration::from_secs(seconds.into())));
        let level = peer.level.as_ref().unwrap_or(&peer.configured);
        table.push(
            [&format!("peer/{}", peer.node), level, &left.unwrap_or_default(), &peer.configured].map(plain).into(),
        );
    }
    table
}
