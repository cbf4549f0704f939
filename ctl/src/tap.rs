//! `meshctl tap`: streams the requests and connections of all nodes as they happen.

mod fitted;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use jiff::tz::TimeZone;
use meshgate_core::traffic_filter::OutcomeFilter;
use meshgate_proto::admin::{FilteredTapRequest, ListRoutesRequest, Route, TapRequest, TrafficFilter};

use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::feed::{Feed, Update};
use crate::human;
use crate::interrupt::until_interrupted;
use crate::kinds::{self, Selector};
use crate::missing::{Missing, MissingReporter};
use crate::output::TapEvent;
use crate::screen::{Screen, note};
use crate::table::{Cell, Table, Tint, clean, plain, shorten};

const COLUMNS: [&str; 6] = ["TIME", "STATUS", "DURATION", "SOURCE", "ROUTE", "DESTINATION"];
const MORE_COLUMNS: [&str; 10] =
    ["NODE", "GATEWAY", "BACKEND", "ENDPOINT", "VIA", "PROTOCOL", "TTFB", "RECEIVED", "SENT", "RETRIES"];
/// The highest rate that peers support, in events a second.
const MAX_RATE: i64 = 1000;

const EXAMPLES: &str = "\
All filters must match. Query strings, headers and bodies are never shown.

Examples:
  meshctl tap --route httproute/shop/cart --status 5xx
  meshctl tap --host shop.example --path /cart --count 10 -o json
  meshctl tap --filter 'level=error or method=POST and duration>500ms'";

/// Flags of `meshctl tap`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Only this route or Ingress, as KIND/NAMESPACE/NAME[#RULE], NAMESPACE/NAME or NAME
    #[arg(long, value_parser = Selector::route)]
    route: Option<Selector>,
    /// Only routes and EgressPolicies in this namespace
    #[arg(short = 'n', long)]
    namespace: Option<String>,
    /// Only this host, TLS server name or outside host; `*.example.com` matches a suffix
    #[arg(long)]
    host: Option<String>,
    /// Only paths with this prefix
    #[arg(long, value_name = "PREFIX")]
    path: Option<String>,
    /// Only this status, such as 503, or class, such as 5xx
    #[arg(long)]
    status: Option<String>,
    /// Only what this filter of the access log keeps: status=404,5xx, level=error, method=POST, duration>1s or share=1%, joined by `and` and `or`
    #[arg(long, value_parser = |text: &str| text.parse::<OutcomeFilter>().map(|_| text.to_owned()))]
    filter: Option<String>,
    /// Only this client: an IP address or range, a namespace, or a pod, service account or Gateway as KIND/NAMESPACE/NAME
    #[arg(long, visible_alias = "from", value_parser = source)]
    source: Option<Source>,
    /// Only this destination: an IP address or range, a namespace, or a pod, service account or Service as KIND/NAMESPACE/NAME
    #[arg(long, visible_alias = "to", value_parser = party)]
    destination: Option<String>,
    /// Only traffic that this node accepted
    #[arg(long, value_parser = node)]
    node: Option<String>,
    /// The most events a second from all nodes together, up to 1000; further ones are dropped and counted
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=MAX_RATE))]
    max_rate: u32,
    /// Exit after this many events
    #[arg(short = 'c', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

/// The value of `--source`. It takes every source that `top calls` prints.
#[derive(Clone)]
enum Source {
    /// A client, in the syntax of the peers' filter.
    Client(String),
    /// Whatever came through this Gateway or IngressClass, in the syntax of the peers' filter.
    Gateway(String),
    /// The clients on this node that are not pods.
    Node(String),
}

fn source(text: &str) -> Result<Source, String> {
    match text.split('/').collect::<Vec<_>>()[..] {
        ["gateway", namespace, name] => Ok(Source::Gateway(format!("{namespace}/{name}"))),
        ["ingressclass", name] => Ok(Source::Gateway(format!("/{name}"))),
        ["node", name] => Ok(Source::Node(name.to_owned())),
        _ => party(text).map(Source::Client),
    }
}

