//! The controller's ConfigMap and the TCP and UDP maps, from the objects to the routing table.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meshgate_api::translate::translate;
use meshgate_core::compile::{Allocations, Compiler, INGRESS_CONTROLLER, Settings};
use meshgate_core::intent::{Finding, ObjectKind, ObjectRef};
use meshgate_core::snapshot::{
    BackendTarget, Filter, Gateway, Key, Kind, Resource, Route, SnapshotId, TlsVersion, TrafficSettings, feature,
};
use meshgate_core::table::{Locality, Sender, Table};
use serde_json::{Map, Value, json};

struct World {
    compiler: Compiler,
    findings: BTreeMap<ObjectRef, Vec<Finding>>,
}

fn map(name: &str, data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "nginx"}, "data": data})
}

fn parameters(spec: Value) -> Value {
    let metadata = json!({"name": "ingress", "namespace": "nginx"});
    json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "GatewayParameters", "metadata": metadata, "spec": spec})
}

fn ingress(annotations: &[(&str, &str)]) -> Value {
    let annotation = |(name, value): &(&str, &str)| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value));
    let annotations: Map<String, Value> = annotations.iter().map(annotation).collect();
    let path =
        json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}});
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": "web", "namespace": "shop", "annotations": annotations},
        "spec": {"ingressClassName": "meshgate", "rules": [{"host": "a.example", "http": {"paths": [path]}}]},
    })
}

fn service(name: &str, ports: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "shop"}, "spec": {"ports": ports}})
}

/// The status for a request that passes all filters: the Service has no pods.
const ADMITTED: u16 = 503;

impl World {
    /// A class that names a ConfigMap with this data, and one Ingress.
    fn new(data: Value) -> Self {
        let reference = json!({
            "apiGroup": "meshgate.dev", "kind": "GatewayParameters", "scope": "Namespace", "namespace": "nginx", "name": "ingress",
        });
        let class = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "meshgate"},
            "spec": {"controller": INGRESS_CONTROLLER, "parameters": reference},
        });
        let mut world =
            World { compiler: Compiler::new(Settings::default(), Allocations::new()), findings: BTreeMap::new() };
        let named = parameters(json!({"ingress": {"configMap": {"name": "controller"}}}));
        for object in [class, named, service("web", json!([{"port": 80}])), ingress(&[]), map("controller", data)] {
            world.put(object);
        }
        world
    }

    fn put(&mut self, object: Value) {
        let object = translate(object, "").object.unwrap();
        self.findings.extend(self.compiler.apply(vec![(object.meta.object.clone(), Some(object))]).findings);
    }

    fn remove_map(&mut self, name: &str) {
        let name = ObjectRef::new(ObjectKind::ConfigMap, "nginx", name);
        self.findings.extend(self.compiler.apply(vec![(name, None)]).findings);
    }

    /// Each finding's code and key, sorted.
    fn found(&self) -> Vec<String> {
        let line = |it: &Finding| format!("{} {}", it.code, it.field.split('"').nth(1).unwrap_or_default());
        let mut found: Vec<_> = self.findings.values().flatten().map(|it| line(it).trim().to_owned()).collect();
        found.sort();
        found
    }

    fn gateway(&self) -> &Gateway {
        let Resource::Gateway(gateway) = &self.compiler.resources()[&Key::new(Kind::Gateway, "", "meshgate")] else {
            panic!("a Gateway")
        };
        gateway
    }

    fn traffic(&self) -> &TrafficSettings {
        self.gateway().parameters.traffic.as_ref().unwrap()
    }

    fn route(&self) -> &Route {
        let Resource::Route(route) = &self.compiler.resources()[&Key::new(Kind::Ingress, "shop", "web")] else {
            panic!("a route")
        };
        route
    }

    fn table(&self) -> Table {
        let resources = self.compiler.resources().iter().map(|(key, it)| (key.clone(), Some(Arc::new(it.clone()))));
        Table::at(Locality::default()).update(SnapshotId::default(), &resources.collect::<Vec<_>>()).0
    }

    /// The status for a plain HTTP request.
    fn status(&self, client: &str, headers: &[(&str, &str)]) -> u16 {
        let request =
            headers.iter().fold(http::Request::get("http://a.example/"), |it, (name, value)| it.header(*name, *value));
        let sender = Sender { address: Some(client.parse().unwrap()), ..Sender::default() };
        let table = self.table();
        let explained = table.explain_from(&sender, request.body(()).unwrap().into_parts().0, |_| true).unwrap();
        explained[0].forecast.reply.unwrap().0
    }
}

