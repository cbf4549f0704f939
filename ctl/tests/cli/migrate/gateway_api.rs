//! `meshctl migrate gateway-api`.

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::{Value, json};

use super::objects::{class, ingress, installation, object, service};
use super::{FORBIDDEN, Place, Run, list};

const POLICY: &str = "meshgate.dev/v1alpha1";

impl Place {
    /// A controller, the Services `shop/web` and `shop/other`, and `more`.
    fn with(more: impl IntoIterator<Item = Value>) -> Self {
        Place::new(&installation("", [service("shop/web"), service("shop/other")].into_iter().chain(more)))
    }

    fn convert(&self, args: &str) -> Run {
        self.meshctl(&format!("migrate gateway-api {args}"))
    }

    fn conversion(&self, args: &str) -> Value {
        let run = self.convert(&format!("-o json {args}"));
        assert!(run.code < 2, "{}", run.stderr);
        serde_json::from_str(&run.stdout).unwrap()
    }
}

/// An Ingress with one path on a host.
fn on(host: &str, path: &str, mut ingress: Value) -> Value {
    ingress["spec"]["rules"][0]["host"] = json!(host);
    ingress["spec"]["rules"][0]["http"]["paths"][0]["path"] = json!(path);
    ingress
}

fn with_tls(mut ingress: Value) -> Value {
    ingress["spec"]["tls"] = json!([{"hosts": [ingress["spec"]["rules"][0]["host"]], "secretName": "cert"}]);
    ingress
}

fn names(report: &Value, kind: &str) -> Vec<String> {
    let all = list(&report["manifests"]).iter().filter(|it| it["kind"] == kind);
    all.map(|it| it["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

fn find<'a>(report: &'a Value, kind: &str, name: &str) -> &'a Value {
    let found = list(&report["manifests"]).iter().find(|it| it["kind"] == kind && it["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name} in {report:#}"))
}

fn rules<'a>(report: &'a Value, route: &str) -> &'a [Value] {
    list(&find(report, "HTTPRoute", route)["spec"]["rules"])
}

fn host<'a>(report: &'a Value, name: &str) -> &'a Value {
    list(&report["hosts"]).iter().find(|it| it["host"] == name).unwrap()
}

fn reason<'a>(report: &'a Value, name: &str) -> &'a str {
    host(report, name)["reason"].as_str().unwrap_or_else(|| panic!("{name} is converted: {report:#}"))
}

#[test]
fn a_tls_host_gets_a_listener_set_and_a_route_that_relies_on_the_gateway() {
    let mut web = with_tls(ingress("shop/a", &[]));
    web["metadata"]["annotations"] = json!({
        "cert-manager.io/cluster-issuer": "acme", "external-dns.alpha.kubernetes.io/ttl": "60", "other.example/a": "b",
    });
    let place = Place::with([web]);
    let report = place.conversion("-f all.json");
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
    let set = find(&report, "ListenerSet", "a");
    assert_eq!(set["metadata"]["annotations"], json!({"cert-manager.io/cluster-issuer": "acme"}));
    assert_eq!(set["spec"]["listeners"][0]["tls"], json!({"certificateRefs": [{"name": "cert"}]}));
    let route = find(&report, "HTTPRoute", "a");
    assert_eq!(route["metadata"]["annotations"], json!({"external-dns.alpha.kubernetes.io/ttl": "60"}));
    let gateway = json!({"namespace": "meshgate-system", "name": "meshgate-nginx-gateway"});
    assert_eq!(route["spec"]["parentRefs"], json!([gateway, {"kind": "ListenerSet", "name": "a"}]));
    assert_eq!(route["spec"]["rules"], json!([{"backendRefs": [{"name": "web", "port": 80}]}]));
    assert_eq!(names(&report, "RoutePolicy"), ["meshgate-nginx-gateway"]);
    let defaults = &find(&report, "RoutePolicy", "meshgate-nginx-gateway")["spec"];
    assert_eq!([&defaults["defaultMaxBodySize"], &defaults["https"]["redirect"]], ["8Mi", "WithListener"]);
    assert_eq!(defaults["https"]["strictTransportSecurity"], "max-age=31536000; includeSubDomains");

    assert_eq!(place.convert("-f all.json --write out").code, 0);
    assert!(place.read("out/shop.yaml").contains("kind: ListenerSet"));
    assert!(place.read("out/meshgate-system.yaml").contains("kind: Gateway\n"));
}

#[test]
fn restrictions_become_a_policy_that_the_rule_names() {
    let annotations = [
        ("allowlist-source-range", "10.0.0.0/8"),
        ("auth-type", "basic"),
        ("auth-secret", "users"),
        ("auth-url", "http://proxy.auth.svc:80/check"),
    ];
    let target = json!([{"group": "networking.k8s.io", "kind": "Ingress", "name": "a"}]);
    let existing = json!({"targetRefs": target, "addresses": {"deny": ["10.1.0.0/16"]}});
    let existing = object(POLICY, "RoutePolicy", "shop/a", existing);
    let report =
        Place::with([ingress("shop/a", &annotations), service("auth/proxy"), existing]).conversion("-f all.json");
    let named = list(&rules(&report, "a")[0]["filters"]).iter().map(|filter| &filter["extensionRef"]["name"]);
    assert_eq!(Vec::from_iter(named), ["a", "a-2"]);
    let spec = &find(&report, "RoutePolicy", "a-2")["spec"];
    assert_eq!(spec["addresses"], json!({"allow": ["10.0.0.0/8"]}));
    assert_eq!(spec["maxBodySize"], "8Mi", "the size is checked before the password");
    assert_eq!(spec["basicAuth"]["secretRef"], json!({"name": "users"}));
    assert_eq!(spec["externalAuth"]["backendRef"], json!({"namespace": "auth", "name": "proxy", "port": 80}));
    let grant = find(&report, "ReferenceGrant", "proxy-for-shop-routepolicy");
    assert_eq!(grant["metadata"]["namespace"], "auth");
    assert_eq!(grant["spec"]["to"], json!([{"group": "", "kind": "Service", "name": "proxy"}]));
}

