//! `gateways`, `endpoints`, `certs`, `routes --stats`, `tap` and `top`: their output, and what they do when peers are
//! missing or older.

use meshgate_core::printable::needs_escape;
use meshgate_proto::admin::*;
use serde_json::{Value, json};

use crate::fake::inspect::current;
use crate::fake::{self, Running, mesh, meshctl, squeezed};

const PARTIAL: &str = "warning: partial result: node-c is unreachable\n";

#[test]
fn gateways() {
    let peer = current().serve();
    let run = peer.run("gateways");
    let expected = [
        "GATEWAY LISTENER PROTOCOL PORT HOSTNAME ROUTES BOUND ADDRESSES",
        "gateway/infra/edge https HTTPS 443 shop.example 2 1/2 10.0.0.1",
        "ingressclass/nginx - - - - - - -",
    ];
    assert_eq!(squeezed(&run.stdout), expected);
    let problem = "gateway/infra/edge: listener https is not bound on node-b: address in use";
    assert_eq!((run.code, run.stderr), (1, format!("{problem}\n{PARTIAL}")));
    assert!(peer.run("gateways -o wide").stdout.contains(" node-a=10.0.0.1:443\n"));
    assert_eq!(peer.run("gateways -o name").stdout, "gateway/infra/edge\ningressclass/nginx\n");
}

#[test]
fn a_gateway_that_no_node_serves_is_a_finding() {
    let mut fake = current();
    fake.inspection.as_mut().unwrap().gateways.gateways[0].listeners[0].sockets.clear();
    let run = fake.serve().run("gateways");
    assert!(run.code == 1 && run.stderr.starts_with("gateway/infra/edge: no node that responded"), "{}", run.stderr);
}

#[test]
fn endpoints() {
    let peer = current().serve();
    let run = peer.run("endpoints");
    let expected = [
        "BACKEND ENDPOINT POD NODE STATE IN-FLIGHT LATENCY EJECTED",
        "service/shop/cart:8080 10.0.0.7:3000 pod/shop/cart-0 node-b ready 3 2ms 1/2",
        "service/shop/cart:9090 <none> - - - - - -",
    ];
    assert_eq!(squeezed(&run.stdout), expected);
    assert_eq!((run.code, run.stderr.as_str()), (0, PARTIAL));
    let by_peer = [
        "service/shop/cart:8080 10.0.0.7:3000 pod/shop/cart-0 node-b ready 2 1ms no 0 node-a z1",
        "service/shop/cart:8080 10.0.0.7:3000 pod/shop/cart-0 node-b ready 1 3ms yes 5 node-b z1",
    ];
    assert_eq!(squeezed(&peer.run("endpoints cart:8080 -o wide --no-headers").stdout), by_peer);
    assert_eq!(peer.run("endpoints cart:1").code, 1);
    for wrong in ["shop/cart -n other", "gateway/shop/cart", "a/b/c/d", "--route cart"] {
        assert_eq!(peer.run(&format!("endpoints {wrong}")).code, 2, "{wrong}");
    }
}

#[test]
fn certs() {
    let peer = current().serve();
    let run = peer.run("certs");
    assert_eq!(squeezed(&run.stdout)[1], "listener secret/shop/tls expired 2020-09-13T12:26:40Z 2");
    assert_eq!((run.code, run.stderr.as_str()), (1, PARTIAL));
    let wide = squeezed(&peer.run("certs -o wide").stdout);
    assert!(
        wide[1].ends_with("node-a,node-b 2017-07-14T02:40:00Z 01ab CN=shop.example CN=ca shop.example"),
        "{wide:?}"
    );
    let run = peer.run("certs --kind node -o name");
    assert_eq!((run.code, run.stdout.as_str()), (0, "peer/node-a\n"));
}

#[test]
fn route_stats() {
    let run = current().serve_with_socket().run("routes --stats");
    let expected = [
        "HOST PORT PATH MATCH RULE RPS ERRORS P50 P99",
        "shop.example 443 /cart/* GET httproute/shop/cart#2 20 2.5% 1ms 20ms",
        "* 80 /* - ingress/shop/all#0 0 - - -",
    ];
    assert_eq!(squeezed(&run.stdout)[..3], expected);
    assert_eq!((run.code, run.stderr.as_str()), (0, PARTIAL));
}

