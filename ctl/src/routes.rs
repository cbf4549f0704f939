//! `meshctl routes`: lists the routes in a peer's routing table.

use std::collections::HashSet;
use std::time::Duration;

use meshgate_proto::admin::ListRoutesRequest;

use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::human;
use crate::kinds;
use crate::output::{self, Route, Routes};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, plain};

const COLUMNS: [&str; 9] = ["HOST", "PORT", "PATH", "MATCH", "RULE", "BACKENDS", "POLICIES", "REV", "LIVE"];
const MORE_COLUMNS: [&str; 5] = ["GATEWAY", "LISTENER", "PROTOCOL", "ADDRESSES", "GENERATION"];
/// Poll interval of `--watch`.
const WATCH: Duration = Duration::from_secs(1);

/// Flags of `meshctl routes`.
#[derive(clap::Args)]
pub struct Args {
    /// Show only routes that serve this host
    #[arg(long)]
    host: Option<String>,
    /// Show only routes in this namespace
    #[arg(short = 'n', long)]
    namespace: Option<String>,
    /// Show routes in all namespaces (the default)
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Show only routes attached to this Gateway or Service, given as NAMESPACE/NAME or NAME
    #[arg(long)]
    gateway: Option<String>,
    /// After listing the routes, print changes until interrupted
    #[arg(short = 'w', long)]
    watch: bool,
}

/// Prints the routes, once or as they change.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let watch = args.watch;
    let request = ListRoutesRequest {
        host: args.host.unwrap_or_default(),
        namespace: args.namespace.unwrap_or_default(),
        gateway: args.gateway.unwrap_or_default(),
    };
    let routes = fetch(mesh, &request).await?;
    print(screen, &routes)?;
    if watch {
        follow(mesh, screen, &request, routes).await?;
    } else if routes.routes.is_empty() && !is_document(screen) {
        let filtered = request != ListRoutesRequest::default();
        eprintln!("No routes{}.", if filtered { " match; try without --host, -n and --gateway" } else { "" });
    }
    Ok(Outcome::Success)
}

async fn fetch(mesh: &Mesh, request: &ListRoutesRequest) -> Result<Routes, Failure> {
    let answer = mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_routes(request.clone()).await).await?;
    Ok(Routes::from(answer))
}

/// Prints changes until stdout is closed. Keeps polling while no peer is reachable.
async fn follow(mesh: &Mesh, screen: &Screen, request: &ListRoutesRequest, first: Routes) -> Result<(), Failure> {
    let screen = screen.without_headers();
    let mut before = first;
    let mut away = false;
    while !screen.is_closed() {
        tokio::time::sleep(WATCH).await;
        let now = match fetch(mesh, request).await {
            Ok(now) => now,
            Err(failure @ Failure::Usage(_)) => return Err(failure),
            Err(failure) => {
                if !away {
                    eprintln!("{failure}\nstill watching; retrying until a peer responds");
                }
                away = true;
                continue;
            }
        };
        away = false;
        if is_document(&screen) {
            if now != before {
                screen.separate()?;
                screen.document(&now)?;
            }
        } else {
            print_changes(&screen, &before, &now)?;
        }
        before = now;
    }
    Ok(())
}

fn is_document(screen: &Screen) -> bool {
    matches!(screen.format, Format::Json | Format::Yaml)
}

fn print(screen: &Screen, routes: &Routes) -> Result<(), Failure> {
    match screen.format {
        Format::Json | Format::Yaml => screen.document(routes),
        Format::Name => screen.names(routes.routes.iter().map(name)),
        Format::Table | Format::Wide | Format::Markdown => {
            let mut table = header(screen);
            let rev = output::head_text(routes.head);
            let live = human::fraction(routes.live, routes.expected);
            for route in &routes.routes {
                table.push(row(route, &rev, &live, screen.is_wide()));
            }
            screen.table(&table)
        }
    }
}

/// Prints new and changed routes as they are, and removed ones as `gone`.
fn print_changes(screen: &Screen, before: &Routes, now: &Routes) -> Result<(), Failure> {
    let old: HashSet<&Route> = before.routes.iter().collect();
    let keys: HashSet<_> = now.routes.iter().map(key).collect();
    let changed: Vec<&Route> = now.routes.iter().filter(|route| !old.contains(route)).collect();
    let gone: Vec<&Route> = before.routes.iter().filter(|route| !keys.contains(&key(route))).collect();
    if changed.is_empty() && gone.is_empty() {
        return Ok(());
    }
    if screen.format == Format::Name {
        return screen.names(changed.into_iter().map(name));
    }
    let mut table = header(screen);
    let rev = output::head_text(now.head);
    let live = human::fraction(now.live, now.expected);
    let removed = Cell::new("gone", Tint::Warn);
    for (routes, live) in [(changed, &live), (gone, &removed)] {
        for route in routes {
            table.push(row(route, &rev, live, screen.is_wide()));
        }
    }
    screen.table(&table)
}

/// The identity of a route across changes to its backends.
fn key(route: &Route) -> impl std::hash::Hash + Eq + '_ {
    let matched = (&route.host, &route.path, &route.matches);
    (matched, (&route.kind, &route.namespace, &route.name, route.rule), (&route.gateway, &route.listener, route.port))
}

fn header(screen: &Screen) -> Table {
    let mut columns = COLUMNS.to_vec();
    if screen.is_wide() {
        columns.extend(MORE_COLUMNS);
    }
    Table::new(&columns)
}

fn row(route: &Route, rev: &str, live: &Cell, wide: bool) -> Vec<Cell> {
    let mut cells = vec![
        plain(host(route)),
        plain(route.port.to_string()),
        plain(&route.path),
        plain(route.matches.as_deref().unwrap_or_default()),
        plain(rule(route)),
        plain(route.backends.as_deref().unwrap_or_default()),
        plain(route.policies.as_deref().unwrap_or_default()),
        plain(rev),
        live.clone(),
    ];
    if wide {
        cells.extend([
            plain(gateway(route)),
            plain(&route.listener),
            plain(&route.protocol),
            plain(route.addresses.join(",")),
            plain(route.generation.to_string()),
        ]);
    }
    cells
}

/// The HOST column. A route attached to a Service matches any host, so the Service is shown instead.
fn host(route: &Route) -> String {
    if route.gateway_kind == "Gateway" { route.host.clone() } else { gateway(route) }
}

/// `infra/web`, `Service shop/cart`, or `Service shop/cart for web` if it applies only to clients in namespace `web`.
fn gateway(route: &Route) -> String {
    let name = format!("{}/{}", route.gateway.namespace, route.gateway.name);
    let clients = route.clients.as_ref().map(|clients| format!(" for {clients}")).unwrap_or_default();
    if route.gateway_kind == "Gateway" { name } else { format!("{} {name}{clients}", route.gateway_kind) }
}

/// `shop/cart#2`, prefixed with the kind unless that is HTTPRoute.
fn rule(route: &Route) -> String {
    let object = match route.kind.as_str() {
        "HTTPRoute" => format!("{}/{}", route.namespace, route.name),
        _ => name(route),
    };
    format!("{object}#{}", route.rule)
}

fn name(route: &Route) -> String {
    kinds::reference(&route.kind, &route.namespace, &route.name)
}
