//! Tests of filters, taps and counts against a real routing table.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use meshgate_core::snapshot::{
    Attachment, Backend, BackendTarget, Frontend, Gateway, GatewayAddress, HostPattern, HttpMatch, Key, Kind, Listener,
    PathMatch, Protocol, Resource, Route, RouteHost, Rule, SnapshotId, Workload,
};
use meshgate_core::table::{EgressVerdict, OwnedMatch};
use meshgate_proto::observe::Grouping;

use super::interest::MAX_SESSIONS;
use super::top::MAX_THREAD_ROWS;
use super::*;

const SECOND: u64 = 1_000_000_000;
const CLIENT_POD: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
const SERVER_POD: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

/// The Gateway `edge/web`, whose route `shop/cart` leads to the Service `shop/basket`, and two pods.
struct Fixture {
    watch: TrafficWatch,
    table: Arc<ArcSwap<Table>>,
    recorder: Recorder,
    gateway: Key,
    rule: OwnedMatch,
    node: Arc<str>,
}

fn gateway_resource() -> Resource {
    let (certificates, versions, client_certificate, parameters) = Default::default();
    let (name, hostname) = ("tcp".to_owned(), HostPattern::Any);
    let listener = Listener {
        name,
        port: 80,
        protocol: Protocol::Tcp,
        hostname,
        certificates,
        versions,
        clients: None,
        policies: Default::default(),
    };
    let (address, listeners) = (GatewayAddress::Fixed(Vec::new()), vec![listener]);
    Resource::Gateway(Gateway { generation: 1, address, listeners, tls_hosts: false, client_certificate, parameters })
}

fn route_resource(gateway: &Key) -> Resource {
    let target = BackendTarget::Service { service: Key::new(Kind::Service, "shop", "basket"), port: 80 };
    let path = PathMatch::Prefix("/".to_owned());
    let rule = Rule {
        name: None,
        matches: vec![HttpMatch { path, method: None, headers: Vec::new(), query: Vec::new() }],
        host: None,
        filters: Vec::new(),
        backends: vec![Backend { target, weight: 1, filters: Vec::new() }],
        timeouts: Default::default(),
        retry: None,
        session: None,
        broken: false,
    };
    let hosts = vec![RouteHost::named(HostPattern::Any)];
    let attachments = vec![Attachment { gateway: gateway.clone(), listener: "tcp".to_owned(), hosts }];
    Resource::Route(Route {
        generation: 1,
        created: None,
        attachments,
        rules: vec![rule],
        needs: Vec::new(),
        policies: Vec::new(),
    })
}

fn pod(address: IpAddr, account: &str) -> Resource {
    let (node, service_account) = ("n2".to_owned(), account.to_owned());
    Resource::Workload(Workload { addresses: vec![address], node, service_account, ..Workload::default() })
}

impl Fixture {
    fn new() -> Self {
        let gateway = Key::new(Kind::Gateway, "edge", "web");
        let resources = [
            (gateway.clone(), Arc::new(gateway_resource())),
            (Key::new(Kind::TcpRoute, "shop", "cart"), Arc::new(route_resource(&gateway))),
            (Key::new(Kind::Workload, "front", "page-1"), Arc::new(pod(CLIENT_POD, "page"))),
            (Key::new(Kind::Workload, "shop", "store-1"), Arc::new(pod(SERVER_POD, "store"))),
        ];
        let (table, _) = Table::build(SnapshotId::default(), resources.iter().map(|(key, value)| (key, value)));
        let rule = table.connection(&gateway, 80, None).unwrap().route.unwrap().owned();
        let (watch, table) = (TrafficWatch::default(), Arc::new(ArcSwap::from_pointee(table)));
        let recorder = watch.recorder(&"n1".into(), &table);
        Fixture { watch, table, recorder, gateway, rule, node: "n2".into() }
    }

