//! `meshctl routes`: lists the routes in a peer's routing table, and with `--stats` their traffic on all nodes.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use meshgate_proto::admin::{ListRoutesRequest, TopRequest, TopResponse};

use crate::analyze::not_in_effect::{Checked, Subject, leader_findings};
use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::feed::Feed;
use crate::flags::Format;
use crate::listing::{self, Listing, Row, Scope, View, Watch};
use crate::missing::Missing;
use crate::output::{self, ListedRoute, Route, Routes, Stats};
use crate::screen::Screen;
use crate::table::{Cell, Table, plain};
use crate::top::SAMPLE_WINDOW;
use crate::{human, kinds, route_failures};

const COLUMNS: [&str; 5] = ["HOST", "PORT", "PATH", "MATCH", "RULE"];
const WIDE_COLUMNS: [&str; 9] =
    ["BACKENDS", "POLICIES", "REV", "LIVE", "GATEWAY", "LISTENER", "PROTOCOL", "ADDRESSES", "GENERATION"];
/// The shares of the width that `COLUMNS` and BACKENDS get if they do not fit. RULE is the one to copy from.
const SHARES: [usize; 6] = [4, 0, 3, 2, 11, 5];
/// On a terminal, only PATH and MATCH are shortened.
const TERMINAL_SHARES: [usize; 4] = [0, 0, 1, 1];
/// The width to which they are shortened before a column is left out.
const MIN_SHORTENED_WIDTH: usize = 10;
/// The default table fits this many columns if it is not printed to a terminal.
const WIDTH: usize = 120;
/// A narrower terminal leaves out the PORT column.
const WIDTH_WITH_PORTS: usize = 100;
/// With `--watch`, the time after which figures that were not available are asked for again.
const STATS_RETRY: Duration = Duration::from_secs(5);

/// Flags of `meshctl routes`.
#[derive(clap::Args)]
pub struct Args {
    /// Show only routes that serve this host
    #[arg(long)]
    host: Option<String>,
    #[command(flatten)]
    scope: Scope,
    /// Show only routes attached to this Gateway, IngressClass or Service, as KIND/NAMESPACE/NAME, NAMESPACE/NAME or NAME
    #[arg(long, value_parser = kinds::parent_filter)]
    gateway: Option<String>,
    /// Show only routes of this kind, such as httproute or ingress
    #[arg(long, value_parser = route_kind)]
    kind: Option<&'static str>,
    /// Measure the traffic on all nodes for 3 seconds, and show each rule's rate, errors and latency in all of its rows
    #[arg(long)]
    stats: bool,
    #[command(flatten)]
    watch: Watch,
}

fn route_kind(text: &str) -> Result<&'static str, String> {
    let kind = kinds::find(text).map(|kind| kind.name()).filter(|kind| kinds::ROUTE_KINDS.contains(kind));
    kind.ok_or_else(|| format!("expected one of {}", kinds::ROUTE_KINDS.join(", ")))
}

/// Prints the routes, once or as they change.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let request = ListRoutesRequest {
        host: args.host.unwrap_or_default(),
        namespace: args.scope.namespace.unwrap_or_default(),
        gateway: args.gateway.unwrap_or_default(),
        name: String::new(),
    };
    let top = TopRequest { window_seconds: SAMPLE_WINDOW, rules: true, ..TopRequest::default() };
    let mut meter = args.stats.then(|| Meter { feed: Feed::new(mesh, top), failed: None });
    let fetch = async || {
        let listed = mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_routes(request.clone()).await).await?;
        let mut routes = Routes::from(listed);
        routes.routes.retain(|listed| args.kind.is_none_or(|kind| listed.route.kind == kind));
        routes.is_filtered = request != ListRoutesRequest::default() || args.kind.is_some();
        // With --watch, every gateway would be asked every second.
        if !args.watch.watch && screen.format != Format::Name {
            routes.failures = route_failures::failing(mesh, "").await;
            let listed = BTreeSet::from_iter(
                routes.routes.iter().map(|it| format!("{}#{}", reference(&it.route), it.route.rule)),
            );
            routes.failures.retain(|failure| listed.contains(&failure.rule));
        }
        if let Some(meter) = &mut meter {
            meter.add_figures(&mut routes).await;
        }
        let is_other_kind =
            |kind: &str| args.kind.is_some_and(|wanted| wanted != kind) && kinds::ROUTE_KINDS.contains(&kind);
        Ok(check(mesh, routes, &request).await?.filter(|finding| !is_other_kind(&finding.object.kind)))
    };
    listing::show(screen, args.watch, fetch).await
}

