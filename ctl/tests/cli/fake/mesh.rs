//! A healthy mesh of three nodes with two routes.

use std::sync::{Arc, Mutex};

use meshgate_proto::admin::*;

use super::Fake;

pub const ROOT: &str = "9f3a5b0000000000000000000000000000000000000000000000000000000fc1";

pub fn head() -> Option<HeadId> {
    Some(HeadId { epoch: 2, rev: 18233 })
}

pub fn fake() -> Fake {
    Fake {
        routes: Arc::new(Mutex::new(routes())),
        explained: explained(),
        peers: peers(),
        pods: pods(),
        verify: verify(),
        leader: GetLeaderResponse { node: "node-c".into(), epoch: 2, since_ms: 1_760_000_000_000, rev: 18233 },
        waits: Arc::new(Mutex::new(vec![live()])),
        findings: ListFindingsResponse::default(),
        status: status(),
        ..Fake::default()
    }
}

/// Three pods of one workload. The node of the last does not respond.
pub fn pods() -> ListPodsResponse {
    let pod = |name: &str, node: &str, protected, plain| MeshPod {
        namespace: "shop".into(),
        name: name.into(),
        service_account: "cart".into(),
        node: node.into(),
        mode: "strict".into(),
        capture: "captured".into(),
        problem: String::new(),
        protected,
        plain,
    };
    let silent = MeshPod { capture: "unknown".into(), problem: "no response".into(), ..pod("cart-2", "node-b", 0, 0) };
    let nodes = vec![
        MeshNode { node: "node-a".into(), problem: String::new(), fallbacks: 4 },
        MeshNode { node: "node-b".into(), problem: "no response".into(), fallbacks: 0 },
    ];
    ListPodsResponse { pods: vec![pod("cart-0", "node-a", 999, 0), pod("cart-1", "node-a", 0, 1), silent], nodes }
}

pub fn routes() -> ListRoutesResponse {
    let cart = Route {
        host: "shop.example".into(),
        path: "/cart/*".into(),
        matches: "GET".into(),
        kind: "HTTPRoute".into(),
        namespace: "shop".into(),
        name: "cart".into(),
        rule: 2,
        rule_name: "canary".into(),
        backends: "cart:8080 90% cart-v2:8080 10%".into(),
        policies: "retry".into(),
        qualified_backends: "service/shop/cart:8080".into(),
        qualified_policies: "retry".into(),
        generation: 7,
        gateway_namespace: "infra".into(),
        gateway_name: "edge".into(),
        listener: "https".into(),
        port: 443,
        protocol: "HTTPS".into(),
        addresses: vec!["127.1.0.2:10443".into()],
        gateway_kind: "Gateway".into(),
        clients: String::new(),
        applied: None,
    };
    let all = Route {
        host: String::new(),
        path: "/*".into(),
        matches: String::new(),
        kind: "Ingress".into(),
        name: "all".into(),
        rule: 0,
        rule_name: String::new(),
        backends: "shop:80".into(),
        policies: String::new(),
        qualified_backends: "service/shop/shop:80".into(),
        qualified_policies: String::new(),
        generation: 1,
        listener: "http".into(),
        port: 80,
        protocol: "HTTP".into(),
        addresses: vec!["127.1.0.2:10080".into(), "127.1.0.3:10080".into()],
        ..cart.clone()
    };
    let split = Route {
        path: "/v2/*".into(),
        kind: "HTTPRoute".into(),
        name: "split".into(),
        backends: "cart-v2:80".into(),
        // As an older peer sends it.
        qualified_backends: String::new(),
        gateway_kind: "Service".into(),
        gateway_namespace: "shop".into(),
        gateway_name: "cart".into(),
        clients: "web".into(),
        listener: "80".into(),
        addresses: Vec::new(),
        ..all.clone()
    };
    ListRoutesResponse { head: head(), routes: vec![cart, all, split], live: 3, expected: 3 }
}

/// The second route matches; the first requires another method.
pub fn explained() -> ExplainResponse {
    let mut tried = routes().routes.into_iter().map(Some);
    let mut one = |verdict: &str, lacks: &str| Tried {
        route: tried.next().unwrap(),
        verdict: verdict.into(),
        lacks: lacks.into(),
    };
    let tried = vec![one("lacks", "method GET"), one("taken", ""), one("lacks", "path")];
    let (backend, address) = ("shop:80".into(), "10.0.0.7:8080".into());
    let endpoint = Endpoint { backend, address, node: "node-b".into(), pod: "shop-0".into(), namespace: "shop".into() };
    let explained = Explained {
        gateway_namespace: "infra".into(),
        gateway_name: "edge".into(),
        port: 443,
        tried,
        endpoints: vec![endpoint],
        ..Explained::default()
    };
    ExplainResponse { head: head(), explained: vec![explained], ..ExplainResponse::default() }
}