    fn request(&self) -> Observation<'_> {
        Observation {
            stage: Stage::Request,
            now: SECOND,
            kind: "http",
            protocol: "HTTP/1.1",
            gateway: &self.gateway,
            port: 80,
            rule: Some(&self.rule),
            backend: Some(0),
            method: "GET",
            host: "www.Example.com",
            path: "/cart/items",
            status: 503,
            reason: "ok",
            policy: None,
            failed: true,
            duration: 2_000_000,
            first_byte: 1_000_000,
            request_bytes: 1,
            response_bytes: 2,
            retries: 0,
            client: CLIENT_POD,
            endpoint: Some(SocketAddr::new(SERVER_POD, 8080)),
            endpoint_pod: Some("store-1"),
            endpoint_node: Some(&self.node),
            via: None,
        }
    }

    /// Records a verdict of the policy `front/out` on a connection of the client's pod.
    fn record_egress(&self, verdict: EgressVerdict, host: &str, to: &str) {
        let seen = Observation {
            stage: Stage::Egress(verdict),
            gateway: &Frontend::all(),
            rule: None,
            backend: None,
            host,
            status: 0,
            policy: Some(&Key::new(Kind::EGRESS_POLICY, "front", "out")),
            failed: verdict == EgressVerdict::Denied,
            endpoint: to.parse().ok(),
            endpoint_pod: None,
            endpoint_node: None,
            ..self.request()
        };
        self.recorder.record(&seen, true);
    }
}

fn filter(field: &str, value: &str) -> Result<TapFilter, String> {
    let mut filter = pb::TrafficFilter::default();
    if field == "rule" {
        return TapFilter::parse(&pb::TrafficFilter { rule: value.parse().ok(), ..filter });
    }
    *match field {
        "route" => &mut filter.route,
        "route kind" => &mut filter.route_kind,
        "gateway" => &mut filter.gateway,
        "host" => &mut filter.host,
        "path" => &mut filter.path,
        "status" => &mut filter.status,
        "source" => &mut filter.source,
        "destination" => &mut filter.destination,
        _ => &mut filter.namespace,
    } = value.to_owned();
    TapFilter::parse(&filter)
}

fn all_groupings() -> pb::TopRequest {
    pb::TopRequest { window_seconds: 0, routes: true, rules: true, workloads: true, calls: true, links: true }
}

/// The sorted rows of one grouping, as `names count errors`.
fn rows(report: &meshgate_proto::observe::WatchResponse, grouping: Grouping) -> Vec<String> {
    let mut rows = Vec::new();
    for row in report.rows.iter().filter(|row| row.grouping == i32::from(grouping)) {
        let counts = Counts::from(row.counts.as_ref().unwrap());
        rows.push(format!("{} {} {}", row.names.join(","), counts.count(), counts.errors()));
    }
    rows.sort();
    rows
}

#[test]
fn each_condition_selects_its_traffic() {
    let fixture = Fixture::new();
    for (field, matching, others) in [
        ("route", "cart shop/cart", "shop edge/cart shop/basket"),
        ("route kind", "TCPRoute", "HTTPRoute"),
        ("rule", "0", "1"),
        ("gateway", "edge/web", "shop/web edge/cart /web"),
        ("namespace", "shop", "edge"),
        ("host", "www.example.com WWW.example.com. *.example.com *.com", "example.com *.www.example.com [::1]"),
        ("path", "/ /cart/it", "/items /cart/items/"),
        ("status", "503 5xx 5XX", "500 4xx"),
        ("source", "10.0.0.1 10.0.0.0/8 front front/page front/page-1", "10.0.0.2 ::1 shop front/store"),
        ("destination", "10.0.0.2 shop shop/basket shop/store shop/store-1", "10.0.0.1 front shop/cart"),
    ] {
        let matches = |value| filter(field, value).unwrap().matches(&fixture.request(), &fixture.table.load());
        matching.split(' ').for_each(|value| assert!(matches(value), "{field} {value}"));
        others.split(' ').for_each(|value| assert!(!matches(value), "{field} {value}"));
    }
}

#[test]
fn invalid_conditions_are_named() {
    for (field, values) in [
        ("route", "a/b/c /a a/"),
        ("namespace", "a/b"),
        ("host", "a:80 http://a a*.b * *."),
        ("path", "cart /a?b=c"),
        ("status", "5 50x 6xx 099 +50 5000 é5"),
        ("source", "10.0.0.300 10.0.0.0/33 10.0.0.1:80 a/b/c"),
        ("destination", "shop/basket:80"),
    ] {
        for value in values.split(' ') {
            let error = filter(field, value).unwrap_err();
            assert!(error.starts_with(&format!("invalid {field} {value:?}: expected ")), "{error}");
        }
    }
    assert_eq!(filter("path", &"/".repeat(2_000)).unwrap_err(), "invalid path: longer than 1024 bytes");
}

