//! Checks routing: which rule matches, which pod responds, and whether the request uses the tunnel.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::atomic::Ordering;

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use http::Version;
use tokio::io::AsyncReadExt;

use super::super::client::{ProbeRequest, ProbeResponse};
use super::super::echo::Echo;
use super::super::fleet::{NODES, Node};
use super::super::via::Hop;
use super::context::CheckContext;
use super::report::{Detail, Report};

const A: Node = NODES[0];
const B: Node = NODES[1];
const C: Node = NODES[2];

/// For the weighted check: the number of requests, their concurrency, and the canary's share in percent.
const WEIGHTED: usize = 200;
const AT_ONCE: usize = 10;
const CANARY: f64 = 20.0;
/// Percentage points that the share may be off.
const TOLERANCE: f64 = 10.0;

/// The expected outcome of a request.
struct Expected {
    /// `namespace/name` of the Service.
    service: &'static str,
    /// Route and rule, or a prefix of them.
    route: &'static str,
    /// The path to the pod, if the placement of the pods determines it.
    way: Option<Hop>,
    /// Further assertions.
    also: fn(&ProbeResponse, &Echo) -> anyhow::Result<()>,
}

const fn want(service: &'static str, route: &'static str, way: Option<Hop>) -> Expected {
    Expected { service, route, way, also: |_, _| Ok(()) }
}

const LOCAL: Option<Hop> = Some(Hop::Local);
const TUNNEL: Option<Hop> = Some(Hop::Tunnel);

/// Runs the checks of this group.
///
/// # Errors
/// The report cannot be written.
pub(super) async fn check<W: Write>(bench: &CheckContext<'_>, report: &mut Report<'_, W>) -> anyhow::Result<()> {
    report.group("ROUTES  request, matching rule, node -> pod, path, time")?;
    let refused = bench.echoes.counters().refused.load(Ordering::Relaxed);
    for (what, node, ask, want) in served(bench) {
        report.record(what, expect_served(ask, node, want).await)?;
    }
    report.record("weighted 80/20", weighted(bench).await)?;
    for (what, node, ask, status, location) in local_replies(bench) {
        report.record(what, expect_local_reply(ask, node, status, location).await)?;
    }
    report.record("tunnel is not bypassed", refuses(bench, refused).await)?;
    Ok(())
}