#[test]
fn long_routes_fit_120_columns_except_in_wide() {
    let fake = current();
    let long = Route {
        host: "checkout-api.payments.eu-central-1.staging.internal.example.com".into(),
        path: "/api/v2/organizations/settings/payment-methods/*".into(),
        matches: "POST x-feature-flag:new-checkout-experience".into(),
        namespace: "payments-staging".into(),
        name: "checkout-canary".into(),
        qualified_backends: "service/payments/stable:8080 90%, service/payments/canary:8080 10%".into(),
        ..mesh::routes().routes.remove(0)
    };
    fake.routes.lock().unwrap().routes.push(long.clone());
    let peer = fake.serve_with_socket();
    for args in ["routes", "routes --stats"] {
        let run = peer.run(args);
        assert!(run.stdout.lines().all(|line| line.chars().count() <= 120), "{}", run.stdout);
        assert!(run.stderr.contains("-o wide shows them in full"), "{}", run.stderr);
        let wide = peer.run(&format!("{args} -o wide")).stdout;
        assert!(
            [&long.host, &long.path, &long.matches, &long.qualified_backends].iter().all(|it| wide.contains(*it)),
            "{wide}"
        );
    }
    assert!(peer.run("routes").stdout.contains("httproute/payments-staging/checkout-canary#2"));
}

#[test]
fn top() {
    let peer = current().serve_with_socket();
    let run = peer.run("top --once");
    let expected = [
        "Last 10s on 2 nodes: 25 rps, 4% errors, p99 20ms",
        "ROUTE RPS ERRORS P50 P99 REFUSED",
        "httproute/shop/cart 20 2.5% 1ms 20ms ?",
        "<no-route> 5 10% 1ms 20ms ?",
    ];
    assert_eq!(squeezed(&run.stdout), expected);
    assert_eq!((run.code, run.stderr.as_str()), (0, PARTIAL));
    let rows = |args: &str| squeezed(&peer.run(&format!("top --once --no-headers {args}")).stdout);
    assert_eq!(rows("--sort errors"), [expected[3], expected[2]]);
    assert_eq!(rows("-n shop"), [expected[2]]);
    assert_eq!(rows("workloads -o wide"), ["serviceaccount/shop/cart 20 2.5% 1ms 5ms 20ms 200 ?"]);
    assert_eq!(rows("calls"), ["gateway/infra/edge serviceaccount/shop/cart 20 2.5% 1ms 20ms ?"]);

    let mut piped = Running::start(meshctl(&format!("--server {} top", peer.address)));
    let lines = Vec::from_iter((0..10).map(|_| piped.line()));
    assert_eq!(squeezed(&lines.join("\n")), [&expected[..], &[""], &expected[..]].concat());
    assert_eq!(piped.stop(), (0, PARTIAL.to_owned()));
}

#[test]
fn tap() {
    let peer = current().serve_with_socket();
    let run = peer.run("tap --count 2");
    let expected = "\
TIME           STATUS   DURATION   SOURCE            ROUTE                   DESTINATION       REQUEST
08:53:20.250   503      1.5ms      192.0.2.1         httproute/shop/cart#2   pod/shop/cart-0   GET shop.example/cart (connect_failed)
08:53:20.250   open     1.2ms      pod/web/front-0   tcproute/shop/cart#0    pod/shop/cart-0   TCP
";
    assert_eq!((run.code, run.stdout.as_str()), (0, expected));
    let start = format!("Listening on 2 nodes. Press Ctrl-C to stop.\n{PARTIAL}warning: dropped 7 events;");
    assert!(run.stderr.starts_with(&start), "{}", run.stderr);
    let wide = squeezed(&peer.run("tap -c 1 -o wide").stdout);
    assert!(wide[1].contains("node-a gateway/infra/edge service/shop/cart:8080 10.0.0.7:3000 tunnel"), "{wide:?}");
    for (filter, kind) in [("--route tcproute/shop/cart", "tcp"), ("--route cart#2", "http")] {
        let event: Value = serde_json::from_str(&peer.run(&format!("tap -c 1 -o json {filter}")).stdout).unwrap();
        assert_eq!(event["kind"], kind);
    }
}