#[test]
fn interest_lasts_until_the_last_session_ends_and_sessions_are_limited() {
    let Fixture { watch, recorder, .. } = Fixture::new();
    assert!(!recorder.interest().any());
    let mut taps: Vec<_> = std::iter::from_fn(|| watch.tap(TapFilter::default(), 1)).take(99).collect();
    let mut tops: Vec<_> = std::iter::from_fn(|| watch.top(&all_groupings())).take(99).collect();
    assert_eq!((taps.len(), tops.len()), (MAX_SESSIONS, MAX_SESSIONS));
    taps.truncate(1);
    tops.truncate(1);
    assert!(recorder.interest().tap() && recorder.interest().top());
    taps.clear();
    assert!(!recorder.interest().tap() && recorder.interest().top());
    tops.clear();
    assert!(!recorder.interest().any());
}

#[test]
fn a_rare_event_is_found_among_many_and_has_its_names() {
    let fixture = Fixture::new();
    let mut tap = fixture.watch.tap(filter("status", "5xx").unwrap(), 1).unwrap();
    (0..1_000).for_each(|_| fixture.recorder.record(&Observation { status: 200, ..fixture.request() }, true));
    fixture.recorder.record(&fixture.request(), false);
    let path = "/".repeat(5_000);
    fixture.recorder.record(&Observation { path: &path, ..fixture.request() }, true);
    let (events, dropped) = tap.take();
    let [event] = &events[..] else { panic!("{events:?}") };
    assert_eq!((dropped, event.path.len(), event.rule), (0, 1_024, Some(0)));
    let names = [&event.node, &event.route, &event.backend, &event.src_pod, &event.dst_workload, &event.dst_node];
    assert_eq!(names, ["n1", "shop/cart", "shop/basket:80", "front/page-1", "shop/store", "n2"]);
}

#[test]
fn events_beyond_the_rate_or_the_queue_are_counted() {
    let fixture = Fixture::new();
    let mut tap = fixture.watch.tap(TapFilter::default(), 10).unwrap();
    let send = |count: u64, now: &dyn Fn(u64) -> u64| {
        (0..count)
            .for_each(|index| fixture.recorder.record(&Observation { now: now(index), ..fixture.request() }, true));
    };
    let mut taken = || {
        let (events, dropped) = tap.take();
        (events.len(), dropped)
    };
    send(25, &|_| SECOND);
    assert_eq!(taken(), (10, 15));
    send(25, &|_| SECOND + SECOND / 2);
    assert_eq!(taken(), (5, 20));
    send(1_200, &|index| (10 + index) * SECOND);
    assert_eq!(taken(), (1_000, 200));
}

#[test]
fn counts_of_all_threads_are_grouped_by_name() {
    let fixture = Fixture::new();
    let mut top = fixture.watch.top(&all_groupings()).unwrap();
    let (request, other_thread) = (fixture.request(), fixture.watch.recorder(&"n1".into(), &fixture.table));
    fixture.recorder.record(&request, false);
    let mut later = fixture.watch.top(&pb::TopRequest::default()).unwrap();
    other_thread.record(&Observation { stage: Stage::Opened, failed: false, ..request }, false);
    other_thread.record(&Observation { stage: Stage::Closed, ..request }, false);
    let outsider = Observation { client: [192, 0, 2, 1].into(), failed: false, ..request };
    other_thread.record(&Observation { endpoint: Some(([10, 9, 9, 9], 80).into()), ..outsider }, false);
    let unrouted = Observation { rule: None, backend: None, endpoint: None, endpoint_node: None, ..outsider };
    other_thread.record(&unrouted, false);
    let any_address = Frontend::all();
    other_thread.record(&Observation { gateway: &any_address, client: CLIENT_POD, ..unrouted }, false);

    let report = top.take();
    assert_eq!(rows(&report, Grouping::Routes), [",, 2 0", "TCPRoute,shop,cart 3 1"]);
    assert_eq!(rows(&report, Grouping::Rules), [",,,0 2 0", "TCPRoute,shop,cart,0 3 1"]);
    let workloads = ["outside 1 0", "service/shop/basket 1 0", "serviceaccount/shop/store 2 1"];
    assert_eq!(rows(&report, Grouping::Workloads), workloads);
    let calls = [
        "gateway/edge/web,service/shop/basket 1 0",
        "serviceaccount/front/page,outside 1 0",
        "serviceaccount/front/page,serviceaccount/shop/store 2 1",
    ];
    assert_eq!(rows(&report, Grouping::Calls), calls);
    assert_eq!(rows(&report, Grouping::Links), ["n1,n2 3 1"]);
    assert!(top.take().rows.is_empty());
    let report = later.take();
    assert_eq!((Counts::from(&report.total.unwrap()).count(), report.rows.len()), (4, 0));
}

