//! Gateways that are limited to a set of nodes, and the keys of such sets.

mod site;

use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_proto::admin::inspect_client::InspectClient;
use meshgate_proto::admin::traffic_client::TrafficClient;
use meshgate_proto::admin::{ListCertificatesRequest, ListGatewaysRequest, TapRequest, VerifyRequest, WaitRequest};

use self::site::{EDGE, Site, request, serves, under_load};
use crate::admin::manifest;
use crate::support::get;

#[test]
fn a_node_outside_the_set_has_no_key_and_is_refused_one() {
    let site = Site::new(190);
    let _peers = [190, 191, 192].map(|number| site.start(number));
    site.eventually("the member serves", || serves(191) && site.keys(191).len() == 3 && !site.keys(192).is_empty());
    let all = site.keys(191);
    let shared = site.keys(192);
    assert_eq!(shared.len(), 1, "it lacks the keys of the listener and of the set");
    assert_eq!(request(192, ""), "");
    assert_eq!(site.given(190, 191, &all), all);
    assert_eq!(site.given(190, 192, &all), shared);
    assert_eq!(site.given(191, 192, &all), shared);

    let mut inspect = InspectClient::new(site.admin(192));
    site.eventually("only the member's socket is listed", || {
        let listed = site.runtime.block_on(inspect.list_gateways(ListGatewaysRequest::default())).unwrap().into_inner();
        matches!(&listed.gateways[0].listeners[0].sockets[..], [only] if only.node == "n191" && only.error.is_empty())
    });
    site.eventually("the listener's certificate is listed only on the member", || {
        let listed = site.runtime.block_on(inspect.list_certificates(ListCertificatesRequest {})).unwrap().into_inner();
        listed.missing.is_empty() && listed.certificates.iter().any(|it| it.kind == "listener" && it.nodes == ["n191"])
    });

    site.label(&[192]);
    site.eventually("the new member serves", || serves(192) && site.keys(192) == all);
    assert_ne!(site.given(190, 191, &all), all, "a node that drains gets no listener key");
    site.eventually("the former one erases its keys", || request(191, "").is_empty() && site.keys(191) == shared);
    assert_eq!(site.given(190, 191, &all), shared);
}

#[test]
fn a_gateway_reports_a_missing_session_key_until_it_has_the_key() {
    let site = Site::new(77);
    let peers = [77, 79].map(|number| site.start(number));
    site.eventually("the gateway has the shared key", || !site.keys(79).is_empty());
    drop(peers);
    std::fs::remove_dir_all(site.path().join("run/keys/n79")).unwrap();
    let _gateway = site.start(79);
    let mut admin = AdminClient::new(site.admin(79));
    let mut held = || {
        let verified = site.runtime.block_on(admin.verify(VerifyRequest::default())).unwrap().into_inner();
        Vec::from_iter(verified.peers.into_iter().flat_map(|peer| peer.held))
    };
    site.eventually("the key is reported", || held().iter().any(|it| it.contains("key of sessions and logins")));
    let _leader = site.start(77);
    site.eventually("the report ends", || held().is_empty());
}

#[test]
fn lost_parameters_spread_no_key_even_under_a_new_leader() {
    let site = Site::new(193);
    let [leader, _member, _other] = [193, 194, 195].map(|number| site.start(number));
    site.eventually("the member serves", || serves(194) && site.keys(194).len() == 3 && !site.keys(195).is_empty());
    let all = site.keys(194);
    let shared = site.keys(195);
    let check = || {
        site.wait_for_finding("MG0214", "missing or invalid");
        site.eventually("the member stops", || request(194, "").is_empty());
        assert_eq!(site.given(193, 195, &all), shared);
        assert_eq!(site.keys(195), shared);
        assert_eq!(request(195, ""), "");
    };
    std::fs::remove_file(site.path().join("source/class.yaml")).unwrap();
    check();
    drop(leader);
    let _leader = site.start(193);
    check();
    site.select("class", &format!("{EDGE}: 'true'"));
    site.eventually("the member serves again, with the same keys", || serves(194) && site.keys(194) == all);
}

#[test]
fn a_gateway_only_narrows_its_class_and_mistakes_are_reported() {
    let site = Site::new(196);
    site.write("source/node-labels", &format!("n197 {EDGE}=true\nn198 team=red\n"));
    site.select("own", "team: red");
    let _peers = [196, 197, 198].map(|number| site.start(number));
    site.wait_for_finding("MG0214", &format!("{EDGE}=true,team=red"));
    site.wait_for_finding("MG0215", "\"team\"");
    assert_eq!([request(197, ""), request(198, "")], ["", ""]);
    let route = WaitRequest {
        kind: "HTTPRoute".into(),
        namespace: "default".into(),
        name: "app".into(),
        timeout_ms: 30_000,
        deleted: false,
    };
    let mut admin = AdminClient::new(site.admin(196));
    assert_eq!(site.runtime.block_on(admin.wait(route)).unwrap().get_ref().result, "rejected");

    site.write("source/node-labels", &format!("n1 {EDGE}=true team=red\n"));
    site.wait_for_finding("MG0214", "no gateway runs");

    site.write("source/node-labels", &format!("\u{feff}n197 {EDGE}=true team=red\r\n"));
    site.eventually("the node with both labels serves", || serves(197));
    under_load(197, || {
        site.write("source/node-labels", "n197 team\n");
        site.wait_for_finding("MG0213", "line 1");
        site.write("run/key-generation", "2,grace=soon");
        site.wait_for_finding("MG0218", "key-generation");
    });
}