#[test]
fn an_empty_map_brings_the_defaults_of_ingress_nginx() {
    let mut world = World::new(json!({}));
    let upload = |world: &World| world.status("192.0.2.1", &[("content-length", "1048577")]);
    assert_eq!((upload(&world), world.found()), (413, vec![]));
    assert_eq!(world.route().rules[0].timeouts.idle, Some(Duration::from_secs(60)));
    let [Filter::ResponseDefaults(defaults)] = &world.traffic().filters[..] else { panic!("{:?}", world.traffic()) };
    assert_eq!(defaults.hsts.as_ref().unwrap(), "max-age=31536000; includeSubDomains");
    assert!(world.route().needs.is_empty(), "older peers can serve it");
    for (own, status) in [("0", ADMITTED), ("2m", ADMITTED), ("lots", 413)] {
        world.put(ingress(&[("proxy-body-size", own)]));
        assert_eq!(upload(&world), status, "{own}");
    }
    world.put(map("controller", json!({"proxy-body-size": "0"})));
    assert_eq!(upload(&world), ADMITTED);
    world.put(ingress(&[]));
    world.put(map("controller", json!({"proxy-body-size": "lots"})));
    assert_eq!((upload(&world), world.found()), (413, vec!["MG0462 proxy-body-size".to_owned()]));
    world.put(parameters(json!({})));
    assert_eq!((upload(&world), world.found()), (ADMITTED, vec![]));
    assert_eq!(world.gateway().parameters, Default::default());
}

#[test]
fn each_address_list_is_a_default_of_its_own() {
    let mut world =
        World::new(json!({"whitelist-source-range": "10.0.0.0/8", "denylist-source-range": "10.1.0.0/16,"}));
    let statuses = |world: &World| ["10.0.0.1", "10.1.0.1", "192.0.2.1"].map(|client| world.status(client, &[]));
    assert_eq!(statuses(&world), [ADMITTED, 403, 403]);
    world.put(ingress(&[("allowlist-source-range", "0.0.0.0/0")]));
    assert_eq!(statuses(&world), [ADMITTED, 403, ADMITTED]);
    world.put(ingress(&[("denylist-source-range", "10.0.0.1")]));
    assert_eq!(statuses(&world), [403, ADMITTED, 403]);
}

#[test]
fn the_redirect_to_https_is_inherited() {
    let mut world = World::new(json!({"force-ssl-redirect": "true", "http-redirect-code": "301"}));
    for (own, status) in [("app-root", 301), ("ssl-redirect", 301), ("force-ssl-redirect", ADMITTED)] {
        world.put(ingress(&[(own, "false")]));
        assert_eq!(world.status("192.0.2.1", &[]), status, "{own}");
    }
}

#[test]
fn blocklists_apply_and_older_peers_deny() {
    let world = World::new(json!({
        "block-user-agents": "~*ExampleBot.*, \"Sample Crawler\",~^curl/,\"\"", "block-referers": "~spam\\.example",
        "block-cidrs": "203.0.113.0/24",
    }));
    assert_eq!(world.route().needs, [feature::TRAFFIC_SETTINGS]);
    for (agent, status) in [
        ("An examplebot/1", 403),
        ("sample crawler", 403),
        ("Sample Crawler 2", ADMITTED),
        ("curl/8", 403),
        ("CURL/8", ADMITTED),
    ] {
        assert_eq!(world.status("192.0.2.1", &[("user-agent", agent)]), status, "{agent}");
    }
    assert_eq!(world.status("192.0.2.1", &[]), 403, "an empty value matches a missing header");
    assert_eq!(world.status("192.0.2.1", &[("user-agent", "a"), ("referer", "http://spam.example/")]), 403);
    assert_eq!(world.status("203.0.113.1", &[("user-agent", "a")]), 403);
}