#[test]
fn outside_clients_share_a_row_and_rows_are_bounded() {
    let fixture = Fixture::new();
    let mut top = fixture.watch.top(&all_groupings()).unwrap();
    let addresses = || (0..=MAX_THREAD_ROWS as u32).map(|index| IpAddr::from(Ipv4Addr::from_bits(0x6440_0000 + index)));
    addresses().for_each(|client| fixture.recorder.record(&Observation { client, ..fixture.request() }, false));
    assert!(!top.take().truncated);
    for address in addresses() {
        fixture.recorder.record(&Observation { endpoint: Some((address, 80).into()), ..fixture.request() }, false);
    }
    let report = top.take();
    assert!(report.truncated);
    assert_eq!(Counts::from(&report.total.unwrap()).count(), MAX_THREAD_ROWS as u64 + 1);
}

#[test]
fn outside_calls_are_those_that_left_the_cluster_once_for_each_listable_name() {
    let fixture = Fixture::new();
    let mut outside = fixture.watch.outside_calls("front").unwrap();
    let mut others = [fixture.watch.outside_calls("shop").unwrap(), fixture.watch.calls("front").unwrap()];
    fixture.record_egress(EgressVerdict::Allowed, "a.example", "192.0.2.1:443");
    fixture.record_egress(EgressVerdict::Audited, "a.example", "192.0.2.2:443");
    fixture.record_egress(EgressVerdict::Audited, "a_b.example", "192.0.2.3:443");
    fixture.record_egress(EgressVerdict::Audited, "*.example", "192.0.2.4:443");
    fixture.record_egress(EgressVerdict::Audited, "", "[2001:db8::1]:22");
    fixture.record_egress(EgressVerdict::Denied, "denied.example", "192.0.2.5:443");
    fixture.recorder.record(&Observation { stage: Stage::Opened, ..fixture.request() }, true);
    let calls = outside.take().calls.into_iter().map(|call| {
        let server = call.outside.unwrap();
        format!("{} {} {} {}", call.destination, server.host, server.address, call.port)
    });
    let expected = [
        "page a.example  443",
        "page a_b.example 192.0.2.3 443",
        "page *.example 192.0.2.4 443",
        "page  2001:db8::1 22",
    ];
    assert_eq!(Vec::from_iter(calls), expected);
    assert!(others.iter_mut().all(|session| session.take().calls.is_empty()));
}

#[test]
fn an_egress_verdict_reaches_the_tap_of_its_namespace_and_top() {
    let fixture = Fixture::new();
    let mut tap = fixture.watch.tap(filter("namespace", "front").unwrap(), 10).unwrap();
    let mut top = fixture.watch.top(&all_groupings()).unwrap();
    for verdict in [EgressVerdict::Allowed, EgressVerdict::Audited, EgressVerdict::Denied] {
        fixture.record_egress(verdict, "a.example", "192.0.2.1:443");
    }
    let tapped = tap.take_detailed();
    let events = tapped.base.unwrap().events.into_iter().zip(tapped.details);
    let events =
        events.map(|(event, more)| format!("{} {} {} {}", event.phase, event.host, more.egress, more.policy_name));
    let expected =
        ["open a.example allowed front/out", "open a.example audited front/out", "end a.example denied front/out"];
    assert_eq!(Vec::from_iter(events), expected);
    assert_eq!(rows(&top.take(), Grouping::Calls), ["serviceaccount/front/page,outside 3 1"]);
}