#[test]
fn a_new_selector_and_new_generations_fail_no_request() {
    let site = Site::new(199);
    site.select("class", "");
    let [leader, _member, _other] = [199, 200, 201].map(|number| site.start(number));
    site.eventually("all nodes serve", || serves(200) && serves(201));
    under_load(200, || {
        site.select("class", &format!("{EDGE}: 'true'"));
        site.eventually("the other node leaves", || request(201, "").is_empty() && site.keys(201).len() == 1);
        let first = site.keys(200);

        site.write("run/key-generation", "2,grace=1h");
        site.eventually("the generation seals", || !leader.logged("a new generation of keys").is_empty());
        drop(leader);
        let leader = site.start(199);
        site.eventually("the new leader publishes", || !leader.logged("published").is_empty());
        // The leader logs a step before any peer has applied it.
        let mut both = first.clone();
        site.eventually("it gives out the keys of both generations", || {
            both = site.keys(200);
            both.len() == 5 && both.is_superset(&first) && site.given(199, 200, &both) == both
        });

        site.write("run/key-generation", "3");
        site.eventually("only the listener's key stays", || site.keys(200).intersection(&both).count() == 1);
        let third = site.keys(200);
        site.write("run/key-generation", "4");
        site.eventually("the keys are replaced again", || site.keys(200).intersection(&third).count() == 1);
        site.write("run/key-generation", "3");
        site.wait_for_finding("MG0218", "were replaced");
        assert_eq!(site.given(199, 200, &both).len(), 1);

        site.select("class", "");
        site.eventually("all nodes serve again", || serves(201));
        let epoch = std::fs::read_to_string(site.path().join("run/epoch")).unwrap();
        assert!(epoch.contains("needs-access-rules"), "a released leader would return to the first keys: {epoch}");
    });
}

#[test]
fn a_node_outside_the_set_cannot_tap_and_owns_no_rate_limit() {
    let site = Site::new(202);
    let limit = "spec: {targetRefs: [{kind: Gateway, name: web}], \
                 rateLimits: [{requests: 1000, per: 1s, key: {type: Header, name: x-tenant}}]}";
    site.declare("limit", &[manifest("RoutePolicy", "limit", limit)]);
    let [_leader, member, _other] = [202, 203, 204].map(|number| site.start(number));
    site.eventually("the member serves", || serves(203));
    let mut tenants = (0..).map(|number| format!("x-tenant: {number}\r\n"));
    let mut client = TrafficClient::new(site.admin(204));
    let mut tap = site.runtime.block_on(client.tap(TapRequest::default())).unwrap().into_inner();
    let mut next = || {
        tenants.by_ref().take(10).for_each(|tenant| assert!(request(203, &tenant).contains("x-ratelimit-limit")));
        site.runtime.block_on(tap.message()).unwrap().unwrap()
    };
    let calls = || member.metric(r#"meshgate_peer_calls_total{topic="rate_limit",result="ok"}"#);
    site.eventually("both nodes watch", || next().nodes == 2);
    for response in [next(), next(), next()] {
        assert!(response.events.is_empty());
        assert!(response.missing.iter().any(|it| it.problem.contains("may not tap")));
    }
    assert_eq!(calls(), 0);
    site.label(&[203, 204]);
    site.eventually("a member taps and owns keys", || !next().events.is_empty() && calls() > 0);
}

#[test]
fn a_moved_host_is_served_only_by_the_nodes_of_its_gateway() {
    let site = Site::new(205);
    let class = "spec: {controller: meshgate.dev/ingress-controller, parameters: \
                 {apiGroup: meshgate.dev, kind: GatewayParameters, name: old, namespace: default, scope: Namespace}}";
    let moved = "spec: {ingress: {movedHosts: {gateway: web, hosts: [a.test]}}}";
    let _peers = [205, 206, 207].map(|number| site.start(number));
    site.eventually("the member serves", || serves(206));
    site.declare("old", &[manifest("IngressClass", "old", class), manifest("GatewayParameters", "old", moved)]);
    site.wait_for_finding("MG0217", "movedHosts");
    let mut inspect = InspectClient::new(site.admin(205));
    site.eventually("the member asks for the route's API key, and the other node has no route", || {
        let listed = site.runtime.block_on(inspect.list_gateways(ListGatewaysRequest::default())).unwrap().into_inner();
        let http = listed.gateways.iter().flat_map(|it| &it.listeners).filter(|listener| listener.port == 80);
        let bound = http.flat_map(|listener| &listener.sockets).filter(|socket| socket.error.is_empty());
        bound.filter_map(|socket| Some(get(&socket.address, "/")?.0)).eq([401, 404])
    });
}