#[test]
fn proxies_are_trusted_as_the_keys_say() {
    let mut data = json!({
        "enable-real-ip": "true", "proxy-real-ip-cidr": "172.16.0.0/12", "forwarded-for-header": "CF-Connecting-IP",
        "whitelist-source-range": "10.0.0.0/8",
    });
    let mut world = World::new(data.clone());
    assert_eq!(world.status("172.16.0.1", &[("cf-connecting-ip", "10.0.0.1")]), ADMITTED);
    assert_eq!(world.status("172.16.0.1", &[("x-forwarded-for", "10.0.0.1")]), 403);
    assert_eq!(world.status("192.0.2.1", &[("cf-connecting-ip", "10.0.0.1")]), 403);
    world.put(ingress(&[("force-ssl-redirect", "true")]));
    let secure = [("cf-connecting-ip", "10.0.0.1"), ("x-forwarded-proto", "https")];
    assert_eq!(world.status("172.16.0.1", &secure), 308, "the scheme needs use-forwarded-headers");
    data["use-forwarded-headers"] = json!("true");
    world.put(map("controller", data));
    assert_eq!(world.status("172.16.0.1", &secure), ADMITTED);
}

#[test]
fn global_authentication_follows_its_service_and_can_be_turned_off() {
    let mut world = World::new(json!({"global-auth-url": "http://login.sso.svc.cluster.local:4180/auth"}));
    let target = |world: &World| {
        world.route().rules[0].filters.iter().find_map(|filter| match filter {
            Filter::ExternalAuth(auth) => auth.target.clone(),
            _ => None,
        })
    };
    assert_eq!(world.status("192.0.2.1", &[]), 500, "the Service is missing");
    let mut login = service("login", json!([{"port": 4180}]));
    login["metadata"]["namespace"] = json!("sso");
    world.put(login);
    let expected = BackendTarget::Service { service: Key::new(Kind::Service, "sso", "login"), port: 4180 };
    assert_eq!((target(&world), world.found()), (Some(expected), vec![]));
    world.put(ingress(&[("enable-global-auth", "false")]));
    assert_eq!((target(&world), world.status("192.0.2.1", &[])), (None, ADMITTED));
}

#[test]
fn the_class_s_snippets_apply_besides_those_of_an_ingress() {
    let mut world = World::new(json!({
        "server-snippet": "if ($http_x_server) { return 410; }", "location-snippet": "if ($http_x_location) { return 418; }",
    }));
    let statuses =
        |world: &World| ["x-server", "x-location", "x-own"].map(|name| world.status("192.0.2.1", &[(name, "1")]));
    assert_eq!((statuses(&world), world.found()), ([410, 418, ADMITTED], vec![]));
    world.put(ingress(&[("configuration-snippet", "if ($http_x_own) { return 402; }")]));
    assert_eq!(statuses(&world), [410, 418, 402]);
}

#[test]
fn upstream_settings_are_inherited_one_by_one() {
    let mut world = World::new(json!({
        "proxy-read-timeout": "300", "proxy-send-timeout": "200", "custom-http-errors": "404, 503",
        "proxy-next-upstream": "error http_502", "proxy-next-upstream-tries": "5", "retry-non-idempotent": "true",
        "proxy-cookie-path": "/a /b",
    }));
    world.put(ingress(&[
        ("proxy-send-timeout", "7"),
        ("proxy-next-upstream-tries", "2"),
        ("proxy-cookie-path", "off"),
    ]));
    let rule = &world.route().rules[0];
    assert_eq!([rule.timeouts.idle, rule.timeouts.send], [300, 7].map(|it| Some(Duration::from_secs(it))));
    let on = meshgate_core::snapshot::FailoverConditions::parse("error http_502 non_idempotent").unwrap();
    let has = |test: &dyn Fn(&Filter) -> bool| rule.filters.iter().any(test);
    assert!(has(&|filter| matches!(filter, Filter::Failover(it) if it.on == on && it.tries == 2)), "{rule:?}");
    assert!(has(&|filter| matches!(filter, Filter::ErrorPages(it) if it.codes == [404, 503])), "{rule:?}");
    assert!(!has(&|filter| matches!(filter, Filter::ResponseRewrite(_))), "{rule:?}");
}