/// Adds what is not in effect. The hosts and parents of a rejected object are unknown, so `--host` and `--gateway` leave
/// out only the findings of routes and Gateways that serve something else.
async fn check(mesh: &Mesh, routes: Routes, request: &ListRoutesRequest) -> Result<Checked<Routes>, Failure> {
    let checked = Checked::new(routes, Subject::Routes, leader_findings(mesh).await).in_namespace(&request.namespace);
    if !checked.has_findings() || (request.host.is_empty() && request.gateway.is_empty()) {
        return Ok(checked);
    }
    let all =
        mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_routes(ListRoutesRequest::default()).await).await?;
    // A host without a route of its own may belong to a rejected listener of any Gateway.
    let knows_parents =
        !request.gateway.is_empty() || checked.listing.routes.iter().any(|it| it.route.host == request.host);
    let names = |routes: &Routes| {
        let parents = routes.routes.iter().filter(|_| knows_parents).map(|it| gateway(&it.route));
        BTreeSet::from_iter(routes.routes.iter().map(|it| reference(&it.route)).chain(parents))
    };
    let elsewhere = &names(&Routes::from(all)) - &names(&checked.listing);
    Ok(checked.filter(|finding| !elsewhere.contains(&crate::analyze::object(finding))))
}

fn reference(route: &Route) -> String {
    kinds::reference(&route.kind, &route.namespace, &route.name)
}

/// Measures the traffic of the rules.
struct Meter<'a> {
    feed: Feed<'a, TopRequest>,
    /// When and why that last failed.
    failed: Option<(Instant, String)>,
}

impl Meter<'_> {
    /// Adds the figures to the routes, or else the reason why there are none.
    async fn add_figures(&mut self, routes: &mut Routes) {
        routes.wants_stats = true;
        if self.failed.as_ref().is_none_or(|(at, _)| at.elapsed() >= STATS_RETRY) {
            self.failed = match self.feed.full_window().await {
                Ok(report) => {
                    join(routes, self.feed.skip_to_latest().unwrap_or(report));
                    None
                }
                Err(Failure::Socket { problem, advice }) => Some((Instant::now(), format!("{problem}; {advice}"))),
                Err(failure) => Some((Instant::now(), failure.summary())),
            };
        }
        let missing = |(_, problem): &(_, String)| Missing { node: None, problem: format!("no figures: {problem}") };
        routes.missing.extend(self.failed.as_ref().map(missing));
    }
}

fn join(routes: &mut Routes, report: TopResponse) {
    let by_rule: HashMap<_, _> =
        report.rules.iter().map(|it| ((&it.kind, &it.namespace, &it.name, it.rule), it.stats)).collect();
    for ListedRoute { route, stats } in &mut routes.routes {
        let counted = by_rule.get(&(&route.kind, &route.namespace, &route.name, route.rule)).copied().flatten();
        // A rule without a row had no traffic, unless rows were left out.
        *stats = counted.map(Stats::from).or((!report.truncated).then(Stats::default));
    }
    routes.missing = Missing::all(report.missing);
    if report.truncated {
        routes.missing.push(Missing { node: None, problem: "too many rules have traffic to count each".to_owned() });
    }
}

impl Listing for Routes {
    fn view(&self, screen: &Screen) -> View {
        let wide = screen.is_wide();
        let details: &[&'static str] = match (wide, self.wants_stats) {
            (true, _) => &WIDE_COLUMNS,
            (false, true) => &[],
            (false, false) => &["BACKENDS"],
        };
        let figures = if self.wants_stats { Stats::columns(wide) } else { &[] };
        let mut table = Table::new(&[&COLUMNS[..], details, figures].concat());
        if !wide {
            let width = screen.terminal_size().map_or(WIDTH, |(width, _)| width);
            table.fit(width, if self.wants_stats { &SHARES[..COLUMNS.len()] } else { &SHARES });
        }
        let hint = if self.is_filtered { " match; try without --host, -n, --kind and --gateway" } else { "" };
        let mut notes = Vec::from_iter(self.routes.is_empty().then(|| format!("No routes{hint}.")));
        notes.extend(self.failures.iter().map(|failure| format!("Last error of {failure}")));
        if self.live < self.expected {
            let (live, expected) = (self.live, self.expected);
            notes.push(format!("Only {live} of {expected} peers serve this revision; `meshctl peers` shows which."));
        }
        if self.routes.iter().all(|it| it.route.matches.is_none()) {
            table.hide(&["MATCH"]);
        }
        let rows = if let Some(width) = screen.fit_width() {
            if width < WIDTH_WITH_PORTS {
                table.hide(&["PORT"]);
            }
            let rows = merged_rows(self, if width < WIDTH { Detail::WithoutKinds } else { Detail::Normal });
            table.fit(width, &TERMINAL_SHARES);
            table.protect(least_widths(&rows));
            if !self.wants_stats && table.protected_width() > width {
                table.hide(&["BACKENDS"]);
                notes.push("The backends do not fit; -o wide shows them.".to_owned());
            }
            rows
        } else {
            let detail = if wide { Detail::Wide } else { Detail::Normal };
            self.routes.iter().map(|it| row(self, it, &it.route.port.to_string(), detail)).collect()
        };
        View { table, rows, notes }
    }

