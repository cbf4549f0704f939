//! Each of a set of seeded changes is noticed, as a change of the right kind on the right host.

use super::objects::{INGRESSES, ROUTES, replaced, without};
use super::{changes, report};

const LOST: &str = "lost_restriction";
const CHANGED: &str = "changed_restriction";

/// The text to replace, its replacement, and the kind, host and subject of the change that must come first.
type Edit = [&'static str; 5];

fn assert_noticed(before: &str, after: &str, expected: [&str; 3]) {
    let (code, report) = report(before, after);
    assert_eq!(changes(&report).first(), Some(&expected), "{report:#}");
    assert_eq!(code, 1, "{expected:?}");
}

fn assert_each_noticed(objects: &str, edits: &[Edit]) {
    for [from, to, kind, host, subject] in edits {
        assert_noticed(objects, &replaced(objects, from, to), [kind, host, subject]);
    }
}

#[test]
fn a_change_of_routing_is_noticed() {
    let shop = "shop.example";
    let edits = [
        ["name: cart-next,", "name: cart-other,", "backend", shop, "backend"],
        ["weight: 10}", "weight: 11}", "backend", shop, "backend"],
        ["port: 8080", "port: 8081", "backend", shop, "backend"],
        ["statusCode: 302", "statusCode: 301", "status", "*.old.example", "response"],
        ["hostname: new.example", "hostname: newer.example", "target", "*.old.example", "location"],
        ["replacePrefixMatch: /v1", "replacePrefixMatch: /v2", "target", shop, "path"],
        ["urlRewrite: {", "urlRewrite: {hostname: inner.example, ", "request_header", shop, "host"],
        ["[b2b.example]", "[b2b.example, b2c.example]", "status", "b2c.example", "response"],
        ["[{path: {value: /search}", "[{path: {value: /new}}, {path: {value: /search}", "status", shop, "response"],
        ["{path: {value: /search}, method: POST}, ", "", "status", shop, "response"],
        ["type: PathPrefix, value: /cart", "type: PathPrefix, value: /cart/items", "status", shop, "response"],
        ["{value: /find}", "{type: Exact, value: /find}", "status", shop, "response"],
        ["method: POST", "method: PUT", "status", shop, "response"],
        [", method: POST", "", "status", shop, "response"],
        ["value: \"on\"", "value: \"yes\"", "status", shop, "response"],
        ["value: \"on\"", "type: RegularExpression, value: \"on\"", "status", shop, "response"],
        ["value: fast", "value: slow", "status", shop, "response"],
        ["/v[1-5]/items", "/v[1-4]/items", "status", shop, "response"],
        ["https}], hostnames: [admin", "http}], hostnames: [admin", "status", "admin.example", "response"],
        ["name: postgres", "name: mysql", "backend", "*", "backend of TCP port 5432"],
        ["name: stock-v1", "name: stock-v2", "backend", "stock.default.svc", "backend"],
    ];
    assert_each_noticed(ROUTES, &edits);
    assert_noticed(ROUTES, &without(ROUTES, "orders"), ["status", "b2b.example", "response"]);
}

#[test]
fn a_change_of_headers_or_settings_is_noticed() {
    let shop = "shop.example";
    let edits = [
        ["value: gold", "value: silver", "request_header", shop, "x-tier"],
        ["{set: [{name: X-Tier", "{add: [{name: X-Tier", "request_header", shop, "x-tier"],
        [", remove: [X-Debug]", "", "request_header", shop, "x-debug"],
        ["X-Served, value: cart", "X-Served, value: shop", "response_header", shop, "x-served"],
        ["{add: [{name: X-Served", "{set: [{name: X-Served", "response_header", shop, "x-served"],
        ["request: 5s", "request: 6s", "setting", shop, "timeouts.request"],
        ["name: partner-tls", "name: other-tls", "setting", "b2b.example", "certificate"],
    ];
    assert_each_noticed(ROUTES, &edits);
}

#[test]
fn the_weights_of_one_service_with_different_filters_are_compared() {
    let filter = "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-Trial, value: b}]}}]";
    let before = replaced(ROUTES, "name: cart-next, port: 80", &format!("name: cart, port: 8080, {filter}"));
    let after = replaced(&before, "weight: 10}", "weight: 20}");
    assert_noticed(&before, &after, ["request_header", "shop.example", "x-trial"]);
}

#[test]
fn a_lost_restriction_is_noticed() {
    let removals = [
        ["passwords", "admin.example", "password"],
        ["network", "admin.example", "allowed addresses"],
        ["tokens", "shop.example", "JWT"],
        ["asking", "shop.example", "external authorization"],
        ["reading", "wiki.example", "response"],
        ["replicas", "*", "allowed addresses of TCP port 5432"],
        ["callers", "*", "AuthorizationPolicies of the pods in default"],
    ];
    for [name, host, subject] in removals {
        assert_noticed(ROUTES, &without(ROUTES, name), [LOST, host, subject]);
    }
    let redirect = "filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]";
    let edits = [
        ["perPort: [{port: 8443", "perPort: [{port: 9443", LOST, "b2b.example", "client certificate"],
        ["name: clients}]", "name: clients}], mode: AllowInsecureFallback", LOST, "b2b.example", "client certificate"],
        ["basicAuth: {", "exemptions: [{paths: [{value: /open}]}], basicAuth: {", LOST, "admin.example", "password"],
        ["basicAuth: {", "exemptions: [{methods: [OPTIONS]}], basicAuth: {", LOST, "admin.example", "password"],
        ["jwt: {", "anyOf: [addresses, jwt], addresses: {allow: [10.0.0.0/8]}, jwt: {", LOST, "shop.example", "JWT"],
        [", require: [{claim: groups, values: [staff]}]", "", LOST, "shop.example", "required claims"],
        ["methods: [GET]", "methods: [GET, DELETE]", LOST, "wiki.example", "response"],
        ["[{value: /wiki}]", "[{value: /wiki}, {value: /edit}]", LOST, "wiki.example", "response"],
        [redirect, "backendRefs: [{name: cart, port: 80}]", LOST, "shop.example", "response"],
    ];
    assert_each_noticed(ROUTES, &edits);
}

#[test]
fn a_changed_restriction_is_noticed() {
    let edits = [
        ["10.0.0.0/8", "10.0.0.0/7", CHANGED, "admin.example", "allowed addresses"],
        ["secretRef: {name: users}", "secretRef: {name: guests}", CHANGED, "admin.example", "password"],
        ["secretRef: {name: users}", "secretRef: {name: unseen}", CHANGED, "admin.example", "password"],
        ["audiences: [shoppers]", "audiences: [all]", CHANGED, "shop.example", "JWT"],
        ["name: login, port", "name: lenient, port", CHANGED, "shop.example", "external authorization"],
        ["requests: 5", "requests: 500", CHANGED, "shop.example", "rate limit"],
        ["name: clients", "name: anybody", CHANGED, "b2b.example", "client certificate issuers"],
        [
            "{name: web, sectionName: http}]",
            "{name: web, sectionName: http}, {name: office}]",
            CHANGED,
            "shop.example",
            "gateway",
        ],
    ];
    assert_each_noticed(ROUTES, &edits);
}

#[test]
fn a_change_of_an_ingress_is_noticed() {
    let blog = "blog.example";
    let api = "api.example";
    let certificate = "nginx.ingress.kubernetes.io/auth-tls-secret: default/devices, ";
    let edits = [
        ["location /private { deny all; }", "", LOST, blog, "response"],
        ["allow 192.168.0.0/16; deny all; ", "", LOST, blog, "allowed addresses"],
        ["if ($http_user_agent ~ crawler) { return 403; } ", "", LOST, blog, "snippet"],
        ["192.168.0.0/16", "192.0.0.0/8", CHANGED, blog, "allowed addresses"],
        ["X-Blog: one", "X-Blog: two", "response_header", blog, "x-blog"],
        ["name: receiver", "name: other", "setting", "hook.example", "filters and backends behind a condition"],
        ["rewrite-target: /$2", "rewrite-target: /v1/$2", "target", api, "path"],
        ["enable-cors: \"true\"", "enable-cors: \"false\"", "response_header", api, "CORS"],
        ["proxy-body-size: 2m", "proxy-body-size: 3m", CHANGED, api, "body size"],
        ["name: behind", "name: other", "backend", "balanced.example", "backend"],
        ["{name: web}", "{number: 81}", "backend", api, "backend"],
        [certificate, "", LOST, api, "client certificate"],
    ];
    assert_each_noticed(INGRESSES, &edits);
}

#[test]
fn a_lost_deny_or_network_identity_is_noticed() {
    let deny = |target: &str| {
        let rule = "{networkAttributes: {ports: [80]}, httpAttributes: {headers: [{name: x-debug, present: true}]}}";
        let spec = format!("{{action: DENY, targetRefs: [{target}], rules: [{rule}]}}");
        format!(
            "{}\n{{apiVersion: meshgate.dev/v1alpha1, kind: AuthorizationPolicy, metadata: {{name: debug}}, spec: {spec}}}\n",
            ROUTES.trim_end()
        )
    };
    assert_noticed(&deny("{kind: Pod, selector: {}}"), ROUTES, [LOST, "*", "DENY rules of the pods in default"]);
    assert_noticed(&deny("{kind: Gateway, name: web}"), ROUTES, [LOST, "*", "DENY rules of the Gateways in default"]);

    let own =
        "infrastructure: {parametersRef: {group: meshgate.dev, kind: GatewayParameters, name: own}}, gatewayClassName";
    let parameters = "{apiVersion: meshgate.dev/v1alpha1, kind: GatewayParameters, metadata: {name: own}, spec: {networkPolicy: {}}}";
    let (_, report) =
        report(&format!("{}\n{parameters}\n", ROUTES.trim_end().replace("gatewayClassName", own)), ROUTES);
    assert!(changes(&report).contains(&[LOST, "shop.example", "networkPolicy"]), "{report:#}");
}

/// The routes, and a ClusterNetworkPolicy for each tier, priority and action. Its rule is for all namespaces.
fn with_cluster_policies(direction: &str, rules: &[(&str, u16, &str)]) -> String {
    let peers = if direction == "ingress" { "from" } else { "to" };
    let policy = |(tier, priority, action): &(&str, u16, &str)| {
        format!(
            "{{apiVersion: policy.networking.k8s.io/v1beta1, kind: ClusterNetworkPolicy, metadata: {{name: p{priority}}}, \
             spec: {{tier: {tier}, priority: {priority}, subject: {{namespaces: {{}}}}, \
             {direction}: [{{action: {action}, {peers}: [{{namespaces: {{}}}}]}}]}}}}\n"
        )
    };
    format!("{}\n{}", ROUTES.trim_end(), String::from_iter(rules.iter().map(policy)))
}

#[test]
fn a_cluster_wide_rule_that_may_admit_more_is_a_lost_restriction() {
    for direction in ["ingress", "egress"] {
        let side = |rules| with_cluster_policies(direction, rules);
        let assert_change = |before, after, kind| {
            assert_noticed(&side(before), &side(after), [kind, "*", "ClusterNetworkPolicies"]);
        };
        let deny = &[("Admin", 2, "Deny")];
        assert_change(deny, &[("Admin", 1, "Accept"), ("Admin", 2, "Deny")], LOST);
        assert_change(deny, &[("Admin", 1, "Pass"), ("Admin", 2, "Deny")], LOST);
        assert_change(deny, &[("Admin", 2, "Accept")], LOST);
        assert_change(deny, &[("Baseline", 2, "Deny")], LOST);
        assert_change(deny, &[], LOST);
        assert_change(&[("Admin", 1, "Pass"), ("Admin", 2, "Accept")], &[("Admin", 2, "Accept")], LOST);
        assert_change(&[], deny, "added_restriction");
        assert_change(&[("Admin", 1, "Accept"), ("Admin", 2, "Deny")], deny, "added_restriction");
        let (code, report) = report(&side(deny), &side(&[("Admin", 7, "Deny")]));
        assert_eq!(code, 0, "another name and priority keep the order: {report:#}");
    }
}

#[test]
fn a_pod_that_leaves_its_policy_is_noticed() {
    let objects = "{apiVersion: meshgate.dev/v1alpha1, kind: AuthorizationPolicy, metadata: {name: cart}, spec: {\
        action: DENY, targetRefs: [{kind: Pod, selector: {matchLabels: {app: cart}}}], rules: [{}]}}\n---\n\
        {apiVersion: v1, kind: Pod, metadata: {name: cart, labels: {app: cart}}, \
        spec: {nodeName: a, serviceAccountName: till}, status: {phase: Running, podIP: 10.0.0.1}}";
    let edits = [
        [" labels: {app: cart}", " labels: {app: other}", CHANGED, "*", "labels of pod/default/cart"],
        ["till", "admin", CHANGED, "*", "service account of pod/default/cart"],
    ];
    assert_each_noticed(objects, &edits);
}

#[test]
fn a_deny_that_covers_less_is_lost_and_one_that_covers_more_is_added() {
    let deny = "{apiVersion: meshgate.dev/v1alpha1, kind: AuthorizationPolicy, metadata: {name: admin}, spec: {\
        action: DENY, targetRefs: [{kind: Pod, selector: {matchLabels: {app: cart}}}], rules: [{\
        sources: [{type: ServiceAccount, serviceAccount: {name: till}}], networkAttributes: {ports: [80, 90]}, \
        httpAttributes: {methods: [POST], paths: [{value: /admin}]}}]}}";
    let added = "added_restriction";
    let edits = [
        ["[80, 90]", "[80, 9999]", LOST],
        ["[80, 90]", "[80, 90, 9999]", added],
        ["app: cart", "app: cart, tier: old", LOST],
        ["app: cart", "", added],
        ["name: till", "name: other", LOST],
        ["sources: [{type: ServiceAccount, serviceAccount: {name: till}}], ", "", added],
        ["[POST]", "[PUT]", LOST],
        ["methods: [POST], ", "", added],
        ["/admin", "/admin/users", LOST],
        ["/admin", "/adm", LOST],
        ["/admin", "/", added],
        ["paths:", "notPaths: [{value: /admin/open}], paths:", LOST],
        ["paths:", "headers: [{name: x-debug, present: true}], paths:", LOST],
    ];
    assert_each_noticed(
        deny,
        &edits.map(|[from, to, kind]| [from, to, kind, "*", "DENY rules of the pods in default"]),
    );

    let split = [replaced(deny, "80, ", ""), replaced(deny, ", 90", "").replace("name: admin", "name: second")];
    let (code, report) = report(deny, &split.join("\n"));
    assert_eq!(code, 0, "{report:#}");
}

#[test]
fn a_policy_that_needs_a_header_hides_no_change() {
    let header = "[{name: x-ticket, present: true}]";
    for rules in [
        format!("rules: [{{httpAttributes: {{headers: {header}}}}}]"),
        format!(
            "action: DENY, rules: [{{networkAttributes: {{ports: [80, 443]}}, httpAttributes: {{notHeaders: {header}}}}}]"
        ),
    ] {
        let head = "apiVersion: meshgate.dev/v1alpha1, kind: AuthorizationPolicy, metadata: {name: ticket}";
        let guarded = format!(
            "{}\n{{{head}, spec: {{targetRefs: [{{kind: Gateway, name: web}}], {rules}}}}}\n",
            ROUTES.trim_end()
        );
        assert_each_noticed(
            &guarded,
            &[["name: cart-next,", "name: cart-other,", "backend", "shop.example", "backend"]],
        );
    }
}

/// Adds a RoutePolicy with these fields for one route.
fn with_policy(objects: &str, target: &str, fields: &str) -> String {
    let head = "apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: seeded}";
    format!("{objects}{{{head}, spec: {{targetRefs: [{{{target}}}], {fields}}}}}\n")
}

/// The Ingresses, with other annotations on that of `balanced.example`.
fn annotated(annotations: &[&str]) -> String {
    let all = annotations.join(", nginx.ingress.kubernetes.io/");
    replaced(INGRESSES, "force-ssl-redirect: \"true\"", &all)
}

#[test]
fn cors_on_a_redirect_is_compared() {
    let cors = "{type: CORS, cors: {allowOrigins: ['https://app.example']}}";
    for [route, field, host] in [["old", "hostname", "*.old.example"], ["upgrade", "scheme", "shop.example"]] {
        let redirect = format!("{{type: RequestRedirect, requestRedirect: {{{field}");
        let before = replaced(ROUTES, &redirect, &format!("{cors}, {redirect}"));
        assert_noticed(&before, ROUTES, ["response_header", host, "CORS"]);
        let after = with_policy(&before, &format!("kind: HTTPRoute, name: {route}"), "corsHandling: IngressNginx");
        assert_noticed(&before, &after, ["setting", host, "CORS handling"]);
    }
}

#[test]
fn the_way_that_a_password_and_an_authorization_service_combine_is_compared() {
    let host = "balanced.example";
    let url = "auth-url: 'http://blog.default.svc/check'";
    let either = annotated(&["satisfy: any", "auth-type: basic", "auth-secret: users", "auth-realm: Staff", url]);
    assert_noticed(&replaced(&either, "satisfy: any", "satisfy: all"), &either, [LOST, host, "external authorization"]);

    let fields = "anyOf: [basicAuth, externalAuth], basicAuth: {secretRef: {name: users}, realm: Staff}, \
        externalAuth: {protocol: IngressNginx, backendRef: {name: blog, port: 80}, host: blog.default.svc, path: /check}";
    let target = "group: networking.k8s.io, kind: Ingress, name: balanced";
    let chosen = with_policy(&annotated(&["satisfy: all"]), target, fields);
    assert_noticed(&either, &chosen, ["setting", host, "password or external authorization"]);
}

#[test]
fn the_claims_of_a_login_do_not_hide_those_of_a_token() {
    for rule in ["values: [staff]", "prefixes: [staff]"] {
        let require = format!(", require: [{{claim: groups, {rule}}}]");
        let side = |of_token: &str| {
            let login = format!("oidc: {{issuer: 'https://login.example', clientID: shop{require}}}");
            let token =
                format!("jwt: {{providers: [{{issuer: 'https://login.example', audiences: [shop]}}]{of_token}}}");
            with_policy(ROUTES, "kind: HTTPRoute, name: orders", &format!("{login}, {token}"))
        };
        assert_noticed(&side(&require), &side(""), [LOST, "b2b.example", "required claims"]);
    }
}

#[test]
fn the_order_of_a_header_change_and_an_authorization_is_compared() {
    let header = "{type: RequestHeaderModifier, requestHeaderModifier: {remove: [Authorization]}}";
    let auth = "{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: login, port: 80}, http: {}}}";
    let backend = "backendRefs: [{name: orders";
    let side = |first, second| replaced(ROUTES, backend, &format!("filters: [{first}, {second}], {backend}"));
    assert_noticed(
        &side(header, auth),
        &side(auth, header),
        ["setting", "b2b.example", "changes before authorization"],
    );
}

#[test]
fn the_error_page_and_compression_of_a_local_reply_are_compared() {
    let refusing =
        annotated(&["configuration-snippet: 'return 403;'", "custom-http-errors: '403'", "default-backend: blog"]);
    assert_each_noticed(
        &refusing,
        &[["backend: blog", "backend: receiver", "setting", "balanced.example", "error pages"]],
    );

    let fields = "directResponse: {status: 200, body: closed}, compression: {}";
    let responding = with_policy(ROUTES, "kind: HTTPRoute, name: orders", fields);
    assert_each_noticed(&responding, &[[", compression: {}", "", "setting", "b2b.example", "compression"]]);
}