#[test]
fn explicit_parameters_win() {
    let mut world = World::new(json!({"keep-alive": "120", "client-header-timeout": 30, "ssl-protocols": "TLSv1.3"}));
    world.put(parameters(json!({
        "ingress": {"configMap": {"name": "controller"}}, "timeouts": {"idle": "5s"}, "service": {"keepWithoutIngresses": true},
    })));
    let Gateway { parameters, listeners, .. } = world.gateway();
    assert_eq!([parameters.idle_timeout, parameters.header_timeout], [5, 30].map(|it| Some(Duration::from_secs(it))));
    assert_eq!(listeners.iter().find(|it| it.port == 443).unwrap().versions.min, Some(TlsVersion::V13));
}

#[test]
fn a_restriction_that_cannot_be_enforced_closes_the_class() {
    for (key, value) in [
        ("enable-modsecurity", "true"),
        ("whitelist-source-range", "10.0.0.0/8, office"),
        ("block-cidrs", "10.0.0.0/33"),
        ("block-user-agents", "~(?!a)"),
        ("proxy-real-ip-cidr", "lb"),
        ("ssl-protocols", "TLS13"),
        ("http-snippet", "deny 192.0.2.1;"),
        ("http-snippet", "map $a $b {"),
        ("location-snippet", "access_by_lua_block { ngx.exit(403) }"),
        ("server-snippet", "auth_jwt on;"),
        ("global-auth-url", "not a URL"),
    ] {
        let mut world = World::new(json!({key: value}));
        assert_eq!(world.found(), [format!("MG0463 {key}"), "MG0466".to_owned()], "{value}");
        assert_eq!(world.status("10.0.0.1", &[]), 500, "{key}");
        world.put(map("controller", json!({})));
        assert_eq!((world.status("10.0.0.1", &[]), world.found()), (ADMITTED, vec![]));
    }
    let mut world = World::new(json!({}));
    world.remove_map("controller");
    assert_eq!(world.found(), ["MG0465", "MG0466"]);
    assert_eq!(world.status("10.0.0.1", &[]), 500);
}

#[test]
fn every_key_that_is_not_applied_is_reported() {
    let mut world = World::new(json!({
        "worker-processes": "2", "enable-ocsp": "true", "use-geoip2": "false", "use-gzipp": "true", "hsts": "maybe",
        "http-snippet": "map $a $b { default 0; }", "enable-modsecurity": "false", "use-gzip": "true",
    }));
    let expected = [
        "MG0460 enable-ocsp",
        "MG0460 http-snippet",
        "MG0460 use-gzipp",
        "MG0461 use-geoip2",
        "MG0461 worker-processes",
        "MG0462 hsts",
    ];
    assert_eq!(world.found(), expected);
    assert_eq!(world.status("10.0.0.1", &[]), ADMITTED);
    world.put(map("controller", json!({"LOG_LEVEL": "debug"})));
    assert_eq!(world.found(), ["MG0460 LOG_LEVEL"]);
}

#[test]
fn forbidden_annotations_close_their_ingress() {
    let mut world = World::new(json!({"annotations-risk-level": "Medium"}));
    world.put(ingress(&[("proxy-body-size", "1m")]));
    assert_eq!(world.status("10.0.0.1", &[]), ADMITTED);
    world.put(ingress(&[("server-alias", "b.example")]));
    assert_eq!(world.status("10.0.0.1", &[]), 500);
    world.put(map("controller", json!({"allow-snippet-annotations": "false"})));
    assert_eq!(world.status("10.0.0.1", &[]), ADMITTED);
    world.put(ingress(&[("configuration-snippet", "expires 1d;")]));
    assert_eq!(world.found(), ["MG0466 nginx.ingress.kubernetes.io/configuration-snippet"]);
    let mut neighbor = ingress(&[("server-snippet", "return 410;")]);
    neighbor["metadata"]["name"] = json!("neighbor");
    neighbor["spec"]["rules"][0]["http"]["paths"][0]["path"] = json!("/other");
    world.put(neighbor);
    world.put(ingress(&[]));
    assert_eq!(world.status("10.0.0.1", &[]), ADMITTED, "a forbidden snippet does not apply to its host");
}