pub fn peers() -> ListPeersResponse {
    let own = Peer {
        node: "node-a".into(),
        instance: "00c0ffee00c0ffee".into(),
        ready: true,
        state: "serving".into(),
        version: "0.1.0".into(),
        head: head(),
        root: ROOT.into(),
        lag: 0,
        leader: false,
        roles: vec!["gateway".into(), "reconciler".into()],
        tunnel: None,
        certificate_not_after: 4_102_444_800,
        address: "127.1.0.1".into(),
        self_: true,
        authorities: vec!["0badcafe".into(), "5ca1ab1e".into()],
        settled: false,
    };
    let quic =
        Tunnel { transport: "quic".into(), rtt_ms: 0.42, loss_percent: 0.0, mtu: 8952, connections: 1, gso: true };
    let tcp = Tunnel { transport: "tcp".into(), loss_percent: 1.5, mtu: 0, gso: false, connections: 2, ..quic.clone() };
    let b = Peer { node: "node-b".into(), tunnel: Some(quic), leader: true, self_: false, ..own.clone() };
    let c = Peer {
        node: "node-c".into(),
        ready: false,
        state: "draining".into(),
        lag: 3,
        head: Some(HeadId { epoch: 2, rev: 18230 }),
        tunnel: Some(tcp),
        certificate_not_after: 1,
        self_: false,
        ..own.clone()
    };
    let d = Peer {
        node: "node-d".into(),
        ready: false,
        state: "unreachable".into(),
        head: None,
        root: String::new(),
        tunnel: Some(Tunnel { transport: "none".into(), ..Tunnel::default() }),
        certificate_not_after: 0,
        self_: false,
        ..own.clone()
    };
    ListPeersResponse { peers: vec![own, b, c, d] }
}

pub fn digest(node: &str, verdict: &str) -> PeerDigest {
    PeerDigest { node: node.into(), head: head(), root: ROOT.into(), verdict: verdict.into(), held: Vec::new() }
}

pub fn verify() -> VerifyResponse {
    VerifyResponse {
        head: head(),
        root: ROOT.into(),
        signature_ok: true,
        signed_by: "node-c".into(),
        problem: String::new(),
        resources: 42,
        peers: vec![digest("node-b", "same"), digest("node-c", "same")],
    }
}

pub fn live() -> WaitResponse {
    WaitResponse {
        result: "live".into(),
        head: head(),
        generation: 7,
        live: 3,
        expected: 3,
        took_ms: 21.3,
        slowest_node: "node-c".into(),
        slowest_ms: 19.2,
        missing: Vec::new(),
        reasons: Vec::new(),
    }
}

pub fn findings() -> ListFindingsResponse {
    let shadowed = Finding {
        code: "MG0102".into(),
        severity: "warning".into(),
        kind: "HTTPRoute".into(),
        namespace: "shop".into(),
        name: "all".into(),
        field: "spec.rules[0]".into(),
        message: "shadowed by shop/cart rule 2".into(),
        origin: "routes.yaml:31".into(),
    };
    let missing = Finding {
        code: "MG0201".into(),
        severity: "error".into(),
        kind: "GatewayClass".into(),
        namespace: String::new(),
        name: "meshgate".into(),
        field: String::new(),
        message: "no such controller".into(),
        origin: String::new(),
    };
    ListFindingsResponse { findings: vec![shadowed, missing] }
}

pub fn status() -> GetStatusResponse {
    let bound = Bound {
        gateway: "infra/edge".into(),
        port: 443,
        address: "127.1.0.2:10443".into(),
        error: String::new(),
        protocol: "HTTPS".into(),
    };
    let busy = Bound { port: 80, error: "address in use".into(), protocol: "HTTP".into(), ..bound.clone() };
    GetStatusResponse {
        node: "node-a".into(),
        version: "0.1.0".into(),
        ready: true,
        not_ready_reason: String::new(),
        head: head(),
        root: ROOT.into(),
        leader: "node-c".into(),
        requests_total: 1000,
        requests_local: 600,
        requests_tunnel: 398,
        requests_failed: 2,
        routes: 2,
        peers_alive: 3,
        findings: 1,
        bound: vec![bound, busy],
        uptime_ms: 200_000,
        is_leader: false,
    }
}
