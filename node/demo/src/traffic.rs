//! The background requests of `--traffic`, which give the dashboard, `top` and `tap` something to show.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;

use crate::client::ProbeRequest;
use crate::examples::PORTAL;
use crate::fleet::{NODES, Node};
use crate::listeners::Listeners;

/// The pause between two requests to one node.
const PAUSE: Duration = Duration::from_millis(150);
/// Frequent paths are repeated. `/checkout` is split between two backends, and most requests cross the tunnel.
const SHOP_PATHS: [&str; 8] = ["/", "/checkout", "/cart/items", "/", "/checkout", "/cart/items", "/", "/checkout"];

/// Sends requests to every node until it is dropped.
pub(crate) async fn run(listeners: &Listeners) -> Infallible {
    join_all(NODES.map(|node| repeat(requests(listeners, node)))).await;
    // No listener is bound, which the screen reports.
    std::future::pending().await
}

async fn repeat(requests: Vec<ProbeRequest>) {
    for request in requests.iter().cycle() {
        // The user may kill a peer or delete a route.
        let _ = request.send().await;
        tokio::time::sleep(PAUSE).await;
    }
}

fn requests(listeners: &Listeners, node: Node) -> Vec<ProbeRequest> {
    let mut requests = Vec::new();
    if let Ok(web) = listeners.entry(node, "edge/web", 8080) {
        requests.extend(SHOP_PATHS.map(|path| ProbeRequest::get(web, "shop.example", path)));
    }
    if let Ok(api) = listeners.entry(node, "team-b/api", 8080) {
        requests.push(ProbeRequest::get(api, "v1.api.example", "/"));
    }
    if let Ok(ingress) = listeners.entry_of_port(node, 80) {
        requests.push(ProbeRequest::get(ingress, "intranet.example", "/wiki/start"));
    }
    if let Ok(portal) = listeners.entry(node, PORTAL.0, PORTAL.1) {
        // The login refuses the first, and the rate limit soon refuses the second.
        requests.extend(["/", "/limited"].map(|path| ProbeRequest::get(portal, &portal.to_string(), path)));
    }
    requests
}