/// Converts a client or a destination to the syntax of the peers' filter, which has no kinds and no ports.
fn party(text: &str) -> Result<String, String> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(address.ip().to_string());
    }
    match text.split('/').collect::<Vec<_>>()[..] {
        ["namespace", name] => Ok(name.to_owned()),
        ["serviceaccount" | "sa", namespace, name] => Ok(format!("{namespace}/{name}")),
        [_, _, _] => {
            let selector = Selector::parse(text, &[&["Pod"][..], &kinds::SERVICE_KINDS].concat())?;
            Ok(kinds::service_name(selector.kind.unwrap_or_default(), &selector.filter()))
        }
        _ => Ok(text.to_owned()),
    }
}

/// Parses the name of a peer, with or without its kind.
pub fn node(text: &str) -> Result<String, String> {
    Ok(text.strip_prefix("peer/").or(text.strip_prefix("node/")).unwrap_or(text).to_owned())
}

impl Args {
    fn request(&self) -> FilteredTapRequest {
        let text = |flag: &Option<String>| flag.clone().unwrap_or_default();
        let mut filter = TrafficFilter {
            route: self.route.as_ref().map(Selector::filter).unwrap_or_default(),
            route_kind: self.route.as_ref().and_then(|route| route.kind).unwrap_or_default().to_owned(),
            rule: self.route.as_ref().and_then(|route| route.number),
            gateway: String::new(),
            host: text(&self.host),
            path: text(&self.path),
            status: text(&self.status),
            source: String::new(),
            destination: text(&self.destination),
            namespace: text(&self.namespace),
            node: text(&self.node),
        };
        match &self.source {
            Some(Source::Client(client)) => filter.source.clone_from(client),
            Some(Source::Gateway(gateway)) => filter.gateway.clone_from(gateway),
            Some(Source::Node(node)) if filter.node.is_empty() => filter.node.clone_from(node),
            _ => {}
        }
        let mut request = FilteredTapRequest::default();
        request.base = Some(TapRequest { filter: Some(filter), max_rate: self.max_rate });
        request.outcome_filter = text(&self.filter);
        request
    }

    /// For a node as the source, peers send all of its traffic. This keeps that of its clients that are not pods.
    fn admits(&self, event: &TapEvent) -> bool {
        let Some(Source::Node(node)) = &self.source else { return true };
        event.node == *node && event.reporter != "gateway" && event.src_pod.is_none()
    }
}

/// Prints events until interrupted, or until `--count` is reached.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    screen.refuse_names("tap")?;
    until_interrupted(follow(mesh, screen, &args)).await
}

/// Tells the user if no such route is served. The tap goes on, because the route may be about to be created.
async fn check_route(mesh: &Mesh, wanted: &Selector, namespace: Option<&String>) {
    let request = ListRoutesRequest { name: wanted.name.clone(), ..ListRoutesRequest::default() };
    let listed = mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_routes(request.clone()).await).await;
    let is_wanted = |route: &Route| {
        route.name == wanted.name
            && wanted.namespace.iter().chain(namespace).all(|namespace| route.namespace == *namespace)
            && wanted.kind.is_none_or(|kind| route.kind == kind)
            && wanted.number.is_none_or(|rule| route.rule == rule)
    };
    if listed.is_ok_and(|listed| !listed.routes.iter().any(is_wanted)) {
        let rule = wanted.number.map(|rule| format!("#{rule}")).unwrap_or_default();
        let name = clean(&wanted.filter());
        let place = namespace.map(|namespace| format!(" in the namespace {}", clean(namespace))).unwrap_or_default();
        let kind = wanted.kind.unwrap_or("route");
        note(&format!("note: no {kind} {name}{rule} is served{place}; `meshctl routes` lists those that are"));
    }
}

async fn follow(mesh: &Mesh, screen: &Screen, args: &Args) -> Result<Outcome, Failure> {
    let mut feed = Feed::new(mesh, args.request());
    // The implicit route of a Service is not a declared object.
    let mut unchecked = args.route.as_ref().filter(|route| route.kind != Some("Service"));
    let mut lines = Lines::new(screen);
    let mut missing = MissingReporter::default();
    let mut left = args.count.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
    let (mut listening, mut dropped) = (false, Dropped::default());
    while left > 0 && !screen.is_closed() {
        let detailed = match feed.next().await? {
            Update::Message(response) => response,
            Update::Lost(warning) => {
                note(&warning);
                listening = false;
                continue;
            }
        };
        let response = detailed.base.unwrap_or_default();
        let mut details = detailed.details.into_iter();
        if !std::mem::replace(&mut listening, true) {
            note(&format!("Listening on {}. Press Ctrl-C to stop.", human::count(response.nodes as usize, "node")));
        }
        if let Some(route) = unchecked.take() {
            check_route(mesh, route, args.namespace.as_ref()).await;
        }
        missing.report(&Missing::all(response.missing));
        let events = response.events.into_iter().map(|event| TapEvent::new(event, details.next().unwrap_or_default()));
        let events = Vec::from_iter(events.filter(|event| args.admits(event)).take(left));
        left -= events.len();
        lines.print(&events)?;
        dropped.add(response.dropped);
    }
    Ok(Outcome::Success)
}

