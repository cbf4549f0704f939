//! External authorization: what its service is told, where it is found, caching, and other ways in.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Method;
use meshgate_core::snapshot::{
    AppProtocol, AuthCache, AuthOptions, BackendTarget, BackendTls, BasicAuth, ClientRanges, ExternalAccess,
    ExternalAuth, Filter, HostPattern, Key, Kind, LocalHost, Passwords, Rule,
};
use meshgate_core::snippet::{self, Scope, Variables};
use meshgate_core::template::Template;

use crate::backend::Backend;
use crate::backend_tls::{Authority, bundle_key, policy, start_pod};
use crate::client::{Answer, Client};
use crate::http::one;
use crate::mesh::Mesh;
use crate::resources::{filtered, prefix, route_key, service_key};
use crate::route_policies::{outcome, responding, restricting};
use crate::scripted::{response, scripted};
use crate::serving::Serving;

fn template(text: &str) -> Template {
    Template::parse(text).unwrap()
}

/// Asks the Service `gate`, and copies `X-Seen` and `X-User` from its response.
fn gate(options: AuthOptions) -> ExternalAuth {
    ExternalAuth {
        target: Some(BackendTarget::Service { service: service_key("gate"), port: 80 }),
        host: "login.test".into(),
        path: "/check".into(),
        method: None,
        headers: vec!["x-seen".into(), "x-user".into()],
        sign_in: None,
        options: options.into(),
    }
}

fn guarded(path: &str, auth: ExternalAuth) -> Rule {
    filtered(path, "a", Filter::ExternalAuth(auth))
}

/// Admits `who=ann`, and reports the head that it got.
fn gatekeeper(head: &str, _: usize, _: &mut String) -> String {
    match head.contains("who=ann") {
        true => response(200, &format!("X-Seen: {}|\r\n", head.trim().replace("\r\n", "|")), ""),
        false => response(401, "X-Why: expired\r\nSet-Cookie: state=1\r\n", ""),
    }
}

async fn start(rules: Vec<Rule>) -> (Mesh, SocketAddr, (Backend, Serving)) {
    let (pod, (service, _)) = (Backend::start("a").await, scripted(gatekeeper).await);
    let (mut mesh, address) = one(&[("a", &pod)], rules).await;
    mesh.resources.service("gate", AppProtocol::Http1, &[(service.address, None)]);
    mesh.apply().await;
    (mesh, address, (pod, service))
}

async fn ask(address: SocketAddr, path: &str, headers: &[(&'static str, &'static str)]) -> Answer {
    let url = format!("http://shop.test{path}");
    Client::h1(address).await.send(Method::GET, &url, headers, Bytes::new()).await.unwrap()
}

const ANN: (&str, &str) = ("cookie", "who=ann");

#[tokio::test]
async fn a_client_forges_nothing_for_the_auth_service_or_the_pod_of_an_ingress() {
    let set_headers = vec![("x-team".into(), template("red $request_method")), ("x-drop".into(), template(""))];
    let options = AuthOptions { path: Some(template("/check/$arg_to")), set_headers, ..AuthOptions::default() };
    let auth = ExternalAuth { method: Some("GET".into()), ..gate(options) };
    let (mut mesh, address, _pods) = start(Vec::new()).await;
    mesh.resources.route("app", &[("http", HostPattern::Exact("shop.test".into()))], vec![guarded("/", auth)]);
    let route = mesh.resources.all.remove(&route_key("app")).unwrap();
    mesh.resources.put(Key::new(Kind::Ingress, "default", "app"), (*route).clone());
    mesh.apply().await;
    let names = "x-original-uri x-original-url x-scheme x-forwarded-scheme x-original-forwarded-for x-sent-from x-real-ip \
                 x-original-forwarded-host x-team x-drop x_team x.real.ip x_scheme proxy";
    // Names with underscores pass in a gRPC request.
    let grpc = ("content-type", "application/grpc");
    let forged: Vec<_> = names.split(' ').map(|name| (name, "forged")).chain([ANN, grpc]).collect();
    let text = ask(address, "/a?to=b", &forged).await.text();
    let seen = text.lines().find(|line| line.starts_with("x-seen: get /check/b ")).unwrap_or_else(|| panic!("{text}"));
    assert!(!seen.contains("forged"), "{seen}");
    for line in
        ["x-original-uri: /a?to=b", "x-scheme: http", "x-team: red get", "x-sent-from: nginx-ingress-controller"]
    {
        assert!(seen.contains(&format!("|{line}|")), "{line}: {seen}");
    }
    let text =
        ask(address, "/a", &[ANN, grpc, ("x-user", "forged"), ("x_user", "forged"), ("x.user", "forged")]).await.text();
    assert!(!text.lines().any(|line| line.ends_with("user: forged")), "{text}");
    assert!(text.contains("\nx-scheme: http") && text.contains("\nx-forwarded-scheme: http"), "{text}");
    assert_eq!(ask(address, "/a?to=../health", &[ANN]).await.status, 500, "a value cannot leave the path");
    mesh.stop().await;
}

