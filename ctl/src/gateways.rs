//! `meshctl gateways`: lists the Gateways and Ingress classes, their listeners, and whether the nodes have bound those.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use meshgate_proto::admin::{self as proto, GetStatusRequest, ListGatewaysRequest, ListRoutesRequest};

use crate::analyze::not_in_effect::{Checked, Subject, leader_findings};
use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::listing::{self, Listing, Row, Scope, View, Watch};
use crate::missing::Missing;
use crate::output::{Gateway, Gateways, Listener};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, plain};
use crate::{human, kinds};

const COLUMNS: [&str; 8] = ["GATEWAY", "LISTENER", "PROTOCOL", "PORT", "HOSTNAME", "ROUTES", "BOUND", "ADDRESSES"];
/// A terminal of fewer columns has no room for PROTOCOL.
const FULL_WIDTH: usize = 100;

/// Flags of `meshctl gateways`.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    watch: Watch,
}

/// Prints one row for each listener. It is a finding if one is not served as declared on all of its nodes.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let request = ListGatewaysRequest { namespace: args.scope.namespace.unwrap_or_default() };
    let list = async || match mesh.inspect(async |mut peer| peer.list_gateways(request.clone()).await).await {
        Err(Failure::Older(_)) => {
            Ok(Gateways { is_of_one_peer: true, ..from_older_peer(mesh, &request.namespace).await?.into() })
        }
        result => result.map(Gateways::from),
    };
    let fetch = async || {
        let gateways = list().await?;
        Ok(Checked::new(gateways, Subject::Gateways, leader_findings(mesh).await).in_namespace(&request.namespace))
    };
    listing::show(screen, args.watch, fetch).await
}

/// Derives the listeners that have routes from an older peer's routes, and their sockets from its status.
async fn from_older_peer(mesh: &Mesh, namespace: &str) -> Result<proto::ListGatewaysResponse, Failure> {
    let (routes, status) = mesh
        .call(RESPONSE_TIMEOUT, async |mut peer| {
            let routes = peer.list_routes(ListRoutesRequest::default()).await?.into_inner();
            Ok(peer.get_status(GetStatusRequest {}).await?.map(|status| (routes, status)))
        })
        .await?;
    let mut by_gateway: BTreeMap<_, Vec<&proto::Route>> = BTreeMap::new();
    for route in routes.routes.iter().filter(|route| route.gateway_kind != "Service") {
        by_gateway.entry((&route.gateway_namespace, &route.gateway_name)).or_default().push(route);
    }
    by_gateway.retain(|(own, _), _| namespace.is_empty() || *own == namespace);
    let gateways = by_gateway.into_iter().map(|((namespace, name), routes)| proto::GatewayInfo {
        kind: if namespace.is_empty() { "IngressClass" } else { "Gateway" }.to_owned(),
        namespace: namespace.clone(),
        name: name.clone(),
        addresses: Vec::new(),
        listeners: Vec::from_iter(
            routes.chunk_by(|a, b| a.listener == b.listener).filter_map(|routes| older_listener(routes, &status)),
        ),
        routes: count_objects(&routes),
    });
    let problem = "runs an older version: it shows only listeners with routes, no hostnames, and only its own sockets";
    let missing = vec![proto::MissingNode { node: status.node.clone(), problem: problem.to_owned() }];
    Ok(proto::ListGatewaysResponse { head: routes.head, gateways: gateways.collect(), missing })
}

fn older_listener(routes: &[&proto::Route], status: &proto::GetStatusResponse) -> Option<proto::ListenerInfo> {
    let first = routes.first()?;
    let gateway = format!("Gateway {}/{}", first.gateway_namespace, first.gateway_name);
    let bound = status.bound.iter().filter(|bound| bound.gateway == gateway && bound.port == first.port);
    let socket = |bound: &proto::Bound| proto::NodeSocket {
        node: status.node.clone(),
        address: bound.address.clone(),
        error: bound.error.clone(),
    };
    Some(proto::ListenerInfo {
        name: first.listener.clone(),
        protocol: first.protocol.clone(),
        port: first.port,
        hostname: String::new(),
        routes: count_objects(routes),
        sockets: bound.map(socket).collect(),
    })
}

fn count_objects(routes: &[&proto::Route]) -> u32 {
    let objects = BTreeSet::from_iter(routes.iter().map(|route| (&route.kind, &route.namespace, &route.name)));
    u32::try_from(objects.len()).unwrap_or(u32::MAX)
}

impl Gateways {
    /// Each node that should serve a listener reports a socket or an error for it.
    fn lacks_nodes(&self, gateway: &Gateway) -> bool {
        !self.is_of_one_peer && gateway.listeners.iter().any(|listener| listener.sockets.is_empty())
    }
}

