//! `meshctl wait`: blocks until an object, or the whole configuration, is live on every peer.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use meshgate_proto::admin::{ListPeersRequest, WaitRequest, WaitResponse};

use crate::analyze::file_errors;
use crate::connect::Mesh;
use crate::failure::{Attempt, Failure, Outcome};
use crate::human;
use crate::kinds::{self, Object};
use crate::output::{self, ObjectRef, WaitReport};
use crate::screen::{Screen, note};
use crate::table::{Cell, Tint, clean, plain};

/// Default total wait; `--timeout` overrides it.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum wait in one request, which bounds the time lost if the peer dies during it.
const SLICE: Duration = Duration::from_secs(5);
/// Extra time allowed for the round trip.
const SLACK: Duration = Duration::from_secs(2);
/// Delay between requests while there is no leader or no reachable peer.
const PAUSE: Duration = Duration::from_millis(200);

/// The start of the reason in which the leader names the peers that it has left out.
const UNCOUNTED: &str = "unreachable peers are not counted";

/// Flags of `meshctl wait`.
#[derive(clap::Args)]
pub struct Args {
    /// Object to wait for, as KIND/NAMESPACE/NAME or KIND/NAME; if omitted, the whole configuration
    object: Option<String>,
    /// The name, if OBJECT is only a kind
    name: Option<String>,
    /// Namespace of KIND/NAME [default: default]
    #[arg(short = 'n', long)]
    namespace: Option<String>,
    /// Condition to wait for
    #[arg(long = "for", value_enum, default_value_t = Condition::Live)]
    condition: Condition,
}

/// The condition to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Condition {
    /// Every reachable peer serves the object; an EgressPolicy needs the unreachable ones too
    Live,
    /// No peer serves the object any more
    #[value(alias = "delete")]
    Deleted,
}

impl Condition {
    fn name(self) -> &'static str {
        match self {
            Condition::Live => "live",
            Condition::Deleted => "deleted",
        }
    }
}

/// Waits and prints the result.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args, timeout: Option<Duration>) -> Result<Outcome, Failure> {
    screen.refuse_names("wait")?;
    let timeout = timeout.unwrap_or(DEFAULT_TIMEOUT);
    let text = args.object.into_iter().chain(args.name).reduce(|kind, name| format!("{kind}/{name}"));
    let object = match &text {
        Some(text) => Some(Object::parse(text, args.namespace.as_deref())?),
        None if args.namespace.is_some() || args.condition == Condition::Deleted => {
            return Err(Failure::Usage(
                "-n and --for=deleted require an object, for example httproute/cart".to_owned(),
            ));
        }
        None => None,
    };
    let request = request(object.as_ref(), args.condition);
    let mesh = mesh.with_default_connect_timeout();
    let response = until(&mesh, request, timeout).await?;
    if matches!(response.result.as_str(), "live" | "not_found")
        && let Some(object) = &object
    {
        file_errors::warn(&mesh, object).await;
    }
    if response.result == "live" && !response.reasons.iter().any(|reason| reason.starts_with(UNCOUNTED)) {
        warn_of_unreachable_peers(&mesh).await;
    }
    let object = object.map(|it| ObjectRef { kind: it.kind.to_owned(), namespace: it.namespace, name: it.name });
    let waited = WaitReport::new(object, args.condition.name(), response);
    let outcome = match (waited.result.as_str(), args.condition) {
        ("live", _) | ("not_found", Condition::Deleted) => Outcome::Success,
        ("timeout", _) => Outcome::TimedOut,
        ("no_leader", _) => return Err(Failure::NoLeader),
        _ => Outcome::Finding,
    };
    if screen.is_document() {
        screen.document(&waited)?;
    } else {
        screen.lines(&report(&waited, timeout))?;
    }
    Ok(outcome)
}

/// The leader waits only for the peers that it can reach. One of 0.3.0 or earlier does not name the others.
async fn warn_of_unreachable_peers(mesh: &Mesh) {
    let call = mesh.call(SLACK, async |mut peer| peer.list_peers(ListPeersRequest {}).await);
    let Ok(Ok(listed)) = tokio::time::timeout(SLACK, call).await else { return };
    let nodes = Vec::from_iter(listed.peers.iter().filter(|it| it.state == "unreachable").map(|it| it.node.as_str()));
    if !nodes.is_empty() {
        note(&format!("warning: {UNCOUNTED}: {}", clean(&human::some_of(&nodes))));
    }
}

