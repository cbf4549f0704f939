//! A Gateway that serves some hosts at the address of an IngressClass.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use crate::admin::{manifest, service};
use crate::nginx_class::{Site, assert_has, ingress};

fn route(name: &str, host: &str, rule: &str) -> String {
    manifest(
        "HTTPRoute",
        name,
        &format!("spec: {{parentRefs: [{{name: web}}], hostnames: ['{host}'], rules: [{rule}]}}"),
    )
}

fn objects() -> Vec<String> {
    let to_next = "{backendRefs: [{name: next, port: 80}]}";
    let redirect =
        "{matches: [{path: {value: /old}}], filters: [{type: RequestRedirect, requestRedirect: {hostname: new.test}}]}";
    vec![
        ingress("a", "/", "app", &[]),
        ingress("solver", "/.well-known/acme-challenge/token", "app", &[]),
        ingress("b", "/", "app", &[]).replace("a.test", "b.test"),
        route(
            "a",
            "a.test",
            &format!(
                "{to_next}, {redirect}, {{matches: [{{path: {{value: /office}}}}], name: office, {}}}",
                &to_next[1..to_next.len() - 1]
            ),
        ),
        route("all", "*.test", to_next),
        manifest(
            "RoutePolicy",
            "office",
            "spec: {targetRefs: [{kind: HTTPRoute, name: a, sectionName: office}], addresses: {allow: [192.0.2.0/24]}}",
        ),
    ]
}

fn get(site: &Site, host: &str, target: &str) -> String {
    site.send(80, format!("GET {target} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").as_bytes())
}

#[test]
fn only_the_listed_hosts_go_to_the_gateway_and_meet_its_restrictions() {
    let site = Site::start(156, "", "movedHosts: {gateway: web, hosts: [a.test]}", objects());
    for host in ["a.test", "A.Test:80", "a.test."] {
        assert_has(&get(&site, host, "/"), &["pod=next", "x-forwarded-port: 80"]);
        assert_has(&get(&site, host, "/office"), &["HTTP/1.1 403"]);
    }
    assert_has(&get(&site, "a.test", "/old"), &["location: http://new.test/old\r\n"]);
    assert_has(&get(&site, "a.test", "/healthz"), &["pod=next"]);
    assert_has(&get(&site, "b.test", "/"), &["pod=app"]);
    assert_has(&get(&site, "c.test", "/"), &["HTTP/1.1 404"]);

    assert_has(&get(&site, "a.test", "/.well-known/acme-challenge/token"), &["pod=app"]);
    assert_has(&get(&site, "a.test", "/.well-known/acme-challenge/other"), &["pod=next"]);
    assert_has(&get(&site, "a.test", "/.well-known/acme-challenge/token/../../../office"), &["HTTP/1.1 403"]);
}

#[test]
fn a_wider_entry_leaves_the_hosts_of_ingresses_and_the_probe_alone() {
    let site = Site::start(157, "", "movedHosts: {gateway: web, hosts: ['*']}", objects());
    assert_has(&get(&site, "c.test", "/"), &["pod=next"]);
    assert_has(&get(&site, "b.test", "/"), &["pod=app"]);
    assert_has(&get(&site, "192.0.2.1", "/healthz"), &["HTTP/1.1 200"]);
}

#[test]
fn a_missing_gateway_serves_nothing_and_is_reported_until_it_exists() {
    let site = Site::start(158, "", "movedHosts: {gateway: later, hosts: [a.test]}", objects());
    assert_has(&get(&site, "a.test", "/"), &["HTTP/1.1 404"]);
    assert!(site.finding_codes().contains(&"MG0454".to_owned()));

    let mut all = objects();
    let spec = "spec: {gatewayClassName: meshgate, listeners: [{name: http, port: 18081, protocol: HTTP}]}";
    all.extend([
        manifest("Gateway", "later", spec),
        route("later", "a.test", "{backendRefs: [{name: next, port: 80}]}").replace("web", "later"),
    ]);
    site.declare(all, "app");
    site.eventually("the Gateway serves", || get(&site, "a.test", "/").contains("pod=next"));
    site.eventually("the finding is gone", || !site.finding_codes().contains(&"MG0454".to_owned()));
}

#[test]
fn a_moved_host_gets_the_head_size_of_its_route() {
    let mut all = objects();
    all.push(manifest("RoutePolicy", "large", "spec: {targetRefs: [{kind: HTTPRoute, name: a}], maxHeadSize: 256Ki}"));
    let site = Site::start(245, "", "movedHosts: {gateway: web, hosts: [a.test]}", all);
    assert_has(&site.get("/", &format!("cookie: {}\r\n", "c".repeat(150_000))), &["pod=next"]);
}

#[test]
fn an_upgraded_connection_survives_the_move_and_ends_with_a_restriction_of_the_route() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let pod = service("socket", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
        stream.write_all(b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n").unwrap();
        let _ = std::io::copy(&mut &stream, &mut &stream);
    });
    let mut all =
        vec![ingress("a", "/socket", "socket", &[]), route("a", "a.test", "{backendRefs: [{name: next, port: 80}]}")];
    all.extend(pod);
    let mut site = Site::start(244, "", "", all.clone());
    let mut stream = BufReader::new(site.connect(80));
    let upgrade = "GET /socket HTTP/1.1\r\nhost: a.test\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n";
    stream.get_mut().write_all(upgrade.as_bytes()).unwrap();
    let head = Vec::from_iter((&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
    assert_has(&head[0], &["HTTP/1.1 101"]);
    let mut echoes = || stream.get_mut().write_all(b"x").is_ok() && stream.read_exact(&mut [0]).is_ok();
    assert!(echoes());

    site.add_parameters("movedHosts: {gateway: web, hosts: [a.test]}");
    site.declare(all.clone(), "app");
    site.eventually("the host has moved", || get(&site, "a.test", "/").contains("pod=next"));
    assert!(echoes());
    let policy = "spec: {targetRefs: [{kind: HTTPRoute, name: a}], addresses: {allow: [192.0.2.0/24]}}";
    all.push(manifest("RoutePolicy", "office", policy));
    site.declare(all, "app");
    site.eventually("the connection ends", || !echoes());
}