#[tokio::test]
async fn the_auth_service_s_variables_and_cookies_reach_the_sign_in_page() {
    let variables = vec![("why".into(), template("$upstream_http_x_why"))];
    let sign_in = Some("/in?why=$why&m=$request_method&rd=$best_http_host".to_owned());
    let rules = vec![
        guarded("/signs", ExternalAuth { sign_in, ..gate(AuthOptions { variables, ..AuthOptions::default() }) }),
        guarded("/plain", gate(AuthOptions::default())),
        guarded("/always", gate(AuthOptions { always_set_cookie: true, ..AuthOptions::default() })),
    ];
    let (mesh, address, _pods) = start(rules).await;
    assert_eq!(ask(address, "/signs", &[]).await.header("location"), "/in?why=expired&m=GET&rd=shop.test");
    for (path, status, cookie) in [("/signs", 302, "state=1"), ("/plain", 401, ""), ("/always", 401, "state=1")] {
        let answer = ask(address, path, &[]).await;
        assert_eq!((answer.status.as_u16(), answer.header("set-cookie")), (status, cookie), "{path}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn the_sign_in_url_of_an_ingress_holds_no_credential_that_is_meant_for_the_gateway() {
    let (mut mesh, address, _pods) = start(Vec::new()).await;
    // htpasswd -nbs bob password
    let file = "bob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n";
    let users = Passwords::Sealed(mesh.install_sealing_key().seal("", file.into()).unwrap());
    let basic = Filter::BasicAuth(BasicAuth { realm: "shop".into(), users, any_of: None });
    let auth = ExternalAuth { sign_in: Some("/in?sent=$http_authorization".into()), ..gate(AuthOptions::default()) };
    let both = Rule { filters: vec![basic, Filter::ExternalAuth(auth.clone())], ..prefix("/both", "a") };
    mesh.resources.route("app", &[("http", HostPattern::Exact("shop.test".into()))], vec![both, guarded("/", auth)]);
    let route = mesh.resources.all.remove(&route_key("app")).unwrap();
    mesh.resources.put(Key::new(Kind::Ingress, "default", "app"), (*route).clone());
    mesh.apply().await;
    // Only a rule that checks the password withholds it.
    for (path, location) in [("/both", "/in?sent="), ("/other", "/in?sent=Basic%20Ym9iOnBhc3N3b3Jk")] {
        let answer = ask(address, path, &[("authorization", "Basic Ym9iOnBhc3N3b3Jk")]).await;
        assert_eq!((answer.status.as_u16(), answer.header("location")), (302, location), "{path}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn a_cached_auth_response_counts_for_one_key_and_rule() {
    let cache =
        AuthCache { key: template("$http_cookie"), lifetimes: vec![(200, std::time::Duration::from_secs(3600))] };
    let auth = gate(AuthOptions { cache: Some(cache), ..AuthOptions::default() });
    let (mut mesh, address, _pods) = start(vec![guarded("/a", auth.clone()), guarded("/b", auth)]).await;
    assert_eq!(ask(address, "/a", &[ANN]).await.status, 200);
    mesh.resources.service("gate", AppProtocol::Http1, &[]);
    mesh.apply().await;
    assert!(ask(address, "/a/x", &[ANN]).await.text().contains("x-seen: get /check"));
    assert_eq!(ask(address, "/a", &[("cookie", "who=eve")]).await.status, 500);
    assert_eq!(ask(address, "/b", &[ANN]).await.status, 500);
    mesh.stop().await;
}

#[tokio::test]
async fn an_allowed_address_stands_in_for_the_auth_service() {
    let any_of =
        |range: &str| gate(AuthOptions { any_of: Some(vec![range.parse().unwrap()]), ..AuthOptions::default() });
    let (mesh, address, _pods) =
        start(vec![guarded("/near", any_of("127.0.0.0/8")), guarded("/far", any_of("10.0.0.0/8"))]).await;
    let near = ask(address, "/near", &[("x-user", "forged")]).await;
    assert!(near.status == 200 && !near.text().contains("forged"), "{}", near.text());
    assert_eq!(ask(address, "/far", &[]).await.status, 401);
    assert_eq!(ask(address, "/far", &[ANN]).await.status, 200);
    mesh.stop().await;
}

#[tokio::test]
async fn only_a_trusted_route_answers_for_the_host_of_an_auth_service() {
    let auth = |namespace: &str| {
        let local = Some(LocalHost { namespaces: vec![namespace.into()] });
        let target = Some(BackendTarget::Invalid { reason: "outside".into() });
        ExternalAuth { target, ..gate(AuthOptions { local, tls: true, ..AuthOptions::default() }) }
    };
    let (mut mesh, address, _pods) =
        start(vec![guarded("/trusted", auth("default")), guarded("/other", auth("other"))]).await;
    let office = Filter::Clients(ClientRanges { allow: vec!["10.0.0.0/8".parse().unwrap()], deny: Vec::new() });
    let exact = HostPattern::Exact("login.test".into());
    let cases = [
        (exact.clone(), prefix("/check", "gate"), 200),
        (exact, filtered("/check", "gate", office), 403),
        (HostPattern::Any, prefix("/check", "gate"), 500),
    ];
    for (host, rule, status) in cases {
        mesh.resources.route("login", &[("http", host)], vec![rule]);
        mesh.apply().await;
        assert_eq!(ask(address, "/trusted", &[ANN]).await.status, status);
        assert_eq!(ask(address, "/other", &[ANN]).await.status, 500);
    }

    // A maintenance page of the service is no approval.
    mesh.resources.route("login", &[("http", HostPattern::Exact("login.test".into()))], vec![prefix("/check", "gate")]);
    mesh.resources.route_policy("login", "maintenance", restricting(vec![responding(200, "back soon")]));
    mesh.apply().await;
    assert_eq!(ask(address, "/trusted", &[]).await.status, 500);
    mesh.stop().await;
}

#[tokio::test]
async fn another_spelling_of_a_path_does_not_avoid_the_filter_of_its_backend() {
    let mut admin = prefix("/admin", "a");
    admin.backends[0].filters.push(Filter::ExternalAuth(gate(AuthOptions::default())));
    let (mesh, address, _pods) = start(vec![admin, prefix("/", "a")]).await;
    assert_eq!(outcome(&ask(address, "/admin%2Fusers", &[]).await), "400 path_of_guarded");
    assert_eq!(ask(address, "/shop%2Fusers", &[]).await.status, 200);
    mesh.stop().await;
}

#[tokio::test]
async fn an_auth_service_with_an_https_url_is_asked_over_tls() {
    let rules = vec![
        guarded("/tls", gate(AuthOptions { tls: true, ..AuthOptions::default() })),
        guarded("/plain", gate(AuthOptions::default())),
    ];
    let ((mut mesh, address, _pods), (service, _)) = (start(rules).await, start_pod(&Authority::new(), None).await);
    mesh.resources.service("gate", AppProtocol::Http1, &[(service.address, None)]);
    mesh.apply().await;
    assert_eq!(ask(address, "/tls", &[]).await.status, 200);
    assert_eq!(ask(address, "/plain", &[]).await.status, 500);
    mesh.stop().await;
}

#[tokio::test]
async fn an_auth_service_may_be_outside_the_cluster() {
    let (service, _) = scripted(gatekeeper).await;
    let outside = |allowed_ranges| {
        let (host, access) = (service.address.ip().to_string(), ExternalAccess { enabled: true, allowed_ranges });
        let target = Some(BackendTarget::external(&host, service.address.port(), false, &access));
        // No route serves the host.
        ExternalAuth { target, ..gate(AuthOptions { local: Some(LocalHost::default()), ..AuthOptions::default() }) }
    };
    let rules = vec![
        guarded("/allowed", outside(vec!["127.0.0.0/8".parse().unwrap()])),
        guarded("/refused", outside(Vec::new())),
    ];
    let (mesh, address, _pods) = start(rules).await;
    assert!(ask(address, "/allowed", &[ANN]).await.text().contains("|host: login.test|"));
    assert_eq!(ask(address, "/allowed", &[]).await.status, 401);
    assert_eq!(ask(address, "/refused", &[ANN]).await.status, 500);
    mesh.stop().await;
}

#[tokio::test]
async fn an_outside_auth_service_must_prove_its_name() {
    let authority = Authority::new();
    let (service, _) = start_pod(&authority, None).await;
    let outside = |tls: Option<BackendTls>| {
        let access = ExternalAccess { enabled: true, allowed_ranges: vec!["127.0.0.0/8".parse().unwrap()] };
        let host = service.address.ip().to_string();
        let mut target = BackendTarget::external(&host, service.address.port(), true, &access);
        if let (BackendTarget::External(target), Some(tls)) = (&mut target, tls) {
            std::sync::Arc::make_mut(target).tls = Some(tls);
        }
        ExternalAuth { target: Some(target), ..gate(AuthOptions { tls: true, ..AuthOptions::default() }) }
    };
    let rules = vec![
        guarded("/trusted", outside(Some(policy()))),
        guarded("/misnamed", outside(Some(BackendTls { hostname: "wrong.test".into(), ..policy() }))),
        // As the compiler makes it: the system's CAs do not include the test's.
        guarded("/system", outside(None)),
    ];
    let (mut mesh, address, _pods) = start(rules).await;
    mesh.resources.put(bundle_key(), authority.bundle());
    mesh.apply().await;
    for (path, status) in [("/trusted", 200), ("/misnamed", 500), ("/system", 500)] {
        assert_eq!(ask(address, path, &[]).await.status, status, "{path}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn the_rules_of_an_auth_snippet_answer_before_the_service() {
    let text = "set $team red; if ($http_x_team) { set $team $http_x_team; } if ($team = banned) { return 403; }
        if ($request_uri ~ ^/open) { return 200; } if ($request_uri = /moved) { return 302 /in; }
        if ($uri ~ ^/own) { return 200; } if ($arg_skip) { return 200; }";
    let rules = snippet::read(text, Scope::Location, &Variables::of(&[text])).statements;
    let set_headers = vec![("x-chosen".into(), template("$team"))];
    let auth = gate(AuthOptions { rules, set_headers, ..AuthOptions::default() });
    let (mesh, address, _pods) = start(vec![guarded("/", auth)]).await;
    let open = ask(address, "/open", &[("x-user", "forged")]).await;
    assert!(open.status == 200 && !open.text().contains("forged"), "{}", open.text());
    // The subrequest has its own path and no query.
    for (path, status) in [("/a", 401), ("/moved", 500), ("/own", 401), ("/a?skip=1", 401)] {
        assert_eq!(ask(address, path, &[]).await.status, status, "{path}");
    }
    assert_eq!(ask(address, "/a", &[ANN, ("x-team", "banned")]).await.status, 403);
    assert!(ask(address, "/a", &[ANN]).await.text().contains("|x-chosen: red|"));
    assert!(ask(address, "/a", &[ANN, ("x-team", "blue")]).await.text().contains("|x-chosen: blue|"));
    mesh.stop().await;
}