#[test]
fn restrictions_that_no_class_names_are_errors() {
    let mut world = World::new(json!({}));
    let data = json!({"global-auth-url": "http://auth.shop.svc/", "block-cidrs": "10.0.0.0/8", "enable-modsecurity": "false", "hsts": "?"});
    world.put(map("other", data));
    assert_eq!(world.found(), ["MG0464 block-cidrs", "MG0464 global-auth-url"]);
    world.remove_map("other");
    assert_eq!(world.found(), [""; 0]);
}

#[test]
fn header_maps_are_followed() {
    let mut world = World::new(json!({"proxy-set-headers": "nginx/headers"}));
    assert_eq!(world.found(), ["MG0462 proxy-set-headers"]);
    world.put(map("headers", json!({"X-Id": "$req_id", "X-Country": "$geoip2_country_code", "Content-Length": "1"})));
    assert_eq!(world.found(), ["MG0462 Content-Length", "MG0462 X-Country"]);
    let Some(Filter::RequestDefaults(headers)) = world.traffic().filters.last() else { panic!("no request headers") };
    let headers: Vec<_> = headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    assert_eq!(headers, ["x-id: $req_id", "x-country: "]);
}

#[test]
fn mapped_ports_become_layer_4_routes() {
    let mut world = World::new(json!({}));
    world.put(parameters(json!({"ingress": {"tcpServices": {"name": "tcp"}, "udpServices": {"name": "udp"}}})));
    world.put(map("tcp", json!({"53": "shop/dns:tcp::PROXY", "443": "shop/web:80", "x": "shop/web:80", "22": "web"})));
    world.put(map("udp", json!({"53": "shop/dns:5353"})));
    assert_eq!(world.found().iter().filter(|line| line.ends_with(" 53")).count(), 2, "the Service is missing");
    world.put(service("dns", json!([{"name": "tcp", "port": 1053}, {"name": "udp", "port": 5353, "protocol": "UDP"}])));
    assert_eq!(world.found(), ["MG0462 22", "MG0462 443", "MG0462 x"]);
    let (table, class) = (world.table(), Key::new(Kind::Gateway, "", "meshgate"));
    for (found, port) in [(table.connection(&class, 53, None), 1053), (table.datagram(&class, 53), 5353)] {
        let expected = BackendTarget::Service { service: Key::new(Kind::Service, "shop", "dns"), port };
        assert_eq!(found.unwrap().route.unwrap().action.backends[0].target, expected);
    }
    let port = world.traffic().port(53).unwrap();
    assert_eq!((port.reads_proxy_header, port.sends_proxy_header), (false, true));
    assert_eq!(world.route().attachments.len(), 1, "Ingresses stay on the HTTP port");
    world.remove_map("tcp");
    assert!(world.table().connection(&class, 53, None).is_none());
    assert!(world.compiler.resources().keys().all(|key| key.kind != Kind::TcpRoute));
}

#[test]
fn config_maps_of_applications_give_no_findings() {
    let folder = tempfile::tempdir().unwrap();
    let odd = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: app, labels: {v: 1}, lables: {}}\ndata: {a: 1, b: [2]}\nextra: 1\n";
    let large = map("dashboard", json!({"dashboard.json": "x".repeat(300_000)})).to_string();
    for (name, text) in [("a.yaml", &*format!("{odd}---\n{odd}")), ("b.yaml", odd), ("c.json", &large)] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let (objects, findings) = meshgate_api::load_directory(folder.path()).unwrap();
    assert!(findings.is_empty(), "{findings:?}");
    assert!(objects.iter().all(|object| &*object.meta.object.name != "dashboard"));
}

#[test]
fn the_config_map_allows_what_is_in_other_namespaces() {
    let mut world = World::new(json!({"allow-cross-namespace-resources": "false"}));
    world.put(map("headers", json!({"X-Team": "red"})));
    world.put(ingress(&[("auth-url", "http://web/check"), ("auth-proxy-set-headers", "nginx/headers")]));
    assert!(world.route().rules.iter().all(|rule| rule.broken));
    let message = &world.findings.values().flatten().next().unwrap().message;
    assert!(message.contains("ReferenceGrant") && message.contains("allow-cross-namespace-resources"), "{message}");
    for (value, is_broken) in [("true", false), ("false", true)] {
        world.put(map("controller", json!({"allow-cross-namespace-resources": value})));
        assert_eq!((world.route().rules[0].broken, world.found().len()), (is_broken, usize::from(is_broken)));
    }
}
