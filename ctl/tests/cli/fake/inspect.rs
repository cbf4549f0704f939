//! Canned responses of the services that older peers lack.

use std::pin::Pin;
use std::time::Duration;

use meshgate_proto::admin::inspect_server::Inspect;
use meshgate_proto::admin::traffic_server::Traffic;
use meshgate_proto::admin::*;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use super::{Fake, mesh};

/// What a current peer knows in addition.
#[derive(Clone, Default)]
pub struct Inspection {
    pub gateways: ListGatewaysResponse,
    pub endpoints: ListEndpointsResponse,
    pub certificates: ListCertificatesResponse,
    pub socket: GetSocketResponse,
    /// Sent in order, after which the stream ends.
    pub tap: Vec<TapResponse>,
    /// Sent again and again.
    pub top: TopResponse,
}

/// The mesh of [`mesh::fake`], in which node-c is unreachable.
pub fn current() -> Fake {
    let inspection = Inspection {
        gateways: gateways(),
        endpoints: endpoints(),
        certificates: certificates(),
        socket: GetSocketResponse { node: "node-a".into(), problem: "no run folder".into(), ..Default::default() },
        tap: vec![TapResponse { events: events(), dropped: 7, missing: missing(), nodes: 2 }],
        top: top(),
    };
    Fake { inspection: Some(inspection), ..mesh::fake() }
}

fn missing() -> Vec<MissingNode> {
    vec![MissingNode { node: "node-c".into(), problem: "is unreachable".into() }]
}

fn gateways() -> ListGatewaysResponse {
    let socket =
        |node: &str, error: &str| NodeSocket { node: node.into(), address: "10.0.0.1:443".into(), error: error.into() };
    let listener = ListenerInfo {
        name: "https".into(),
        protocol: "HTTPS".into(),
        port: 443,
        hostname: "shop.example".into(),
        routes: 2,
        sockets: vec![socket("node-a", ""), socket("node-b", "address in use")],
    };
    let edge = GatewayInfo {
        kind: "Gateway".into(),
        namespace: "infra".into(),
        name: "edge".into(),
        addresses: vec!["10.0.0.1".into()],
        listeners: vec![listener],
        routes: 2,
    };
    let class = GatewayInfo { kind: "IngressClass".into(), name: "nginx".into(), ..GatewayInfo::default() };
    ListGatewaysResponse { head: mesh::head(), gateways: vec![edge, class], missing: missing() }
}

fn endpoints() -> ListEndpointsResponse {
    let load = |node: &str, in_flight, latency_ms, failures| EndpointLoad {
        node: node.into(),
        in_flight,
        latency_ms,
        ejected: failures > 0,
        failures,
    };
    let endpoint = EndpointInfo {
        backend: "shop/cart:8080".into(),
        address: "10.0.0.7:3000".into(),
        pod: "cart-0".into(),
        node: "node-b".into(),
        zone: "z1".into(),
        state: "ready".into(),
        loads: vec![load("node-a", 2, 1.0, 0), load("node-b", 1, 3.0, 5)],
    };
    let empty_backends = vec!["shop/cart:9090".into()];
    ListEndpointsResponse { head: mesh::head(), endpoints: vec![endpoint], missing: missing(), empty_backends }
}

fn certificates() -> ListCertificatesResponse {
    let expired = CertificateInfo {
        kind: "listener".into(),
        name: "shop/tls".into(),
        subject: "CN=shop.example".into(),
        names: vec!["shop.example".into()],
        issuer: "CN=ca".into(),
        serial: "01ab".into(),
        not_before: 1_500_000_000,
        not_after: 1_600_000_000,
        nodes: vec!["node-a".into(), "node-b".into()],
    };
    let (kind, name, nodes) = ("node".into(), "node-a".into(), vec!["node-a".into()]);
    let valid = CertificateInfo { kind, name, nodes, not_after: 4_102_444_800, ..expired.clone() };
    ListCertificatesResponse { certificates: vec![expired, valid], missing: missing() }
}

fn events() -> Vec<TapEvent> {
    let request = TapEvent {
        ts: 1_760_000_000.25,
        kind: "http".into(),
        phase: "end".into(),
        node: "node-a".into(),
        reporter: "gateway".into(),
        gateway: "infra/edge".into(),
        route: "shop/cart".into(),
        route_kind: "HTTPRoute".into(),
        rule: Some(2),
        backend: "shop/cart:8080".into(),
        method: "GET".into(),
        host: "shop.example".into(),
        path: "/cart".into(),
        protocol: "HTTP/1.1".into(),
        status: 503,
        reason: "connect_failed".into(),
        dur_us: 1500,
        ttfb_us: 1200,
        src_ip: "192.0.2.1".into(),
        dst: "10.0.0.7:3000".into(),
        dst_pod: "cart-0".into(),
        via: "tunnel".into(),
        ..TapEvent::default()
    };
    let connection = TapEvent {
        kind: "tcp".into(),
        phase: "open".into(),
        route_kind: "TCPRoute".into(),
        rule: Some(0),
        method: String::new(),
        host: String::new(),
        path: String::new(),
        status: 0,
        reason: "ok".into(),
        src_pod: "web/front-0".into(),
        ..request.clone()
    };
    vec![request, connection]
}