    fn missing(&self) -> &[Missing] {
        &self.missing
    }
}

/// The width that each column needs so that no name is split, because users copy names.
fn least_widths(rows: &[Row]) -> Vec<usize> {
    let least = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.cells.get(column));
        let word = cells.map(Cell::longest_word).max().unwrap_or_default();
        let may_shorten = TERMINAL_SHARES.get(column).is_some_and(|share| *share > 0);
        if may_shorten { word.min(MIN_SHORTENED_WIDTH) } else { word }
    };
    (0..rows.first().map_or(0, |row| row.cells.len())).map(least).collect()
}

/// How much a row shows.
#[derive(Clone, Copy, PartialEq)]
enum Detail {
    WithoutKinds,
    Normal,
    Wide,
}

/// One row for the entries that differ only in their listener, in the place of the first.
fn merged_rows(routes: &Routes, detail: Detail) -> Vec<Row> {
    let key = |it: &Route| {
        format!("{:?}", (&it.host, &it.path, &it.matches, reference(it), it.rule, gateway(it), &it.backends_text))
    };
    let mut ports: HashMap<String, BTreeSet<u32>> = HashMap::new();
    for listed in &routes.routes {
        ports.entry(key(&listed.route)).or_default().insert(listed.route.port);
    }
    let rows = routes.routes.iter().filter_map(|listed| {
        let own = ports.remove(&key(&listed.route))?;
        Some(row(routes, listed, &Vec::from_iter(own.iter().map(u32::to_string)).join(","), detail))
    });
    rows.collect()
}

fn row(routes: &Routes, ListedRoute { route, stats }: &ListedRoute, ports: &str, detail: Detail) -> Row {
    let wide = detail == Detail::Wide;
    let text = |text: &Option<String>| plain(text.as_deref().unwrap_or_default());
    let name = reference(route);
    let mut rule = format!("{name}#{}", route.rule);
    let mut backends = route.backends_text.clone();
    if detail == Detail::WithoutKinds {
        rule = format!("{}/{}#{}", route.namespace, route.name, route.rule);
        let prefix = format!("service/{}/", route.namespace);
        backends = Vec::from_iter(
            backends
                .split(' ')
                .map(|word| word.strip_prefix(&prefix).or(word.strip_prefix("service/")).unwrap_or(word)),
        )
        .join(" ");
    }
    let mut cells = vec![plain(host(route)), plain(ports), plain(&route.path), text(&route.matches), plain(rule)];
    if wide {
        let live = human::fraction(routes.live, routes.expected);
        cells.extend([
            plain(&route.backends_text),
            plain(&route.policies_text),
            plain(output::head_text(routes.head)),
            live,
        ]);
        cells.extend([plain(gateway(route)), plain(&route.listener), plain(&route.protocol)]);
        cells.extend([plain(route.addresses.join(",")), plain(route.generation.to_string())]);
    } else if !routes.wants_stats {
        cells.push(plain(backends));
    }
    let figures = match stats {
        Some(stats) => stats.cells(wide),
        None if routes.wants_stats => vec![plain("?"); Stats::columns(wide).len()],
        None => Vec::new(),
    };
    // REV and LIVE change for all rows at once, which is no reason to print them all.
    let state = if wide { format!("{route:?} {figures:?}") } else { format!("{cells:?} {figures:?}") };
    cells.extend(figures);
    // The identity of a route across changes to its backends.
    let key =
        (&route.host, &route.path, &route.matches, &name, route.rule, gateway(route), &route.listener, route.port);
    Row { key: format!("{key:?}"), name, state, cells }
}

/// The HOST column. A route attached to a Service matches any host, so the Service is shown instead.
fn host(route: &Route) -> String {
    if route.gateway_kind == "Gateway" { route.host.clone() } else { gateway(route) }
}

/// `gateway/infra/web`, or `service/shop/cart for web` if it applies only to clients in namespace `web`.
fn gateway(route: &Route) -> String {
    let clients = route.clients.as_ref().map(|clients| format!(" for {clients}")).unwrap_or_default();
    kinds::parent(&route.gateway_kind, &route.gateway.namespace, &route.gateway.name) + &clients
}