#[test]
fn the_window_of_top_is_a_duration_or_seconds() {
    let peer = current().serve_with_socket();
    for (window, code) in [("5s", 0), ("5", 0), ("0s", 2), ("2m", 2), ("1500ms", 2), ("soon", 2)] {
        assert_eq!(peer.run(&format!("top --once --window {window}")).code, code, "{window}");
    }
}

#[test]
fn tap_notes_a_route_that_is_not_served() {
    let peer = current().serve_with_socket();
    assert!(peer.run("tap -c 1 --route shop/crat").stderr.contains("note: no route shop/crat is served"));
    assert!(!peer.run("tap -c 1 --route shop/cart").stderr.contains("note:"));
}

#[test]
fn tap_reconnects_when_its_stream_ends() {
    let run = current().serve_with_socket().run("tap --count 3 -o json");
    assert_eq!((run.code, run.stdout.lines().count()), (0, 3));
    assert!(
        run.stderr.contains("the peer ended the stream (Unavailable); reconnecting\nListening on"),
        "{}",
        run.stderr
    );
}

#[test]
fn what_one_command_prints_is_an_argument_of_another() {
    let fake = current();
    let asked = fake.asked.clone();
    let peer = fake.serve_with_socket();
    for (args, request) in [
        ("wait httproute/shop/cart#2", r#"kind: "HTTPRoute", namespace: "shop", name: "cart""#),
        ("wait service/shop/cart:8080", r#"kind: "Service", namespace: "shop", name: "cart""#),
        ("routes --gateway gateway/infra/edge", r#"gateway: "infra/edge""#),
        ("routes --gateway gateway/edge", r#"gateway: "gateway/edge""#),
        ("explain a.test --gateway ingressclass/nginx", r#"gateway: "/nginx""#),
        ("explain a.test --service-account serviceaccount/shop/cart", r#"service_account: "shop/cart""#),
        ("endpoints service/shop/cart:8080", r#"namespace: "shop", service: "cart""#),
        ("endpoints --route httproute/shop/cart#2", r#"route: "shop/cart""#),
        ("tap -c 1 --route httproute/shop/cart#2 --host a --path /b", r#"route: "shop/cart", host: "a", path: "/b""#),
        ("tap -c 1 --status 5xx --source pod/web/front-0", r#"status: "5xx", source: "web/front-0""#),
        (
            "tap -c 1 --source 10.0.0.0/8 --to service/shop/cart:8080",
            r#"source: "10.0.0.0/8", destination: "shop/cart""#,
        ),
        ("tap -c 1 --source gateway/infra/edge --to serviceaccount/a/b", r#"source: "", destination: "a/b""#),
        ("tap -c 1 -n shop --node peer/node-a", r#"namespace: "shop", node: "node-a""#),
        ("tap -c 1 --max-rate 5", "max_rate: 5"),
        ("tap -c 1 --source gateway/infra/edge", r#"gateway: "infra/edge""#),
    ] {
        let run = peer.run(args);
        let asked = std::mem::take(&mut *asked.lock().unwrap());
        assert!(asked.iter().any(|it| it.contains(request)), "{args}: {asked:?} {}", run.stderr);
    }
}

#[test]
fn an_older_peer_is_passed_over() {
    let (older, newer) = (mesh::fake().serve(), current().serve_with_socket());
    for args in ["endpoints", "top --once"] {
        let run = fake::run(&format!("{args} --server {},{}", older.address, newer.address));
        assert_eq!((run.code, run.stderr.as_str()), (0, PARTIAL), "{args}");
    }
}

#[test]
fn an_older_peer_tells_what_it_can() {
    let mut older = mesh::fake();
    older.status.bound.iter_mut().for_each(|bound| bound.gateway = "Gateway infra/edge".into());
    let peer = older.serve();
    for (args, row) in [
        ("routes --stats", "shop.example 443 /cart/* GET httproute/shop/cart#2 ? ? ? ?"),
        ("gateways", "gateway/infra/edge https HTTPS 443 * 1 1/1 -"),
        ("certs", "node peer/node-c expired 1970-01-01T00:00:01Z node-c"),
    ] {
        let run = peer.run(args);
        assert_eq!(squeezed(&run.stdout)[1], row);
        assert!(run.stderr.contains("partial result") && run.stderr.contains("older version"), "{}", run.stderr);
        let document: Value = serde_json::from_str(&peer.run(&format!("{args} -o json")).stdout).unwrap();
        assert!(document["missing"][0]["problem"].as_str().unwrap().contains("older version"), "{document}");
    }
    for args in ["endpoints", "tap", "top"] {
        let run = peer.run(args);
        assert!(run.code == 3 && run.stderr.starts_with("error: every peer that responded runs an older"), "{args}");
    }
}

#[test]
fn live_traffic_needs_the_socket_of_the_very_peer() {
    let run = current().serve().run("tap");
    assert!(run.code == 3 && run.stderr.contains("node-a has no admin socket: no run folder"), "{}", run.stderr);

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("admin.sock");
    let mut remote = current();
    let socket = GetSocketResponse { node: "far".into(), path: path.display().to_string(), problem: String::new() };
    remote.inspection.as_mut().unwrap().socket = socket;
    let remote = remote.serve();
    let run = remote.run("top");
    assert!(run.code == 3 && run.stderr.contains("leave out --server"), "{}", run.stderr);
    let _local = current().serve_unix(&path);
    assert!(remote.run("top").stderr.contains("on this machine it belongs to node-a"));
    let run = remote.run("routes --stats -o json");
    let document: Value = serde_json::from_str(&run.stdout).unwrap();
    assert_eq!((run.code, &document["routes"][0]["stats"]), (0, &json!(null)));
}

#[test]
fn hostile_text_is_escaped_in_every_format() {
    const TEXT: &str = "<b>\x1b[2J\u{9b}\u{202e}\u{2066}\x7f\t";
    let mut fake = current();
    fake.routes.lock().unwrap().routes[0].name = TEXT.into();
    fake.findings = mesh::findings();
    fake.findings.findings[0].name = TEXT.into();
    let inspection = fake.inspection.as_mut().unwrap();
    inspection.gateways.gateways[0].name = TEXT.into();
    inspection.endpoints.endpoints[0].backend = TEXT.into();
    inspection.endpoints.missing[0].problem = TEXT.into();
    inspection.certificates.certificates[0].subject = "<b>\u{202e}".into();
    inspection.certificates.certificates[0].name = "<b>\u{202e}".into();
    inspection.top.routes[0].name = TEXT.into();
    inspection.tap[0].events[0].path = TEXT.into();
    let peer = fake.serve_with_socket();
    let is_clean = |run: &fake::Run| !(run.stdout.clone() + &run.stderr).contains(|c| c != '\n' && needs_escape(c));
    for verb in ["routes", "analyze", "gateways", "endpoints", "certs", "top --once", "tap -c 1"] {
        let [table, json, yaml] = ["wide", "json", "yaml"].map(|format| peer.run(&format!("{verb} -o {format}")));
        for run in [&table, &json, &yaml] {
            assert!(is_clean(run) && run.stdout.contains("<b>"), "{verb}: {:?} {:?}", run.stdout, run.stderr);
        }
        let document: Value = serde_json::from_str(&json.stdout).unwrap();
        assert!(document.to_string().contains('\u{202e}'), "the value is kept: {document}");
        assert_eq!(serde_saphyr::from_str::<Value>(&yaml.stdout).unwrap(), document, "{verb}");
    }
    for args in ["wait a\u{202e}", "routes -o \u{202e}", "analyze -f /nonexistent/\u{202e}"] {
        let run = peer.run(args);
        assert!(is_clean(&run) && run.stderr.contains("\\u{202e}"), "{:?}", run.stderr);
    }
}

#[test]
fn every_listing_can_be_watched_until_it_is_interrupted() {
    let peer = current().serve_with_socket();
    for verb in ["routes --stats", "gateways", "endpoints", "certs", "peers", "mesh", "analyze"] {
        let mut watch = Running::start(meshctl(&format!("--server {} {verb} --watch", peer.address)));
        assert_eq!(watch.line(), peer.run(verb).stdout.lines().next().unwrap());
        assert_eq!(watch.stop().0, 0, "{verb}");
    }
}