#[test]
fn one_ingress_without_an_equivalent_keeps_its_whole_host_and_the_wildcard_above() {
    let snippet = [("configuration-snippet", "if ($http_x_a) { return 403; }")];
    let place = Place::with([
        on("a.example", "/", ingress("shop/open", &[])),
        on("a.example", "/admin", ingress("shop/guarded", &snippet)),
        on("*.example", "/", ingress("shop/wild", &[])),
        on("b.test", "/", ingress("shop/free", &[])),
    ]);
    let report = place.conversion("-f all.json");
    assert!(reason(&report, "a.example").contains("snippet"));
    assert_eq!(host(&report, "a.example")["cause"], "shop/guarded");
    assert!(reason(&report, "*.example").contains("a.example"));
    assert_eq!(names(&report, "HTTPRoute"), ["free"]);
    assert_eq!(place.convert("-f all.json").code, 1);
    assert_eq!(place.convert("-f all.json -o name").stdout, "b.test\n");
}

#[test]
fn the_restrictions_of_the_config_map_are_converted_or_keep_every_host() {
    let convert = |data: Value| {
        let mut objects = installation("", [service("shop/web"), ingress("shop/a", &[])]);
        objects[2]["data"] = data;
        Place::new(&objects).conversion("-f all.json")
    };
    let report = convert(json!({"block-cidrs": "192.0.2.0/24", "whitelist-source-range": "10.0.0.0/8"}));
    assert_eq!(find(&report, "RoutePolicy", "meshgate-nginx-gateway")["spec"]["addresses"]["deny"][0], "192.0.2.0/24");
    assert_eq!(find(&report, "RoutePolicy", "a")["spec"]["addresses"]["allow"][0], "10.0.0.0/8");
    let parameters = &find(&report, "GatewayParameters", "meshgate-nginx-gateway")["spec"];
    assert_eq!(parameters["service"]["loadBalancerSourceRanges"][0], "198.51.100.0/24");
    assert!(reason(&convert(json!({"block-user-agents": "bot"})), "shop-a.example").contains("block-user-agents"));

    let mut unread = installation("", [ingress("shop/a", &[])]);
    unread.remove(2);
    assert!(reason(&Place::new(&unread).conversion("-f all.json"), "shop-a.example").contains("was not read"));
}

#[test]
fn request_buffering_is_kept_for_the_class_and_for_one_ingress() {
    let streamed = ingress("shop/b", &[("proxy-request-buffering", "off")]);
    let report = Place::with([ingress("shop/a", &[]), streamed]).conversion("-f all.json");
    assert_eq!(find(&report, "RoutePolicy", "meshgate-nginx-gateway")["spec"]["requestBuffering"], true);
    assert_eq!(find(&report, "RoutePolicy", "b")["spec"]["requestBuffering"], false);
    assert_eq!(["shop-a.example", "shop-b.example"].map(|it| &host(&report, it)["verdict"]), ["converted"; 2]);
}

#[test]
fn a_secret_with_a_map_of_users_need_not_be_read() {
    let basic = [("auth-type", "basic"), ("auth-secret", "users"), ("auth-secret-type", "auth-map")];
    let place = Place::with([ingress("shop/a", &basic)]);
    assert!(!place.meshctl("migrate ingress-nginx -f all.json").stdout.contains("MG0409"));
    assert_ne!(host(&place.conversion("-f all.json"), "shop-a.example")["verdict"], "stays");
}

#[test]
fn a_host_stays_without_the_config_map_of_its_headers() {
    let report = Place::with([ingress("shop/a", &[("custom-headers", "shop/headers")])]).conversion("-f all.json");
    assert!(reason(&report, "shop-a.example").contains("shop/headers does not exist"));
}

#[test]
fn a_path_that_loses_the_session_of_another_ingress_differs() {
    for (sticky, other, verdict) in [
        ("/", "/api", "differs"),
        ("/app", "/app/api", "differs"),
        ("/app", "/api", "converted"),
        ("/app", "/apple", "converted"),
        ("/app", "/", "converted"),
    ] {
        let sticky = on("a.example", sticky, ingress("shop/a", &[("affinity", "cookie")]));
        let report = Place::with([sticky, on("a.example", other, ingress("shop/b", &[]))]).conversion("-f all.json");
        assert_eq!(host(&report, "a.example")["verdict"], verdict, "{report:#}");
    }
}

#[test]
fn a_host_that_loses_the_session_cookie_of_its_domain_differs() {
    let sticky = ingress("shop/a", &[("affinity", "cookie"), ("session-cookie-domain", "shop.example")]);
    let place = Place::with([
        on("a.shop.example", "/app", sticky),
        on("b.shop.example", "/", ingress("shop/b", &[])),
        on("shop.example", "/app", ingress("shop/c", &[])),
        on("d.shop.example", "/api", ingress("shop/d", &[])),
        on("workshop.example", "/", ingress("shop/e", &[])),
    ]);
    let report = place.conversion("-f all.json");
    let verdicts = ["b.shop.example", "shop.example", "d.shop.example", "workshop.example"];
    let verdicts = verdicts.map(|name| host(&report, name)["verdict"].as_str().unwrap());
    assert_eq!(verdicts, ["differs", "differs", "converted", "converted"], "{report:#}");
}

#[test]
fn a_document_that_was_left_out_keeps_the_hosts_that_it_may_restrict() {
    let guarded = ingress("shop/a", &[("allowlist-source-range", "10.0.0.0/8")]);
    let report = Place::with([ingress("shop/a", &[]), guarded, ingress("shop/b", &[])]).conversion("-f all.json");
    assert!(reason(&report, "shop-a.example").contains("the second is ignored"));
    assert_eq!(host(&report, "shop-b.example")["verdict"], "converted");
    let misspelt = object(POLICY, "Routepolicy", "shop/p", json!({"addresses": {"allow": ["10.0.0.0/8"]}}));
    let report = Place::with([ingress("shop/a", &[]), misspelt]).conversion("-f all.json");
    assert!(reason(&report, "shop-a.example").contains("may restrict"));
}