type Served = (&'static str, Node, anyhow::Result<ProbeRequest>, Expected);

/// Requests that a pod serves.
fn served(bench: &CheckContext<'_>) -> Vec<Served> {
    let mut all = local_and_tunnel(bench);
    all.extend(paths_and_values(bench));
    all.extend(filters(bench));
    all.extend(tls_and_other_gateways(bench));
    all
}

const CART: &str = "shop/cart#1";

/// Same-node and cross-node requests, with each node as the edge.
fn local_and_tunnel(bench: &CheckContext<'_>) -> Vec<Served> {
    let canary = bench.shop(B, "/checkout").map(asks_for_canary);
    vec![
        ("same node", B, bench.shop(B, "/cart/items"), want("shop/cart", CART, LOCAL)),
        ("cross-node", A, bench.shop(A, "/cart/items"), want("shop/cart", CART, TUNNEL)),
        ("cross-node, third edge", C, bench.shop(C, "/cart/items"), want("shop/cart", CART, TUNNEL)),
        ("cross-node, to node-a", B, canary, want("shop/checkout-canary", "shop/checkout-canary#0", TUNNEL)),
    ]
}

fn asks_for_canary(ask: ProbeRequest) -> ProbeRequest {
    ask.header("x-canary", "always")
}

/// Matching by path, header and query.
fn paths_and_values(bench: &CheckContext<'_>) -> Vec<Served> {
    let front = |way| want("shop/storefront", "shop/storefront#0", way);
    let canary = |rule| want("shop/checkout-canary", rule, LOCAL);
    let header = bench.shop(A, "/checkout/pay").map(asks_for_canary);
    vec![
        ("prefix by segments", A, bench.shop(A, "/cartoon"), front(None)),
        ("header", A, header, canary("shop/checkout-canary#0")),
        ("query", A, bench.shop(A, "/search?beta=1"), canary("shop/products#1")),
        ("query, other value", A, bench.shop(A, "/search?beta=2"), front(None)),
        ("regex, whole path", C, bench.shop(C, "/products/x42"), front(TUNNEL)),
    ]
}

/// Filters that change the request or the response.
fn filters(bench: &CheckContext<'_>) -> Vec<Served> {
    let exact = Expected {
        also: |answer, _| {
            let header = answer.header("cache-control");
            ensure!(header == "no-store", "cache-control is {header:?}, not set by the filter");
            Ok(())
        },
        ..want("shop/cart", "shop/cart#0", LOCAL)
    };
    let regex = Expected {
        also: |_, echo| {
            let page = echo.headers.get("x-page").map_or("", String::as_str);
            ensure!(page == "product", "x-page is {page:?} at the pod, not set by the filter");
            Ok(())
        },
        ..want("shop/storefront", "shop/products#0", TUNNEL)
    };
    let rewrite = Expected {
        also: |_, echo| {
            ensure!(echo.path == "/cart/items?n=1", "the pod saw {}", echo.path);
            Ok(())
        },
        ..want("shop/cart", "shop/moved#0", LOCAL)
    };
    vec![
        ("exact, header to client", B, bench.shop(B, "/cart/health"), exact),
        ("regex, header to pod", C, bench.shop(C, "/products/42/reviews"), regex),
        ("rewrite", B, bench.shop(B, "/basket/items?n=1"), rewrite),
    ]
}

/// TLS, another team's Gateway, Ingress.
fn tls_and_other_gateways(bench: &CheckContext<'_>) -> Vec<Served> {
    let http1 = Expected { also: |answer, _| has_version(answer, Version::HTTP_11), ..want("shop/cart", CART, TUNNEL) };
    let http2 = Expected { also: |answer, _| has_version(answer, Version::HTTP_2), ..want("shop/cart", CART, LOCAL) };
    let intranet = |rule, way| want("legacy/intranet", rule, way);
    let ingress = |node, host, path| bench.ingress(node, host, path);
    vec![
        ("TLS, HTTP/1.1", A, bench.shop_tls(A, "/cart/items", false), http1),
        ("TLS, HTTP/2", B, bench.shop_tls(B, "/cart/items", true), http2),
        ("wildcard host", A, bench.team_b(A, "v1.eu.api.example", "/any"), want("team-b/echo", "team-b/echo#0", None)),
        ("Ingress, Prefix", C, ingress(C, "intranet.example", "/wiki/start"), intranet("legacy/intranet#0", LOCAL)),
        ("Ingress, Exact", A, ingress(A, "intranet.example", "/login"), intranet("legacy/intranet#1", TUNNEL)),
        ("Ingress, by segments", B, ingress(B, "intranet.example", "/wikis"), intranet("legacy/intranet#2", TUNNEL)),
        ("Ingress, default", B, ingress(B, "other.example", "/wiki"), intranet("legacy/intranet#2", TUNNEL)),
    ]
}

fn has_version(answer: &ProbeResponse, version: Version) -> anyhow::Result<()> {
    ensure!(answer.version == version, "the response used {:?} instead of {version:?}", answer.version);
    Ok(())
}

/// Sends a request, and compares the pod's echo with the peer's `x-meshgate-via` header.
async fn expect_served(ask: anyhow::Result<ProbeRequest>, from: Node, want: Expected) -> anyhow::Result<Detail> {
    let ask = ask?;
    let answer = ask.send().await.with_context(|| ask.url())?;
    let echo = answer.echo().with_context(|| ask.url())?;
    let via = answer.via().with_context(|| format!("x-meshgate-via is {:?}", answer.header("x-meshgate-via")))?;
    ensure!(echo.service == want.service, "{} responded instead of {}", echo.service, want.service);
    ensure!(via.route.starts_with(want.route), "route {} matched instead of {}", via.route, want.route);
    ensure!(via.node == from.name, "x-meshgate-via names {} instead of {}", via.node, from.name);
    // The pod's node proves the path, because a pod accepts connections only from its own node's peer.
    let way = if echo.node == from.name { Hop::Local } else { Hop::Tunnel };
    ensure!(via.way == way, "the peer reports {}, but the request went from {} to {}", via.way, from.name, echo.node);
    if let Some(wanted) = want.way {
        ensure!(way == wanted, "the path was {way} instead of {wanted}");
    }
    (want.also)(&answer, &echo)?;
    Ok(Detail::Request {
        asked: ask.url(),
        from,
        via: Some(via),
        pod: format!("{}@{}", echo.pod, echo.node),
        took: answer.took,
    })
}

type LocalReplyCase = (&'static str, Node, anyhow::Result<ProbeRequest>, u16, &'static str);

/// Requests that get a local reply.
fn local_replies(bench: &CheckContext<'_>) -> Vec<LocalReplyCase> {
    vec![
        ("redirect", A, bench.shop(A, "/old/chairs"), 301, "http://shop.example:8080/chairs"),
        ("redirect to HTTPS", C, bench.shop(C, "/account/me"), 308, "https://shop.example:8443/account/me"),
        (
            "unknown host",
            A,
            bench.shop(A, "/").map(|ask| ProbeRequest { host: "nobody.example".to_owned(), ..ask }),
            404,
            "",
        ),
        ("Gateways are isolated", B, bench.team_b(B, "shop.example", "/"), 404, ""),
        ("wildcard, bare domain", C, bench.team_b(C, "api.example", "/"), 404, ""),
    ]
}

async fn expect_local_reply(
    ask: anyhow::Result<ProbeRequest>,
    from: Node,
    status: u16,
    location: &str,
) -> anyhow::Result<Detail> {
    let ask = ask?;
    let answer = ask.send().await.with_context(|| ask.url())?;
    ensure!(answer.status == status, "{}: got status {} instead of {status}", ask.url(), answer.status);
    let said = answer.header("location");
    ensure!(said == location, "location is {said:?} instead of {location:?}");
    let arrow = if location.is_empty() { String::new() } else { format!(" -> {location}") };
    Ok(format!("{} at {}: {status}{arrow}, {:.1} ms", ask.url(), from.name, answer.took.as_secs_f64() * 1000.0).into())
}

/// Checks each backend's share of many requests.
async fn weighted(bench: &CheckContext<'_>) -> anyhow::Result<Detail> {
    let ask = bench.shop(A, "/checkout")?;
    let mut pods: BTreeMap<String, usize> = BTreeMap::new();
    for _ in 0..WEIGHTED / AT_ONCE {
        let round = try_join_all((0..AT_ONCE).map(|_| async { ask.send().await?.echo() })).await?;
        for echo in round {
            *pods.entry(format!("{}@{}", echo.pod, echo.node)).or_default() += 1;
        }
    }
    let canary: usize = pods.iter().filter(|(pod, _)| pod.contains("canary")).map(|(_, count)| count).sum();
    #[expect(clippy::cast_precision_loss, reason = "a few hundred")]
    let share = canary as f64 * 100.0 / WEIGHTED as f64;
    let shares: Vec<String> = pods.iter().map(|(pod, count)| format!("{pod} {count}")).collect();
    ensure!((share - CANARY).abs() <= TOLERANCE, "canary got {share:.0} %: {}", shares.join(", "));
    Ok(format!("{WEIGHTED} x {}: {}", ask.url(), shares.join(", ")).into())
}

/// Checks that no pod was contacted directly from another node, and that a pod closes such a connection unread.
async fn refuses(bench: &CheckContext<'_>, before: u64) -> anyhow::Result<Detail> {
    let counters = bench.echoes.counters();
    let meanwhile = counters.refused.load(Ordering::Relaxed) - before;
    ensure!(meanwhile == 0, "{meanwhile} connections from other nodes bypassed the tunnel");
    let backend = bench.echoes.backends().first().context("no backend")?;
    let mut stream = tokio::net::TcpStream::connect(backend.address).await?;
    let mut byte = [0];
    match tokio::time::timeout(super::LIMIT, stream.read(&mut byte)).await {
        Ok(Ok(0) | Err(_)) => {}
        Ok(Ok(_)) => bail!("{} responded to a direct connection", backend.pod),
        Err(_) => bail!("{} kept a direct connection open", backend.pod),
    }
    Ok(format!(
        "all {} requests reached their pod through its node's peer; a direct connection to {} was closed",
        counters.requests.load(Ordering::Relaxed),
        backend.pod
    )
    .into())
}