fn top() -> TopResponse {
    let stats = |count: u32, errors| {
        let rate = f64::from(count) / 10.0;
        Some(TrafficStats { count: count.into(), errors, rate, p50_ms: 1.0, p95_ms: 5.0, p99_ms: 20.0 })
    };
    let cart = RouteTraffic {
        kind: "HTTPRoute".into(),
        namespace: "shop".into(),
        name: "cart".into(),
        rule: 2,
        stats: stats(200, 5),
    };
    let call = CallTraffic {
        source: "gateway/infra/edge".into(),
        destination: "serviceaccount/shop/cart".into(),
        stats: stats(200, 5),
    };
    TopResponse {
        seconds: 10.0,
        total: stats(250, 10),
        routes: vec![cart.clone(), RouteTraffic { stats: stats(50, 5), ..RouteTraffic::default() }],
        rules: vec![cart],
        workloads: vec![CallTraffic { source: String::new(), ..call.clone() }],
        calls: vec![call],
        missing: missing(),
        nodes: 2,
        ..TopResponse::default()
    }
}

/// A fake peer's `Inspect` and `Traffic` services.
#[derive(Clone)]
pub struct Current(pub Fake, pub Inspection);

type Reply<T> = Result<Response<T>, Status>;
type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Inspect for Current {
    async fn list_gateways(&self, q: Request<ListGatewaysRequest>) -> Reply<ListGatewaysResponse> {
        self.0.answer(q, self.1.gateways.clone()).await
    }

    async fn list_endpoints(&self, q: Request<ListEndpointsRequest>) -> Reply<ListEndpointsResponse> {
        self.0.answer(q, self.1.endpoints.clone()).await
    }

    async fn list_certificates(&self, q: Request<ListCertificatesRequest>) -> Reply<ListCertificatesResponse> {
        self.0.answer(q, self.1.certificates.clone()).await
    }

    async fn list_tunnels(&self, q: Request<ListTunnelsRequest>) -> Reply<ListTunnelsResponse> {
        self.0.answer(q, Default::default()).await
    }

    async fn list_edits(&self, q: Request<ListEditsRequest>) -> Reply<ListEditsResponse> {
        self.0.answer(q, Default::default()).await
    }

    async fn probe_tunnels(&self, q: Request<ProbeTunnelsRequest>) -> Reply<ProbeTunnelsResponse> {
        self.0.answer(q, Default::default()).await
    }

    async fn get_diagnostics(&self, q: Request<GetDiagnosticsRequest>) -> Reply<GetDiagnosticsResponse> {
        self.0.answer(q, Default::default()).await
    }

    async fn get_socket(&self, q: Request<GetSocketRequest>) -> Reply<GetSocketResponse> {
        self.0.answer(q, self.1.socket.clone()).await
    }
}

#[tonic::async_trait]
impl Traffic for Current {
    type TapStream = Messages<TapResponse>;
    type TopStream = Messages<TopResponse>;

    async fn tap(&self, q: Request<TapRequest>) -> Reply<Self::TapStream> {
        let (filter, mut responses) = (q.get_ref().filter.clone().unwrap_or_default(), self.1.tap.clone());
        for response in &mut responses {
            response.events.retain(|event| {
                (filter.route_kind.is_empty() || event.route_kind == filter.route_kind)
                    && (filter.rule.is_none() || event.rule == filter.rule)
            });
        }
        let stream: Self::TapStream = Box::pin(tokio_stream::iter(responses).map(Ok));
        self.0.answer(q, stream).await
    }

    async fn top(&self, q: Request<TopRequest>) -> Reply<Self::TopStream> {
        let (wanted, mut report) = (q.get_ref(), self.1.top.clone());
        report.routes.retain(|_| wanted.routes);
        report.rules.retain(|_| wanted.rules);
        report.workloads.retain(|_| wanted.workloads);
        report.calls.retain(|_| wanted.calls);
        let reports = tokio_stream::iter(std::iter::repeat(report)).map(Ok);
        let stream: Self::TopStream = Box::pin(reports.throttle(Duration::from_millis(50)));
        self.0.answer(q, stream).await
    }
}