#[test]
fn a_certificate_that_a_staying_host_needs_keeps_only_its_own_hosts() {
    let mut sharing = ingress("shop/a", &[]);
    sharing["spec"]["tls"] = json!([{"secretName": "cert"}]);
    let mut staying = ingress("shop/b", &[("limit-rps", "5"), ("limit-allowlist", "10.0.0.0/8")]);
    staying["spec"]["tls"] = json!([{"hosts": ["shop-b.example"]}]);
    let report = Place::with([sharing, staying, ingress("shop/c", &[])]).conversion("-f all.json");
    assert!(reason(&report, "shop-a.example").contains("shop-b.example would lose a restriction"));
    assert_eq!(host(&report, "shop-c.example")["verdict"], "converted");
}

#[test]
fn a_limit_for_each_route_is_a_difference() {
    let limits = json!([{"requests": 2, "perRoute": true}]);
    let spec = json!({"targetRefs": [{"kind": "Ingress", "name": "a"}], "rateLimits": limits});
    let place = Place::with([ingress("shop/a", &[]), object(POLICY, "RoutePolicy", "shop/p", spec)]);
    assert_eq!(host(&place.conversion("-f all.json"), "shop-a.example")["verdict"], "differs");
}

#[test]
fn a_file_of_an_earlier_run_that_is_not_replaced_is_named() {
    let place = Place::with([ingress("shop/a", &[]), ingress("old/a", &[])]);
    place.convert("-f all.json --write out");
    let later = Place::with([ingress("shop/a", &[])]).read("all.json");
    place.write("all.json", &later);
    assert!(place.convert("-f all.json --write out").stderr.contains("old.yaml is from an earlier run"));
}