/// Reports dropped events at most every [`Dropped::INTERVAL`], and the rest when it is dropped itself.
#[derive(Default)]
struct Dropped {
    unreported: u64,
    reported_at: Option<Instant>,
}

impl Dropped {
    const INTERVAL: Duration = Duration::from_secs(5);

    fn add(&mut self, count: u64) {
        self.unreported = self.unreported.saturating_add(count);
        if self.reported_at.is_none_or(|at| at.elapsed() >= Self::INTERVAL) {
            self.report();
        }
    }

    fn report(&mut self) {
        if self.unreported > 0 {
            let events = human::count(usize::try_from(self.unreported).unwrap_or(usize::MAX), "event");
            note(&format!("warning: dropped {events}; add a filter, raise --max-rate, or read the output faster"));
            (self.unreported, self.reported_at) = (0, Some(Instant::now()));
        }
    }
}

impl Drop for Dropped {
    fn drop(&mut self) {
        self.report();
    }
}

/// Prints events as one table. Its columns are fixed on a terminal, and otherwise only grow.
struct Lines<'a> {
    screen: &'a Screen,
    table: Table,
    has_begun: bool,
    zone: TimeZone,
}

impl<'a> Lines<'a> {
    fn new(screen: &'a Screen) -> Self {
        let more: &[&'static str] = if screen.is_wide() { &MORE_COLUMNS } else { &[] };
        let table = Table::new(&[&COLUMNS[..], more, &["REQUEST"][..]].concat());
        Self { screen, table, has_begun: false, zone: TimeZone::system() }
    }

    fn print(&mut self, events: &[TapEvent]) -> Result<(), Failure> {
        if events.is_empty() || self.screen.is_document() {
            return events.iter().try_for_each(|event| self.screen.record(event));
        }
        if let Some(width) = self.screen.fit_width() {
            let layout = fitted::Layout::new(width);
            if !std::mem::replace(&mut self.has_begun, true) && self.screen.has_headers() {
                self.screen.write(&layout.header())?;
            }
            let lines = events.iter().map(|event| layout.line(event, &self.zone, |cell| self.screen.paint(cell)));
            return self.screen.write(&String::from_iter(lines));
        }
        self.table.clear();
        for event in events {
            self.table.push(row(event, self.screen.is_wide(), &self.zone));
        }
        match std::mem::replace(&mut self.has_begun, true) {
            true => self.screen.continue_table(&self.table),
            false => self.screen.table(&self.table),
        }
    }
}

fn row(event: &TapEvent, wide: bool, zone: &TimeZone) -> Vec<Cell> {
    let text = |text: &Option<String>| plain(text.as_deref().unwrap_or_default());
    let micros = |us: u64| plain(human::millis(us as f64 / 1000.0));
    let time = event.time.map(|time| time.to_zoned(zone.clone()).strftime("%H:%M:%S%.3f").to_string());
    let backend = backend(event);
    let mut cells = vec![
        text(&time),
        status(event),
        plain(duration(event)),
        plain(client(event)),
        plain(route(event)),
        plain(destination(event)),
    ];
    if wide {
        cells.extend([plain(&event.node), plain(gateway(event)), text(&backend), text(&event.dst), text(&event.via)]);
        cells.extend([text(&event.protocol), micros(event.ttfb_us)]);
        cells.extend([event.req_bytes, event.resp_bytes, event.retries.into()].map(|n| plain(n.to_string())));
    }
    cells.push(plain(request(event, usize::MAX)));
    cells
}

/// It is empty for traffic that leaves the cluster, of which peers see only the first packet.
fn duration(event: &TapEvent) -> String {
    if event.egress.is_some() {
        return String::new();
    }
    let micros = if event.phase == "open" { event.ttfb_us } else { event.dur_us };
    human::millis(micros as f64 / 1000.0)
}

fn client(event: &TapEvent) -> String {
    event.src_pod.as_ref().map_or_else(|| event.src_ip.clone(), |pod| format!("pod/{pod}"))
}

fn backend(event: &TapEvent) -> Option<String> {
    event.backend.as_ref().map(|backend| crate::kinds::backend(backend))
}

fn destination(event: &TapEvent) -> String {
    destination_pod(event).or_else(|| event.dst.clone()).or_else(|| backend(event)).unwrap_or_default()
}

/// The HTTP status; `open`, `closed` or `failed` for a connection; or the verdict on one that leaves the cluster.
fn status(event: &TapEvent) -> Cell {
    match event.egress.as_deref() {
        Some("allowed") => return Cell::new("allowed", Tint::Good),
        Some("denied") => return Cell::new("denied", Tint::Bad),
        Some(verdict) => return Cell::new(verdict, Tint::Warn),
        None => {}
    }
    match event.status {
        Some(status @ 500..) => Cell::new(status.to_string(), Tint::Bad),
        Some(status @ 400..) => Cell::new(status.to_string(), Tint::Warn),
        Some(status) => Cell::new(status.to_string(), Tint::Good),
        None if event.kind == "http" => Cell::new("none", Tint::Warn),
        None if event.phase == "open" => Cell::new("open", Tint::Good),
        None if event.reason == "ok" => plain("closed"),
        None => Cell::new("failed", Tint::Bad),
    }
}

/// `httproute/shop/cart#0`
fn route(event: &TapEvent) -> String {
    let Some(route) = &event.route else { return String::new() };
    let name = event.route_kind.as_ref().map_or_else(|| route.clone(), |kind| kinds::reference(kind, "", route));
    event.rule.map_or_else(|| name.clone(), |rule| format!("{name}#{rule}"))
}

/// The Gateway, or for captured traffic the Service that the client called.
fn gateway(event: &TapEvent) -> String {
    let kind = if event.reporter == "gateway" { "Gateway" } else { "Service" };
    let parts = event.gateway.as_deref().and_then(|gateway| gateway.split_once('/'));
    parts.map(|(namespace, name)| kinds::parent(kind, namespace, name)).unwrap_or_default()
}

fn destination_pod(event: &TapEvent) -> Option<String> {
    let pod = event.dst_pod.as_ref()?;
    let qualified = [&event.dst_pod, &event.dst_workload, &event.backend].into_iter().flatten();
    let namespace = qualified.filter_map(|name| name.split_once('/')).map(|(namespace, _)| namespace).next();
    Some(kinds::reference("Pod", namespace.unwrap_or_default(), pod.rsplit('/').next().unwrap_or(pod)))
}

/// The host and path. For traffic that leaves the cluster, the host or else the address, with the port.
fn target(event: &TapEvent) -> String {
    let outside = event.egress.as_ref().and(event.dst.as_ref()).and_then(|dst| dst.parse::<SocketAddr>().ok());
    match (outside, &event.host) {
        (Some(address), Some(host)) => format!("{host}:{}", address.port()),
        (Some(address), None) => address.to_string(),
        (None, _) => [&event.host, &event.path].into_iter().flatten().map(String::as_str).collect(),
    }
}

/// `GET shop.example/cart` or `TCP`, followed by the reason if that is not `ok`, and by the policy that decided.
/// To fit `width`, the target is shortened first, so that the reason stays in view.
fn request(event: &TapEvent, width: usize) -> String {
    const MIN_TARGET: usize = 8;
    let verb = event.method.clone().unwrap_or_else(|| event.kind.to_ascii_uppercase());
    let target = target(event);
    // The status of an egress verdict says all that its reason does.
    let is_plain = matches!(event.reason.as_str(), "ok" | "") || event.egress.is_some();
    let reason = if is_plain { String::new() } else { format!("({})", event.reason) };
    let policy = event.policy_name.as_ref().map(|name| format!("policy={name}")).unwrap_or_default();
    let join = |target: &str| {
        let parts = [verb.as_str(), target, reason.as_str(), policy.as_str()];
        clean(&Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" "))
    };
    if event.egress.is_some() {
        // The host matters more than the policy.
        return shorten(&join(&target), width);
    }
    let room = width.saturating_sub(join("").chars().count() + 1).max(MIN_TARGET);
    shorten(&join(&shorten(&clean(&target), room)), width)
}