fn request(object: Option<&Object>, condition: Condition) -> WaitRequest {
    let text = |get: fn(&Object) -> &str| object.map(get).unwrap_or_default().to_owned();
    WaitRequest {
        kind: text(|object| object.kind),
        namespace: text(|object| &object.namespace),
        name: text(|object| &object.name),
        timeout_ms: 0,
        deleted: condition == Condition::Deleted,
    }
}

/// Repeats short wait requests until there is a final result or the timeout expires. Survives leader changes and peer
/// failures, but fails at once if no peer responds to the first request.
async fn until(mesh: &Mesh, request: WaitRequest, timeout: Duration) -> Result<WaitResponse, Failure> {
    let start = Instant::now();
    let mut met = false;
    loop {
        let left = timeout.saturating_sub(start.elapsed());
        let slice = left.min(SLICE);
        let timeout_ms = u64::try_from(slice.as_millis()).unwrap_or(u64::MAX);
        let request = WaitRequest { timeout_ms, ..request.clone() };
        let asked = mesh.call(slice + SLACK, async |mut peer| peer.wait(request.clone()).await);
        let response =
            tokio::time::timeout(left + SLACK, asked).await.unwrap_or_else(|_| Err(timeout_failure(left + SLACK)));
        let over = start.elapsed() + PAUSE >= timeout;
        match response {
            Ok(response) if over || !matches!(response.result.as_str(), "timeout" | "no_leader") => {
                return Ok(response);
            }
            Err(failure @ (Failure::Usage(_) | Failure::Local(_))) => return Err(failure),
            // The peer is there, but is not ready or cannot reach the leader.
            Err(Failure::Unreachable(attempts)) if !over && attempts.iter().any(|it| it.responded) => met = true,
            Err(failure) if over || !met => return Err(failure),
            Ok(_) => met = true,
            Err(_) => {}
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn timeout_failure(limit: Duration) -> Failure {
    let problem = format!("no response within {limit:?}");
    Failure::Unreachable(vec![Attempt {
        server: "all peers".to_owned(),
        problem,
        timed_out: true,
        retryable: false,
        responded: false,
    }])
}

/// `httproute/shop/cart gen 7 → rev 2/18233: live on 3/3 nodes in 21ms (slowest node-c 19ms)`
fn report(waited: &WaitReport, timeout: Duration) -> Vec<Vec<Cell>> {
    let object = waited.object.as_ref();
    let mut what = object.map_or("everything".to_owned(), |it| kinds::reference(&it.kind, &it.namespace, &it.name));
    if waited.generation > 0 {
        what.push_str(&format!(" gen {}", waited.generation));
    }
    if waited.head.is_some() && waited.result != "rejected" {
        what.push_str(&format!(" → rev {}", output::head_text(waited.head)));
    }
    what.push(':');
    let mut line = vec![plain(what)];
    let nodes = if waited.expected == 1 { "node" } else { "nodes" };
    let deleted = waited.condition == Condition::Deleted.name();
    let verb = if deleted { "gone from" } else { "live on" };
    match waited.result.as_str() {
        "live" => {
            line.extend([Cell::new(verb, Tint::Good), human::fraction(waited.live, waited.expected)]);
            line.push(plain(format!("{nodes} in {}", human::millis(waited.took_ms))));
            if let Some(slowest) = &waited.slowest {
                line.push(plain(format!("(slowest {} {})", slowest.node, human::millis(slowest.ms))));
            }
        }
        "timeout" => {
            line.extend([Cell::new(verb, Tint::Warn), human::fraction(waited.live, waited.expected)]);
            let missing = if waited.missing.is_empty() { "unknown".to_owned() } else { waited.missing.join(", ") };
            line.push(plain(format!("{nodes} after {timeout:?}; missing: {missing}")));
        }
        "not_found" if deleted => line.push(Cell::new("gone: the object does not exist", Tint::Good)),
        "not_found" if object.is_some_and(|it| it.namespace.is_empty()) => {
            line.push(Cell::new("not found: the object does not exist", Tint::Bad));
        }
        "not_found" => line.push(Cell::new("not found: the object does not exist; check the namespace", Tint::Bad)),
        other => line.push(Cell::new(other, Tint::Bad)),
    }
    let reasons = waited.reasons.iter().map(|reason| vec![plain(format!("  {}", kinds::respell(reason)))]);
    std::iter::once(line).chain(reasons).collect()
}