#[test]
fn a_canary_becomes_a_header_match_and_weights() {
    let annotations =
        [("canary", "true"), ("canary-weight", "20"), ("canary-by-header", "X-Beta"), ("canary-by-header-value", "1")];
    let mut canary = on("a.example", "/", ingress("shop/canary", &annotations));
    canary["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] = json!("other");
    let report = Place::with([on("a.example", "/", ingress("shop/a", &[])), canary]).conversion("-f all.json");
    assert_eq!(host(&report, "a.example")["ingresses"], json!(["shop/a", "shop/canary"]));
    let [by_header, by_weight] = rules(&report, "a") else { panic!("{report:#}") };
    assert_eq!(by_header["matches"][0]["headers"], json!([{"name": "x-beta", "value": "1"}]));
    assert_eq!(by_header["backendRefs"], json!([{"name": "other", "port": 80}]));
    assert_eq!(Vec::from_iter(list(&by_weight["backendRefs"]).iter().map(|it| &it["weight"])), [80, 20]);
}

#[test]
fn a_longer_prefix_still_wins_against_a_regex() {
    let mut both = on("a.example", "/api/admin", ingress("shop/a", &[]));
    let backend = json!({"service": {"name": "other", "port": {"number": 80}}});
    let text_prefix = json!({"path": "/api", "pathType": "ImplementationSpecific", "backend": backend});
    both["spec"]["rules"][0]["http"]["paths"].as_array_mut().unwrap().insert(0, text_prefix);
    let report = Place::with([both]).conversion("-f all.json");
    let paths = rules(&report, "a").iter().map(|rule| &rule["matches"][0]["path"]["value"]);
    assert_eq!(Vec::from_iter(paths), ["/api/admin(/.*)?", "/api.*"]);
    assert_eq!(host(&report, "a.example")["verdict"], "converted", "{report:#}");
}

#[test]
fn a_prefix_rewrite_is_a_difference_and_never_opens_a_restricted_path() {
    let rewrite = ("rewrite-target", "/$2");
    let place = Place::with([
        on("a.example", "/api(/|$)(.*)", ingress("shop/a", &[rewrite])),
        on("b.example", "/api(/|$)(.*)", ingress("shop/b", &[rewrite, ("allowlist-source-range", "10.0.0.0/8")])),
        on("b.example", "/", ingress("shop/open", &[])),
    ]);
    let report = place.conversion("-f all.json");
    assert_eq!(host(&report, "a.example")["verdict"], "differs");
    assert_eq!(rules(&report, "a")[0]["filters"][0]["urlRewrite"]["path"]["replacePrefixMatch"], "/");
    assert_eq!(host(&place.conversion("-f all.json --exact"), "a.example")["verdict"], "converted");
    // `/API` would go to the rule without the restriction.
    assert_eq!(host(&report, "b.example")["verdict"], "converted");
    assert_eq!(rules(&report, "b")[0]["matches"][0]["path"]["value"], "(?i)/api(/|$)(.*)");
    assert_eq!(find(&report, "RoutePolicy", "b")["spec"]["rewrite"], json!({"to": "/$2"}));
}

#[test]
fn a_rewrite_with_groups_converts_without_a_difference() {
    for (path, target) in [
        ("/(a|b)/(.*)", "/$2/$1"),
        ("/(.*)", "/x$1"),
        ("/api/(.*)", "/$1?from=$host"),
        ("/old/(.*)", "https://new.example/$1"),
    ] {
        let report = Place::with([on("a.example", path, ingress("shop/a", &[("rewrite-target", target)]))]);
        let report = report.conversion("-f all.json");
        assert_eq!(host(&report, "a.example")["verdict"], "converted", "{path} to {target}: {report:#}");
    }
}

#[test]
fn a_path_keeps_the_redirect_to_its_last_slash_and_its_literal_characters() {
    let mut docs = on("a.example", "/docs/", with_tls(ingress("shop/a", &[])));
    docs["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = json!("ImplementationSpecific");
    docs["spec"]["tls"][0]["hosts"] = json!(["a.example"]);
    let report = Place::with([docs, on("b.example", "/a(/|$)", ingress("shop/b", &[]))]).conversion("-f all.json");
    assert_eq!(report["summary"]["converted"], 2, "{report:#}");
}

#[test]
fn a_header_with_the_generated_request_id_is_a_difference() {
    let snippet = [("configuration-snippet", "more_set_headers 'Request-Id: $req_id';")];
    let report = Place::with([on("a.example", "/", ingress("shop/a", &snippet))]).conversion("-f all.json");
    assert_eq!(host(&report, "a.example")["verdict"], "differs", "{report:#}");
}

#[test]
fn the_gateway_keeps_what_the_class_does_to_all_requests() {
    let report = Place::with([ingress("shop/a", &[])]).conversion("-f all.json");
    let policy = &find(&report, "RoutePolicy", "meshgate-nginx-gateway")["spec"];
    assert_eq!(policy["refuseTrace"], true);
    assert_eq!(policy["requestHeaders"]["remove"], json!(["x-original-forwarded-for", "x-original-forwarded-host"]));
    assert!(list(&policy["requestHeaders"]["set"]).contains(&json!({"name": "x-real-ip", "template": "$remote_addr"})));
    assert!(list(&report["diff"]["changes"]).iter().all(|change| change["kind"] != "lost_restriction"), "{report:#}");
}

#[test]
fn a_wildcard_host_still_stands_for_one_label() {
    let report = Place::with([with_tls(on("*.a.example", "/", ingress("shop/a", &[])))]).conversion("-f all.json");
    assert_eq!(host(&report, "*.a.example")["verdict"], "converted", "{report:#}");
    assert_eq!(rules(&report, "a")[0]["matches"][0]["headers"][0]["name"], "host");
}

#[test]
fn common_annotations_convert_without_a_difference() {
    let cases: [&[(&str, &str)]; 30] = [
        &[("limit-rps", "5")],
        &[("backend-protocol", "GRPC")],
        &[("enable-access-log", "false")],
        &[("proxy-body-size", "0")],
        &[("proxy-read-timeout", "3600")],
        &[("force-ssl-redirect", "true")],
        &[("limit-connections", "5")],
        &[("enable-cors", "true"), ("permanent-redirect", "https://new.example$request_uri")],
        &[("upstream-vhost", "web.internal:8080"), ("upstream-hash-by", "$request_uri")],
        &[("configuration-snippet", "add_header Cache-Control public;"), ("upstream-hash-by", "$arg_ID")],
        &[("backend-protocol", "HTTPS")],
        &[("enable-cors", "true"), ("cors-allow-origin", "https://*.shop.example")],
        &[("permanent-redirect", "https://new.example/docs?from=old#top")],
        &[("server-snippet", "large_client_header_buffers 4 64k;")],
        &[("configuration-snippet", "sub_filter '</head>' '<link href=\"/a.css\"></head>'; sub_filter_once off;")],
        &[("configuration-snippet", "proxy_set_header X-Uri $request_uri; more_set_headers 'X-Host: $host';")],
        &[("configuration-snippet", "rewrite ^/old/(.*)$ /new/$1 break;")],
        &[
            ("auth-url", "http://other.shop.svc.cluster.local/verify"),
            ("auth-snippet", "proxy_set_header X-Forwarded-Method $request_method;"),
        ],
        &[("affinity", "cookie"), ("session-cookie-expires", "3600"), ("session-cookie-path", "/cart")],
        &[("affinity", "cookie"), ("session-cookie-samesite", "None"), ("session-cookie-domain", "shop.example")],
        &[("proxy-read-timeout", "30"), ("proxy-send-timeout", "300")],
        &[("ssl-redirect", "false")],
        &[("app-root", "/home")],
        &[("app-root", "/home?")],
        &[("from-to-www-redirect", "true"), ("server-alias", "b.example")],
        &[("upstream-vhost", "web.internal"), ("load-balance", "round_robin")],
        &[("permanent-redirect", "https://new.example$request_uri")],
        &[("rewrite-target", "/index.html"), ("x-forwarded-prefix", "/a")],
        &[("configuration-snippet", "more_set_headers 'X-A: b'; proxy_set_header X-B c; proxy_hide_header X-C;")],
        &[("auth-type", "basic"), ("auth-secret", "u"), ("satisfy", "any"), ("allowlist-source-range", "10.0.0.0/8")],
    ];
    let mut different = Vec::new();
    for annotations in cases {
        let report = Place::with([with_tls(ingress("shop/a", annotations))]).conversion("-f all.json");
        let hosts = list(&report["hosts"]).iter().filter(|host| host["verdict"] != "converted");
        different.extend(hosts.map(|host| format!("{annotations:?}: {host}")));
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
}

#[test]
fn behind_a_trusted_proxy_the_reported_scheme_decides_on_the_redirect() {
    let mut objects = installation("", [service("shop/web"), with_tls(ingress("shop/a", &[]))]);
    objects[2]["data"] = json!({"use-forwarded-headers": "true", "proxy-real-ip-cidr": "10.0.0.0/8"});
    let report = Place::new(&objects).conversion("-f all.json");
    assert_eq!(find(&report, "GatewayParameters", "meshgate-nginx-gateway")["spec"]["trustedProxies"][0], "10.0.0.0/8");
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
    let headers = &find(&report, "RoutePolicy", "meshgate-nginx-gateway")["spec"]["requestHeaders"]["set"];
    assert!(list(headers).contains(&json!({"name": "x-forwarded-for", "template": "$remote_addr"})));
    assert_eq!(rules(&report, "a"), [json!({"backendRefs": [{"name": "web", "port": 80}]})]);
}

/// An Ingress with TLS, and one path on each host.
fn with_hosts(paths: &[(&str, &str)]) -> Value {
    let mut web = ingress("shop/a", &[]);
    web["spec"]["rules"] =
        paths.iter().map(|(host, path)| on(host, path, web.clone())["spec"]["rules"][0].take()).collect();
    web["spec"]["tls"] = json!([{"hosts": Vec::from_iter(paths.iter().map(|(host, _)| host)), "secretName": "cert"}]);
    web
}

#[test]
fn hosts_with_equal_rules_share_a_route() {
    let web = with_hosts(&[("a.test", "/"), ("b.test", "/b"), ("c.test", "/")]);
    let report = Place::with([web]).conversion("-f all.json");
    assert_eq!(report["summary"]["converted"], 3, "{report:#}");
    assert_eq!(names(&report, "HTTPRoute"), ["a-a.test", "a-b.test"]);
    let spec = &find(&report, "HTTPRoute", "a-a.test")["spec"];
    assert_eq!(spec["hostnames"], json!(["a.test", "c.test"]));
    assert_eq!(list(&spec["parentRefs"]).len(), 2);

    let names_of_many = Vec::from_iter((0..20).map(|number| format!("h{number}.test")));
    let many = with_hosts(&Vec::from_iter(names_of_many.iter().map(|name| (name.as_str(), "/"))));
    let report = Place::with([many]).conversion("-f all.json");
    assert_eq!(report["summary"]["converted"], 20, "{report:#}");
    assert_eq!(names(&report, "HTTPRoute"), ["a", "a-2"]);
}

#[test]
fn a_rule_has_only_what_differs_from_the_defaults_of_the_gateway() {
    let plain = |name| with_tls(ingress(name, &[("ssl-redirect", "false")]));
    let own = ingress("shop/c", &[("proxy-body-size", "0"), ("proxy-read-timeout", "5")]);
    let report = Place::with([plain("shop/a"), plain("shop/b"), own, ingress("shop/d", &[])]).conversion("-f all.json");
    assert_eq!(report["summary"]["converted"], 4, "{report:#}");
    assert_eq!(names(&report, "RoutePolicy"), ["meshgate-nginx-gateway", "c", "meshgate-nginx-no-redirect"]);
    assert_eq!(find(&report, "RoutePolicy", "c")["spec"], json!({"defaultMaxBodySize": 0, "timeouts": {"idle": "5s"}}));
}

#[test]
fn an_existing_policy_still_overrides_the_defaults_of_the_class_and_lifts_no_limit() {
    let spec =
        json!({"targetRefs": [{"kind": "Ingress", "name": "a"}], "timeouts": {"idle": "1h"}, "maxBodySize": "1Gi"});
    let convert = |annotations| {
        let existing = object(POLICY, "RoutePolicy", "shop/p", spec.clone());
        Place::with([ingress("shop/a", annotations), existing]).conversion("-f all.json")
    };
    let report = convert(&[]);
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
    assert_eq!(find(&report, "RoutePolicy", "a")["spec"], json!({"maxBodySize": "8Mi"}));
    assert!(reason(&convert(&[("proxy-read-timeout", "5")]), "shop-a.example").contains("spec.timeouts.idle of"));
}

#[test]
fn a_gateway_that_has_routes_without_defaults_gets_none() {
    let mut earlier =
        object(POLICY, "RoutePolicy", "meshgate-system/meshgate-nginx-gateway", json!({"refuseTrace": true}));
    earlier["metadata"]["labels"] = json!({"app.kubernetes.io/created-by": "meshctl-migrate"});
    let report = Place::with([with_tls(ingress("shop/a", &[])), earlier]).conversion("-f all.json");
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
    assert_eq!(find(&report, "RoutePolicy", "meshgate-nginx-gateway")["spec"]["https"]["redirect"], Value::Null);
    let own = json!({"https": {"redirect": "Always"}, "maxBodySize": "8Mi", "timeouts": {"idle": "1m"}});
    assert_eq!(find(&report, "RoutePolicy", "a")["spec"], own);
}

#[test]
fn two_ingresses_keep_their_protocols_for_one_port() {
    let report = Place::with([ingress("shop/web", &[]), ingress("shop/rpc", &[("backend-protocol", "GRPC")])]);
    let report = report.conversion("-f all.json");
    assert_eq!(report["summary"]["converted"], 2, "{report:#}");
    let protocol = |name| &find(&report, "RoutePolicy", name)["spec"]["backend"]["protocol"];
    assert_eq!(["web", "rpc"].map(protocol), ["HTTP1", "HTTP2"]);
}

#[test]
fn a_path_that_another_ingress_shadows_is_left_out() {
    let restricted = ingress("shop/a", &[("allowlist-source-range", "10.0.0.0/8")]);
    let report =
        Place::with([restricted, ingress("shop/b", &[])].map(|it| on("a.test", "/x", it))).conversion("-f all.json");
    assert_eq!(host(&report, "a.test")["verdict"], "converted", "{report:#}");
    assert_eq!(names(&report, "HTTPRoute"), ["a"]);
}

#[test]
fn overlapping_regexes_of_one_namespace_keep_their_order_in_one_route() {
    let wide = on("a.test", "/api/.*", ingress("shop/a", &[("use-regex", "true")]));
    let annotations = [("use-regex", "true"), ("allowlist-source-range", "10.0.0.0/8")];
    let narrow = |name| on("a.test", "/api/admin/.*", ingress(name, &annotations));
    let report = Place::with([wide.clone(), narrow("shop/b")]).conversion("-f all.json");
    assert_eq!(host(&report, "a.test")["verdict"], "converted", "{report:#}");
    let policies = rules(&report, "a").iter().map(|rule| &rule["filters"][0]["extensionRef"]["name"]);
    assert_eq!(Vec::from_iter(policies), [&json!("b"), &Value::Null]);

    let report = Place::with([wide, narrow("bank/b"), service("bank/web")]).conversion("-f all.json");
    assert!(reason(&report, "a.test").contains("overlapping paths"));
}

#[test]
fn an_auth_url_with_a_host_becomes_the_service_behind_it() {
    let place = |url, of_proxy: &[(&str, &str)]| {
        let mut proxy = with_tls(on("a.test", "/oauth2", ingress("shop/proxy", of_proxy)));
        proxy["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] = json!("proxy");
        let host = if url == "https://$host/oauth2/auth" { "a.test" } else { "b.test" };
        let app = with_tls(on(host, "/", ingress("shop/a", &[("auth-url", url)])));
        (Place::with([app, proxy, service("shop/proxy")]).conversion("-f all.json"), host)
    };
    for url in ["https://$host/oauth2/auth", "https://a.test/oauth2/auth"] {
        let (report, name) = place(url, &[]);
        assert_eq!(host(&report, name)["verdict"], "differs", "{report:#}");
        let auth = &find(&report, "RoutePolicy", "a")["spec"]["externalAuth"];
        assert_eq!([&auth["backendRef"]["name"], &auth["path"]], ["proxy", "/oauth2/auth"]);

        let (report, name) = place(url, &[("allowlist-source-range", "10.0.0.0/8")]);
        assert!(reason(&report, name).contains("Ingress shop/proxy, whose own restrictions"), "{report:#}");
    }
}

#[test]
fn a_tcp_port_of_the_class_is_no_difference_of_its_hosts() {
    let ports = object("v1", "ConfigMap", "edge/tcp", json!({"22": "shop/web:80"}));
    let objects =
        installation("--tcp-services-configmap=edge/tcp", [ports, service("shop/web"), ingress("shop/a", &[])]);
    let report = Place::new(&objects).conversion("-f all.json");
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
    assert!(report["steps"].to_string().contains("its TCP and UDP ports are not converted"));
}

#[test]
fn a_forced_redirect_without_a_certificate_does_not_loop() {
    let report = Place::with([ingress("shop/a", &[("force-ssl-redirect", "true")])]).conversion("-f all.json");
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
    assert_eq!(rules(&report, "a")[0]["backendRefs"][0]["name"], "web");
}

#[test]
fn a_class_of_meshgate_passes_on_its_default_policy_and_certificate() {
    let parameters = json!({
        "defaultPolicy": {"name": "office"}, "service": {"name": "edge", "type": "NodePort"},
        "ingress": {"defaultCertificate": {"namespace": "certs", "name": "all"}},
    });
    let mut class = class("nginx", "meshgate.dev/ingress-controller");
    class["spec"]["parameters"] = json!({
        "apiGroup": "meshgate.dev", "kind": "GatewayParameters", "scope": "Namespace", "namespace": "edge", "name": "p",
    });
    let objects = [
        class,
        object(POLICY, "GatewayParameters", "edge/p", parameters),
        object(POLICY, "RoutePolicy", "edge/office", json!({"addresses": {"allow": ["10.0.0.0/8"]}})),
        ingress("shop/a", &[]),
    ];
    let report = Place::new(&objects).conversion("-f all.json");
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
    let copy = find(&report, "GatewayParameters", "nginx-gateway");
    assert_eq!(copy["metadata"]["namespace"], "edge");
    assert_eq!(copy["spec"], json!({"defaultPolicy": {"name": "office"}, "service": {"type": "NodePort"}}));
    assert_eq!(names(&report, "ReferenceGrant"), ["all-for-edge-gateway"]);
}

#[test]
fn the_authorization_policies_of_a_class_are_copied_for_its_gateway() {
    let mut class = class("nginx", "meshgate.dev/ingress-controller");
    class["spec"]["parameters"] = json!({
        "apiGroup": "meshgate.dev", "kind": "GatewayParameters", "scope": "Namespace", "namespace": "edge", "name": "p",
    });
    let rules = json!([
        {"networkAttributes": {"notClientAddresses": ["10.0.0.0/8"]}, "httpAttributes": {"paths": [{"value": "/admin"}]}},
        {"httpAttributes": {"headers": [{"name": "x-debug", "present": true}]}},
    ]);
    let spec = json!({"action": "DENY", "targetRefs": [{"kind": "IngressClass", "name": "nginx"}], "rules": rules});
    let deny = |name| object(POLICY, "AuthorizationPolicy", name, spec.clone());
    let mut audited = deny("edge/trial");
    audited["metadata"]["annotations"] = json!({"meshgate.dev/audit": "true"});
    let parameters = object(POLICY, "GatewayParameters", "edge/p", json!({}));
    let objects = [class, parameters, deny("edge/admin"), audited, deny("shop/misplaced"), ingress("shop/a", &[])];
    let report = Place::new(&objects).conversion("-f all.json");
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
    assert_eq!(names(&report, "AuthorizationPolicy"), ["admin-nginx-gateway", "trial-nginx-gateway"]);
    let target = json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "nginx-gateway"});
    let copy = find(&report, "AuthorizationPolicy", "admin-nginx-gateway");
    assert_eq!(copy["spec"], json!({"action": "DENY", "targetRefs": [target], "rules": rules}));
    let trial = find(&report, "AuthorizationPolicy", "trial-nginx-gateway");
    assert_eq!(trial["metadata"]["annotations"], json!({"meshgate.dev/audit": "true"}));
}

#[test]
fn a_cors_wildcard_still_stands_for_one_label() {
    let cors = [("enable-cors", "true"), ("cors-allow-origin", "https://a.example, https://*.a.example")];
    let mut ours = ingress("shop/a", &cors);
    ours["spec"]["ingressClassName"] = json!("ours");
    let class = class("ours", "meshgate.dev/ingress-controller");
    let report = Place::new(&[class, ours, service("shop/web")]).conversion("-f all.json");
    let [matching, others] = rules(&report, "a") else { panic!("{report:#}") };
    assert_eq!(matching["matches"][0]["headers"][0]["value"], r"(?i)^(https://[^.]+\.a\.example)$");
    assert_eq!(others["filters"][0]["cors"]["allowOrigins"], json!(["https://a.example"]));
}

#[test]
fn unmatched_requests_do_not_fall_through_to_a_wildcard() {
    let objects = [on("a.example", "/a", ingress("shop/a", &[])), on("*.example", "/", ingress("shop/wild", &[]))];
    let report = Place::with(objects).conversion("-f all.json");
    assert_eq!(rules(&report, "a")[1]["filters"][0]["extensionRef"]["name"], "a-not-found");
    assert_eq!(
        find(&report, "RoutePolicy", "a-not-found")["spec"],
        json!({"defaultMaxBodySize": 0, "directResponse": {"status": 404}})
    );
}

#[test]
fn a_backend_that_would_change_keeps_its_host() {
    let mut named = ingress("blog/named", &[]);
    named["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["port"] = json!({"name": "http"});
    let tls = ingress(
        "shop/tls",
        &[("backend-protocol", "HTTPS"), ("proxy-ssl-name", "pods.example"), ("proxy-ssl-server-name", "on")],
    );
    let report = Place::with([tls, named]).conversion("-f all.json");
    assert!(reason(&report, "shop-tls.example").contains("BackendTLSPolicy"));
    assert!(reason(&report, "blog-named.example").contains("add Service blog/web"));
    assert_eq!(report["manifests"], json!([]));
}

#[test]
fn a_host_whose_tls_depends_on_an_unread_certificate_stays() {
    let mut web = with_tls(ingress("shop/a", &[]));
    let unlisted = on("b.example", "/", web.clone())["spec"]["rules"][0].clone();
    web["spec"]["rules"].as_array_mut().unwrap().push(unlisted);
    let report = Place::with([web]).conversion("-f all.json");
    assert!(reason(&report, "b.example").contains("spec.tls does not list it"));
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted");
}

#[test]
fn many_paths_and_long_names_stay_within_the_limits_of_the_crds() {
    let mut large = on("a.example", "/", ingress(&format!("shop/{}", "n".repeat(250)), &[]));
    let path = |number: usize| {
        let backend = json!({"service": {"name": (["web", "other"][number % 2]), "port": {"number": 80}}});
        json!({"path": format!("/{number}"), "pathType": "Prefix", "backend": backend})
    };
    large["spec"]["rules"][0]["http"]["paths"] = (10..50).map(path).collect();
    let report = Place::with([large]).conversion("-f all.json");
    let routes = names(&report, "HTTPRoute");
    let mut sizes = Vec::from_iter(routes.iter().map(|route| rules(&report, route).len()));
    sizes.sort_unstable();
    assert_eq!(sizes, [8, 16, 16]);
    assert!(routes.iter().all(|name| name.len() <= 63), "{routes:?}");
}

#[test]
fn names_and_annotations_stay_text() {
    let values = ["yes", "on", "n", "060", "1e3", "0x1f", "1:30", "null", "~", "2024-01-01", "a: b # c", "a\nb"];
    let mut web = on("a.example", "/", ingress("123/true", &[]));
    for (index, value) in values.iter().enumerate() {
        web["metadata"]["annotations"][format!("external-dns.alpha.kubernetes.io/k{index}")] = json!(value);
    }
    let place = Place::with([web.clone()]);
    assert_eq!(place.convert("-f all.json --write out").code, 0);
    let text = place.read("out/123.yaml");
    let route: Value = serde_saphyr::from_str(text.rsplit("---\n").next().unwrap()).unwrap();
    assert_eq!(route["metadata"]["annotations"], web["metadata"]["annotations"]);
    // kubectl reads YAML 1.1, in which more words are booleans and numbers.
    for value in values[..10].iter().chain(&["123", "true"]) {
        assert!(!text.contains(&format!(": {value}\n")), "{value} is not quoted in {text}");
    }
}

#[test]
fn no_input_and_no_foreign_file_is_overwritten() {
    let place = Place::with([ingress("shop/a", &[])]);
    let path = |name: &str| place.0.path().join(name);
    let input = place.read("all.json");
    for folder in ["in", "soft", "hard", "foreign"] {
        fs::create_dir(path(folder)).unwrap();
    }
    place.write("in/shop.yaml", &input);
    place.write("foreign/shop.yaml", "# mine\n");
    symlink(path("in/shop.yaml"), path("soft/shop.yaml")).unwrap();
    fs::hard_link(path("in/shop.yaml"), path("hard/shop.yaml")).unwrap();
    for folder in ["in", "./new/../in/", "soft", "hard"] {
        let run = place.convert(&format!("-f in --write {folder}"));
        assert!(run.code == 2 && run.stderr.contains("is an input"), "{folder}: {}", run.stderr);
        assert!(!path(folder).join("meshgate-system.yaml").exists());
    }
    assert_eq!(place.read("in/shop.yaml"), input);
    assert_eq!(place.convert("-f in --write foreign").code, 2);
    assert_eq!(place.read("foreign/shop.yaml"), "# mine\n");
}

#[test]
fn a_second_run_gives_the_same_files_even_after_the_first_was_applied() {
    let place = Place::with([with_tls(ingress("shop/a", &[]))]);
    for args in ["--write one", "--write one", "-f one --write two"] {
        let run = place.convert(&format!("-f all.json {args}"));
        assert_eq!(run.code, 0, "{args}: {}{}", run.stdout, run.stderr);
    }
    assert_eq!(place.read("one/shop.yaml"), place.read("two/shop.yaml"));
}

#[test]
fn a_later_run_takes_nothing_from_a_host_that_has_moved() {
    let blocked = ingress("shop/a-2", &[("limit-rps", "5"), ("limit-allowlist", "10.0.0.0/8")]);
    let hosts = Vec::from_iter((0..20).map(|number| format!("h{number}.test")));
    let place = Place::with([with_hosts(&Vec::from_iter(hosts.iter().map(|name| (name.as_str(), "/")))), blocked]);
    assert_eq!(names(&place.conversion("-f all.json --write out"), "HTTPRoute"), ["a", "a-3"]);
    let written = place.read("out/shop.yaml");
    place.write("all.json", &Place::with([ingress("shop/a-2", &[])]).read("all.json"));
    let run = place.convert("-f all.json --write out");
    assert!(run.code == 2 && run.stderr.contains("which this run does not generate"), "{}", run.stderr);
    assert_eq!(place.read("out/shop.yaml"), written);
}

#[test]
fn a_later_run_does_not_clash_with_the_objects_of_an_earlier_one() {
    let first = Place::with([with_hosts(&[("a.test", "/"), ("b.test", "/")])]);
    let earlier = list(&first.conversion("-f all.json --write out")["manifests"]).to_vec();
    let later = |paths: &[(&str, &str)]| {
        Place::with(earlier.iter().cloned().chain([with_hosts(paths)])).conversion("-f all.json")
    };
    assert_eq!(later(&[("a.test", "/"), ("b.test", "/")])["summary"]["converted"], 2);
    assert!(reason(&later(&[("a.test", "/"), ("b.test", "/b")]), "a.test").contains("would take precedence"));
    assert!(reason(&later(&[("b.test", "/")]), "b.test").contains("would stop serving a.test"));

    first.write("all.json", &Place::with([with_hosts(&[("b.test", "/")])]).read("all.json"));
    let run = first.convert("-f all.json --write out");
    assert!(run.code == 2 && run.stderr.contains("for a.test, which this run does not generate"), "{}", run.stderr);
}

#[test]
fn a_header_never_gets_the_part_of_a_chain_that_the_class_hides() {
    let snippet = ("configuration-snippet", "proxy_set_header X-Client $http_x_forwarded_for;");
    let mut objects = installation("", [service("shop/web"), ingress("shop/a", &[snippet])]);
    objects[2]["data"] = json!({"use-forwarded-headers": "true", "allow-snippet-annotations": "true"});
    assert!(reason(&Place::new(&objects).conversion("-f all.json"), "shop-a.example").contains("use $remote_addr"));
}

#[test]
fn a_cluster_is_read_without_secrets_and_hidden_policies_keep_every_host() {
    let place = Place::with([with_tls(ingress("shop/a", &[])), ingress("blog/b", &[]), service("blog/web")]);
    assert_eq!(names(&place.conversion(""), "HTTPRoute"), ["b", "a"]);
    assert_eq!(names(&place.conversion("-n blog"), "HTTPRoute"), ["b"]);
    let calls = place.read("calls");
    assert!(calls.contains("routepolicies") && !calls.contains("secret"), "{calls}");
    place.write("routepolicies.error", FORBIDDEN);
    assert!(reason(&place.conversion(""), "shop-a.example").contains("RoutePolicy"));
}

#[test]
fn a_location_that_only_replies_becomes_a_rule() {
    let with = |name: &str, path, snippet| {
        on(&format!("{name}.test"), path, ingress(&format!("shop/{name}"), &[("server-snippet", snippet)]))
    };
    let report = Place::with([
        with("deny", "/", "location ^~ /admin { deny all; } location = /metrics { return 404; }"),
        with("regex", "/", r"location ~* /\.git { deny all; }"),
        with("moved", "/", "location = / { return 302 https://b.test/start; }"),
        with("docs", "/", "rewrite ^/docs(/|$)(.*) https://b.test/manual/$2 redirect;"),
        with("below", "/admin/public", "location /admin { deny all; }"),
        with("office", "/", "location /admin { allow 10.0.0.0/8; deny all; }"),
    ])
    .conversion("-f all.json");
    for name in ["deny.test", "regex.test", "moved.test", "docs.test"] {
        assert_eq!(host(&report, name)["verdict"], "converted", "{:#}", host(&report, name));
    }
    assert_eq!(rules(&report, "regex")[0]["matches"][0]["path"]["value"], r"(?i).*/\.git.*");
    assert_eq!(rules(&report, "docs")[0]["matches"][0]["path"]["value"], "(?:/|%2F)+docs(/|$)(.*)");
    assert!(reason(&report, "below.test").contains("overlaps"));
    assert!(reason(&report, "office.test").contains("does more than"));
}

#[test]
fn diff_finds_what_a_conversion_cannot_keep() {
    let redirect = [("enable-cors", "true"), ("server-snippet", "location /old { return 301 /new; }")];
    let any_of =
        [("satisfy", "any"), ("auth-type", "basic"), ("auth-secret", "users"), ("auth-url", "http://other.shop.svc/")];
    let mut canary = on("shop-a.example", "/", ingress("shop/b", &[("canary", "true"), ("canary-weight", "20")]));
    canary["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] = json!("other");
    let cases = [
        (vec![ingress("shop/a", &redirect)], "CORS: "),
        (vec![ingress("shop/a", &any_of)], "becomes no password is asked for"),
        (vec![ingress("shop/a", &[]), canary], "fallback of a canary without ready pods: "),
    ];
    for (objects, expected) in cases {
        let report = Place::with(objects).conversion("-f all.json");
        let host = host(&report, "shop-a.example");
        assert!(host["verdict"] == "differs" && host.to_string().contains(expected), "{host:#}");
    }
}

#[test]
fn an_auth_url_keeps_its_protocol_and_the_original_uri() {
    let annotations = [("auth-url", "http://other.shop.svc.cluster.local/check"), ("auth-method", "GET")];
    let report = Place::with([ingress("shop/a", &annotations)]).conversion("-f all.json");
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
    let auth = &find(&report, "RoutePolicy", "a")["spec"]["externalAuth"];
    assert_eq!(auth["protocol"], "IngressNginx");
    assert_eq!(auth["setHeaders"], json!([{"name": "x-original-uri", "template": "$request_uri"}]));
}

#[test]
fn errors_without_a_page_are_still_hidden() {
    let report = Place::with([ingress("shop/a", &[("custom-http-errors", "403,500")])]).conversion("-f all.json");
    assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
    assert_eq!(
        find(&report, "RoutePolicy", "a")["spec"]["hideErrors"],
        json!({"codes": [403, 500], "interceptBackend": true})
    );
}

#[test]
fn an_unlisted_host_is_compared_by_the_names_in_its_certificate() {
    for (name, listener_sets) in [("shop-a.example", 1), ("other.example", 0)] {
        let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": {"namespace": "shop", "name": "cert"},
            "stringData": {"tls.crt": issued.cert.pem(), "tls.key": issued.signing_key.serialize_pem()},
        });
        let mut web = ingress("shop/a", &[]);
        web["spec"]["tls"] = json!([{"secretName": "cert"}]);
        let objects = installation("--default-ssl-certificate=edge/all", [service("shop/web"), secret, web]);
        let report = Place::new(&objects).conversion("-f all.json");
        assert_eq!(host(&report, "shop-a.example")["verdict"], "converted", "{report:#}");
        assert_eq!(names(&report, "ListenerSet").len(), listener_sets, "{name}");
    }
}