impl Listing for Gateways {
    fn view(&self, screen: &Screen) -> View {
        let more: &[&'static str] = if screen.is_wide() { &["SOCKETS"] } else { &[] };
        let mut view = View { table: Table::new(&[&COLUMNS[..], more].concat()), ..View::default() };
        if screen.fit_width().is_some_and(|width| width < FULL_WIDTH) {
            view.table.hide(&["PROTOCOL"]);
        }
        for gateway in &self.gateways {
            let name = kinds::reference(&gateway.kind, &gateway.namespace, &gateway.name);
            for listener in &gateway.listeners {
                let cells = cells(&name, gateway, listener, screen.is_wide());
                view.rows.push(Row::new(name.clone(), format!("{name} {}", listener.name), cells));
                view.notes.extend(problems(&name, listener));
                view.notes.extend(moved_port(&name, listener));
            }
            if self.lacks_nodes(gateway) {
                view.notes.push(format!(
                    "{name}: no node that responded serves it; `meshctl analyze` says if its nodeSelector matches none"
                ));
            }
            if gateway.listeners.is_empty() {
                let blanks = std::iter::repeat_n(plain(""), COLUMNS.len() + more.len() - 1);
                view.rows.push(Row::new(
                    name.clone(),
                    name.clone(),
                    [plain(&name)].into_iter().chain(blanks).collect(),
                ));
            }
        }
        if view.rows.is_empty() {
            view.notes.push("No Gateways. If you expected one, `meshctl analyze` may say why.".to_owned());
        }
        view
    }

    fn missing(&self) -> &[Missing] {
        &self.missing
    }

    fn outcome(&self) -> Outcome {
        let mut sockets = self.gateways.iter().flat_map(|it| &it.listeners).flat_map(|it| &it.sockets);
        let lacks_nodes = self.gateways.iter().any(|gateway| self.lacks_nodes(gateway));
        Outcome::finding_if(lacks_nodes || sockets.any(|socket| socket.error.is_some()))
    }
}

/// The code of the finding that keeps all nodes from serving a listener. Peers report it as a socket without a node.
fn rejection(listener: &Listener) -> Option<&str> {
    listener.sockets.iter().find(|socket| socket.node.is_empty())?.error.as_deref()?.split(':').next()
}

/// Says where a listener of a mesh on this machine is, if that is not its declared port, as with `lowPortOffset`.
fn moved_port(name: &str, listener: &Listener) -> Option<String> {
    let bound = listener.sockets.iter().filter(|socket| socket.error.is_none());
    let mut addresses = bound.filter_map(|socket| socket.address.as_ref()?.parse::<SocketAddr>().ok());
    let address = addresses.find(|it| it.ip().is_loopback() && u32::from(it.port()) != listener.port)?;
    Some(format!("{name}: port {} is served at {address}; -o wide shows the address on each node", listener.port))
}

fn cells(name: &str, gateway: &Gateway, listener: &Listener, wide: bool) -> Vec<Cell> {
    let nodes = BTreeSet::from_iter(listener.sockets.iter().map(|it| &it.node)).len();
    let failed = BTreeSet::from_iter(listener.sockets.iter().filter(|it| it.error.is_some()).map(|it| &it.node)).len();
    let tint = if failed > 0 || nodes == 0 { Tint::Bad } else { Tint::Good };
    let rejection = rejection(listener);
    let bound = rejection.map_or_else(|| format!("{}/{nodes}", nodes - failed), str::to_owned);
    let mut cells = vec![
        plain(name),
        plain(&listener.name),
        plain(&listener.protocol),
        plain(listener.port.to_string()),
        plain(listener.hostname.as_deref().unwrap_or(if rejection.is_some() { "" } else { "*" })),
        plain(listener.routes.to_string()),
        Cell::new(bound, tint),
        plain(gateway.addresses.join(",")),
    ];
    if wide {
        let bound = listener.sockets.iter().filter(|socket| socket.error.is_none());
        let sockets = bound.filter_map(|socket| Some(format!("{}={}", socket.node, socket.address.as_ref()?)));
        cells.push(plain(Vec::from_iter(sockets).join(",")));
    }
    cells
}

/// One line for each distinct reason why a listener is not bound.
fn problems(gateway: &str, listener: &Listener) -> Vec<String> {
    let mut by_error: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for socket in listener.sockets.iter().filter(|socket| !socket.node.is_empty()) {
        if let Some(error) = &socket.error {
            by_error.entry(error).or_default().push(&socket.node);
        }
    }
    let line = |(error, nodes): (&str, Vec<&str>)| {
        format!("{gateway}: listener {} is not bound on {}: {error}", listener.name, human::some_of(&nodes))
    };
    by_error.into_iter().map(line).collect()
}
