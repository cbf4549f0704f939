//! OIDC logins, with a test provider and a cookie jar.

mod provider;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use meshgate_core::snapshot::{
    AppProtocol, Authorities, BackendTarget, Filter, HostPattern, Key, KeySet, KeySource, Kind, LoginEndpoints, Oidc,
    Resource, SecretValue, SnapshotId,
};
use meshgate_dataplane::proxy::{Owners, PodHost};
use meshgate_identity::{NodeName, Seal};
use prometheus_client::registry::Registry;
use serde_json::json;
use tokio::sync::watch;

use self::provider::{CLIENT_SECRET, Provider, query};
use crate::backend::Backend;
use crate::backend_tls::{Authority, acceptor};
use crate::client::{Answer, Client, TIMEOUT, until};
use crate::flaky_backend::{Act, Shaky};
use crate::http::one_with;
use crate::jwt::{self, Signer, events, jwks, now, received, refusal, requirement, sleep_until, to_headers};
use crate::mesh::{Mesh, Options, context};
use crate::node_sets::{confine, two_generations};
use crate::resources::{Resources, prefix, service_key};
use crate::route_policies::{restricting, send};
use crate::wire::Wire;

const PAGE: &str = "http://shop.test/app/a%2Cb?c=1&d=2";

/// A peer on which only `/app` of `shop.test` has a route and a login.
struct Shop {
    mesh: Mesh,
    address: SocketAddr,
    backend: Backend,
    provider: Provider,
    oidc: Oidc,
    endpoints: LoginEndpoints,
    seal: Seal,
}

impl Shop {
    async fn start() -> Shop {
        Shop::with(Options::default(), Provider::start(None).await).await
    }

    async fn with(options: Options, provider: Provider) -> Shop {
        let backend = Backend::start("a").await;
        let (mut mesh, address) = one_with(options, &[("a", &backend)], Vec::new()).await;
        let seal = mesh.install_sealing_key();
        let service = BackendTarget::Service { service: service_key("provider"), port: 80 };
        let (issuer, authorities) = (provider.issuer, Authorities::Bundles(vec![bundle_key()]));
        let oidc = Oidc {
            policy: "default/login".into(),
            provider: KeySource::new("default", issuer, true, Some(service), authorities, Default::default()),
            client_id: "cart".into(),
            client_secret: Some(SecretValue::Sealed(seal.seal("", CLIENT_SECRET.into()).unwrap())),
            scopes: vec!["openid".into(), "email".into()],
            callback_path: "/oauth2/callback".into(),
            logout_path: "/oauth2/logout".into(),
            after_logout_path: "/bye".into(),
            cookie_domain: None,
            session_lifetime: Duration::from_secs(3_600),
            forward_access_token: false,
            claims: to_headers(&[("email", "x-email")]),
            bearer: None,
        };
        let endpoints = LoginEndpoints {
            authorization: format!("{issuer}/authorize?tenant=1"),
            token: format!("{issuer}/token"),
            end_session: Some(format!("{issuer}/end")),
            secret_in_body: false,
        };
        let hosts = [("http", HostPattern::Exact("shop.test".into()))];
        mesh.resources.route("shop", &hosts, vec![prefix("/app", "a")]);
        mesh.resources.service("provider", AppProtocol::Http1, &[(provider.serving.address, None)]);
        let mut shop = Shop { mesh, address, backend, provider, oidc, endpoints, seal };
        shop.apply().await;
        shop
    }

    /// Publishes the policy and the provider's current key.
    async fn apply(&mut self) {
        let keys = KeySet { jwks: jwks(&[&self.provider.state().signer]), login: Some(self.endpoints.clone()) };
        self.mesh.resources.put(self.oidc.provider.key.clone(), Resource::KeySet(Arc::new(keys)));
        self.protect("shop", self.oidc.clone()).await;
    }

    async fn protect(&mut self, route: &str, oidc: Oidc) {
        self.mesh.resources.route_policy(route, route, restricting(vec![Filter::Oidc(Arc::new(oidc))]));
        self.mesh.apply().await;
    }

    /// Another peer with the same resources and keys.
    async fn second_peer(&self, options: Options) -> (Mesh, SocketAddr) {
        let options = Options { keys: Some(Arc::clone(&self.mesh.keys)), ..options };
        let (mut mesh, address) = one_with(options, &[], Vec::new()).await;
        let shared = self.mesh.resources.all.clone().into_iter().filter(|(key, _)| key.kind != Kind::Gateway);
        mesh.resources.all.extend(shared);
        mesh.apply().await;
        (mesh, address)
    }

    /// Opens the page and logs in at the provider. Returns the URL of the callback.
    async fn begin(&self, browser: &mut Browser) -> String {
        self.provider.authorize(location(&browser.open(self.address, PAGE).await))
    }

    /// The response to the callback of a new browser's login.
    async fn try_login(&self) -> (Browser, Answer) {
        let mut browser = Browser::default();
        let callback = self.begin(&mut browser).await;
        let response = browser.open(self.address, &callback).await;
        (browser, response)
    }

    async fn log_in(&self) -> Browser {
        let (browser, response) = self.try_login().await;
        assert_eq!(location(&response), PAGE);
        browser
    }

    /// A browser whose tokens have expired.
    async fn log_in_and_expire(&self) -> Browser {
        self.provider.state().tokens = json!({"expires_in": "1"});
        let browser = self.log_in().await;
        self.provider.state().tokens = json!({});
        sleep_until(now() + 1).await;
        browser
    }

    fn calls(&self) -> usize {
        self.provider.state().calls
    }
}

fn bundle_key() -> Key {
    Key::new(Kind::TrustBundle, "default", "provider")
}

fn location(response: &Answer) -> &str {
    assert_eq!(response.status, 302, "{}", response.text());
    response.header("location")
}

#[derive(Clone, Default)]
struct Browser(BTreeMap<String, String>);

impl Browser {
    async fn open(&mut self, address: SocketAddr, url: &str) -> Answer {
        let response = self.request(address, url).await;
        self.store(&response);
        response
    }

    async fn request(&self, address: SocketAddr, url: &str) -> Answer {
        let cookies: Vec<String> = self.0.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let cookies = format!("theme=dark; {}", cookies.join("; "));
        let headers = [("accept", "text/html"), ("x-email", "forged"), ("cookie", cookies.trim_end_matches("; "))];
        Client::h1(address).await.send(Method::GET, url, &headers, Bytes::new()).await.unwrap()
    }

    fn store(&mut self, response: &Answer) {
        for cookie in response.headers.get_all("set-cookie") {
            let (pair, attributes) = cookie.to_str().unwrap().split_once(';').unwrap();
            assert!(pair.len() <= 4_096 && attributes.contains("HttpOnly; SameSite=Lax"), "{attributes}");
            let (name, value) = pair.split_once('=').unwrap();
            if attributes.contains("Max-Age=0;") {
                self.0.remove(name);
            } else {
                self.0.insert(name.into(), value.into());
            }
        }
    }

    fn count(&self, kind: &str) -> usize {
        self.0.keys().filter(|name| name.contains(kind)).count()
    }
}

/// Two peers whose calls go through the real tunnel to a third, which owns every login.
async fn two_peers() -> (Shop, (Mesh, SocketAddr), Wire) {
    let host = |node: &str| {
        let context = context(node, Resources::default().table(1), &Options::default(), &mut Registry::default());
        PodHost::new(context, watch::channel(SnapshotId { epoch: 1, rev: 1 }).1)
    };
    let wire = Wire::between(host("n1"), host("n2")).await;
    let options = || Options { remote: Arc::new(wire.near.clone()), ..Options::default() };
    let shop = Shop::with(options(), Provider::start(None).await).await;
    let second = shop.second_peer(options()).await;
    for mesh in [&shop.mesh, &second.0] {
        mesh.context.policies.peer_calls.set_owners(Owners::new([NodeName::from("n2")], 0));
    }
    (shop, second, wire)
}

#[tokio::test]
async fn a_user_logs_in_and_out_although_neither_path_has_a_route() {
    let shop = Shop::start().await;
    let mut browser = shop.log_in().await;
    let page = browser.open(shop.address, PAGE).await;
    assert_eq!([received(&page, "x-email"), received(&page, "cookie")], [["ann@shop.test"], ["theme=dark"]]);
    assert!(received(&page, "authorization").is_empty());
    let logout = browser.open(shop.address, "http://shop.test/oauth2/logout").await;
    let asked = query(location(&logout));
    assert!(location(&logout).starts_with("http://pods.test/end?") && asked["id_token_hint"].starts_with("ey"));
    assert_eq!([&asked["client_id"], &asked["post_logout_redirect_uri"]], ["cart", "http://shop.test/bye"]);
    assert!(location(&browser.open(shop.address, PAGE).await).contains("/authorize"));
    assert_eq!((browser.count("session"), shop.backend.requests()), (0, 1));
    shop.mesh.stop().await;
}

#[tokio::test]
async fn only_a_navigation_is_redirected_and_a_bearer_token_needs_no_session() {
    let (mut shop, signer) = (Shop::start().await, Signer::new("k"));
    shop.oidc.bearer = Some(Arc::new(jwt::accepting(&signer)));
    shop.apply().await;
    let html = ("accept", "text/html");
    for headers in [&[][..], &[html, ("sec-fetch-mode", "cors")], &[html, ("x-requested-with", "XMLHttpRequest")]] {
        let response = send(shop.address, "/app", headers).await;
        assert_eq!((refusal(&response).as_str(), response.header("set-cookie")), ("401 login_required", ""));
    }
    assert_eq!(send(shop.address, "/app", &[("sec-fetch-mode", "navigate")]).await.status, 302);
    let through_worker = [html, ("sec-fetch-mode", "same-origin"), ("upgrade-insecure-requests", "1")];
    assert_eq!(send(shop.address, "/app", &through_worker).await.status, 302);
    assert_eq!(send(shop.address, "/app", &through_worker[..2]).await.status, 401);
    let token = format!("Bearer {}", signer.sign(&jwt::claims(json!({}))));
    let admitted = send(shop.address, "/app", &[("authorization", &token), ("x-email", "forged")]).await;
    assert!(received(&admitted, "x-user") == ["ann"] && received(&admitted, "x-email").is_empty());
    assert_eq!(refusal(&send(shop.address, "/app", &[html, ("authorization", "Bearer x")]).await), "401 jwt_malformed");
    shop.mesh.stop().await;
}

#[tokio::test]
async fn a_callback_needs_its_own_state_host_and_browser() {
    let shop = Shop::start().await;
    let (mut browser, mut other) = (Browser::default(), Browser::default());
    let callback = shop.begin(&mut browser).await;
    shop.begin(&mut other).await;
    let cases = [
        (format!("{callback}AAAA"), "400 login_state_invalid"),
        (callback.replace("shop.test", "other.test"), "400 login_state_invalid"),
        (format!("{callback}&iss=https://other.test"), "400 login_state_invalid"),
        (callback.replace("code=", "error="), "403 login_denied"),
    ];
    for (url, expected) in cases {
        assert_eq!(refusal(&browser.open(shop.address, &url).await), expected, "{url}");
    }
    assert_eq!(refusal(&other.open(shop.address, &callback).await), "400 login_cookie_missing");
    assert_eq!(shop.calls(), 0);
    let elsewhere = format!("{callback}&rd=https://other.test/&redirect_uri=//other.test");
    assert_eq!(location(&browser.open(shop.address, &elsewhere).await), PAGE);
    shop.mesh.stop().await;
}

#[tokio::test]
async fn a_wrong_id_token_or_client_secret_makes_no_session() {
    let mut shop = Shop::start().await;
    let wrong = [
        json!({"nonce": "other"}),
        json!({"aud": "other"}),
        json!({"aud": ["cart", "other"], "azp": "other"}),
        json!({"iss": "http://other.test"}),
        json!({"exp": now() - 1}),
        json!({"sub": null}),
    ];
    for claims in wrong {
        shop.provider.state().claims = claims.clone();
        let (browser, response) = shop.try_login().await;
        assert_eq!((refusal(&response).as_str(), browser.count("session")), ("502 login_token_invalid", 0), "{claims}");
    }
    shop.provider.state().claims = json!({});
    shop.provider.state().signer = Signer::new("first");
    assert_eq!(refusal(&shop.try_login().await.1), "502 login_token_invalid");
    shop.endpoints.secret_in_body = true;
    shop.apply().await;
    shop.log_in().await;
    shop.oidc.client_secret = Some(SecretValue::Sealed(shop.seal.seal("", "other".into()).unwrap()));
    shop.apply().await;
    assert_eq!(refusal(&shop.try_login().await.1), "500 login_client_rejected");
    shop.mesh.stop().await;
}

#[tokio::test]
async fn a_login_waits_for_the_new_key_of_the_provider() {
    let mut shop = Shop::start().await;
    let mut asked = shop.mesh.context.policies.authentication.key_requests().unwrap();
    shop.provider.state().signer = Signer::new("second");
    let (mut browser, address) = (Browser::default(), shop.address);
    let callback = shop.begin(&mut browser).await;
    let leader = async {
        tokio::time::timeout(TIMEOUT, asked.recv()).await.unwrap();
        shop.apply().await;
    };
    assert_eq!(location(&tokio::join!(browser.open(address, &callback), leader).0), PAGE);
    shop.mesh.stop().await;
}

#[tokio::test]
async fn parallel_tabs_all_log_in_and_state_cookies_do_not_pile_up() {
    let (shop, mut browser) = (Shop::start().await, Browser::default());
    let tabs = join_all((0..5).map(|_| browser.request(shop.address, PAGE))).await;
    tabs.iter().for_each(|response| browser.store(response));
    for _ in 0..20 {
        shop.begin(&mut browser).await;
    }
    assert_eq!(browser.count("login"), 5);
    for tab in &tabs {
        assert_eq!(location(&browser.open(shop.address, &shop.provider.authorize(location(tab))).await), PAGE);
    }
    let mut crowded = Browser::default();
    let tabs = join_all((0..40).map(|_| crowded.request(shop.address, PAGE))).await;
    tabs.iter().for_each(|response| crowded.store(response));
    shop.begin(&mut crowded).await;
    assert_eq!(crowded.count("login"), 32);
    shop.mesh.stop().await;
}

#[tokio::test]
async fn only_chosen_claims_are_kept_and_a_large_session_is_split() {
    let mut shop = Shop::start().await;
    let groups: Vec<String> = (0..300).map(|index| format!("group-{index:020}")).collect();
    shop.provider.state().claims = json!({"groups": groups});
    let mut before = shop.log_in().await;
    assert_eq!(before.count("session"), 1);
    shop.oidc.claims.require.push(requirement("groups", &groups[299]));
    shop.apply().await;
    assert!(location(&before.open(shop.address, PAGE).await).contains("/authorize"), "it lacks the new claim");
    let mut browser = shop.log_in_and_expire().await;
    assert_eq!(browser.count("session"), 4);
    assert_eq!(received(&shop.log_in().await.open(shop.address, PAGE).await, "cookie"), ["theme=dark"]);
    shop.provider.state().claims = json!({"groups": []});
    assert_eq!(refusal(&browser.open(shop.address, PAGE).await), "403 claims_denied");
    assert_eq!(browser.count("session"), 1, "the refresh has deleted the other cookies");
    shop.oidc.forward_access_token = true;
    shop.apply().await;
    shop.provider.state().tokens = json!({"access_token": "x".repeat(30_000)});
    assert_eq!(refusal(&shop.try_login().await.1), "500 login_too_large");
    shop.mesh.stop().await;
}

#[tokio::test]
async fn a_session_is_valid_only_for_its_policy_host_and_lifetime() {
    let mut shop = Shop::start().await;
    shop.mesh.resources.route("other", &[("http", HostPattern::Any)], vec![prefix("/", "a")]);
    shop.mesh.apply().await;
    let browser = shop.log_in().await;
    for path in ["logout", "callback?code=1&state=a.b"] {
        let response = browser.request(shop.address, &format!("http://other.test/oauth2/{path}")).await;
        assert_eq!(response.header("x-backend"), "a", "another team's host keeps these paths");
    }
    shop.protect("other", shop.oidc.clone()).await;
    assert_eq!(browser.request(shop.address, "http://other.test/app").await.status, 302);
    shop.protect("other", Oidc { policy: "default/other".into(), ..shop.oidc.clone() }).await;
    let started = browser.request(shop.address, "http://other.test/app").await;
    let mut renamed = Browser::default();
    let tag = query(location(&started))["state"].split_once('.').unwrap().0.to_owned();
    renamed.0.insert(format!("meshgate-session-{tag}-0"), browser.0.values().last().unwrap().clone());
    assert_eq!(renamed.request(shop.address, "http://shop.test/other").await.status, 302);
    assert_eq!(browser.request(shop.address, PAGE).await.status, 200);
    shop.oidc.session_lifetime = Duration::from_secs(1);
    shop.apply().await;
    sleep_until(now() + 1).await;
    assert_eq!(browser.request(shop.address, PAGE).await.status, 302);
    shop.mesh.stop().await;
}

#[tokio::test]
async fn subdomains_share_a_session_within_the_cookie_domain() {
    let mut shop = Shop::start().await;
    shop.oidc.cookie_domain = Some("shop.test".into());
    shop.mesh.resources.route("shop", &[("http", HostPattern::Any)], vec![prefix("/", "a")]);
    shop.apply().await;
    let (mut browser, response) = shop.try_login().await;
    assert!(response.header("set-cookie").ends_with("; Domain=shop.test"));
    assert_eq!(browser.request(shop.address, "http://eu.shop.test/").await.status, 200);
    assert_eq!(browser.request(shop.address, "http://othershop.test/").await.status, 302);
    assert!(location(&browser.open(shop.address, "http://eu.shop.test/oauth2/logout").await).contains("/end?"));
    assert_eq!(browser.count("session"), 0);
    shop.mesh.stop().await;
}

#[tokio::test]
async fn a_state_works_once_and_a_session_everywhere() {
    let (shop, (second, second_address), wire) = two_peers().await;
    let mut browser = Browser::default();
    let callback = shop.begin(&mut browser).await;
    assert_eq!(location(&browser.open(second_address, &callback).await), PAGE);
    for address in [shop.address, second_address] {
        assert_eq!(location(&browser.open(address, &callback).await), PAGE);
        assert_eq!(browser.open(address, PAGE).await.status, 200);
    }
    assert_eq!(shop.calls(), 1);
    shop.mesh.stop().await;
    second.stop().await;
    wire.cut().await;
}

#[tokio::test]
async fn parallel_requests_on_two_peers_refresh_once() {
    let (shop, (second, second_address), wire) = two_peers().await;
    let mut browser = shop.log_in_and_expire().await;
    shop.provider.state().delay = Duration::from_millis(200);
    shop.provider.state().claims = json!({"email": "new@shop.test"});
    let addresses = [shop.address, second_address].repeat(5);
    let mut responses = join_all(addresses.iter().map(|address| browser.request(*address, PAGE))).await;
    responses.push(browser.open(second_address, PAGE).await);
    for response in &responses {
        assert_eq!(received(response, "x-email"), ["new@shop.test"]);
        assert_eq!(response.header("cache-control"), "no-store");
    }
    assert_eq!((browser.open(shop.address, PAGE).await.header("set-cookie"), shop.calls()), ("", 2));
    shop.mesh.stop().await;
    second.stop().await;
    wire.cut().await;
}

#[tokio::test]
async fn without_the_owner_each_peer_uses_its_own_records() {
    let shop = Shop::start().await;
    let (second, second_address) = shop.second_peer(Options::default()).await;
    for mesh in [&shop.mesh, &second] {
        mesh.context.policies.peer_calls.set_owners(Owners::new([NodeName::from("unreachable")], 0));
    }
    let mut browser = Browser::default();
    let callback = shop.begin(&mut browser).await;
    assert_eq!(location(&browser.open(shop.address, &callback).await), PAGE);
    for _ in 0..3 {
        assert_eq!(location(&browser.open(shop.address, &callback).await), PAGE);
    }
    assert_eq!(refusal(&browser.open(shop.address, &callback).await), "400 login_replayed");
    assert_eq!(refusal(&browser.open(second_address, &callback).await), "403 login_denied");
    let (browser, before) = (shop.log_in_and_expire().await, shop.calls());
    let responses = join_all((0..5).map(|_| browser.request(shop.address, PAGE))).await;
    assert!(responses.iter().all(|response| response.status == 200));
    assert!(shop.calls() == before + 1 && events(&shop.mesh, "owner_unreachable") > 0);
    shop.mesh.stop().await;
    second.stop().await;
}

#[tokio::test]
async fn a_refresh_is_finished_after_its_client_has_left() {
    let mut shop = Shop::start().await;
    shop.oidc.forward_access_token = true;
    shop.apply().await;
    let browser = shop.log_in_and_expire().await;
    shop.provider.state().delay = Duration::from_millis(300);
    tokio::select! {
        biased;
        () = until("the provider is called", || shop.calls() == 2) => {}
        _ = browser.request(shop.address, PAGE) => {}
    }
    assert_eq!(received(&browser.request(shop.address, PAGE).await, "authorization"), ["Bearer access-2"]);
    shop.mesh.stop().await;
}

#[tokio::test]
async fn an_expired_session_is_not_admitted_if_the_provider_fails_or_has_ended_it() {
    let shop = Shop::start().await;
    let mut patient = shop.log_in_and_expire().await;
    shop.provider.state().outage = Some(StatusCode::BAD_GATEWAY);
    assert_eq!(refusal(&patient.open(shop.address, PAGE).await), "503 login_provider_failed");
    shop.provider.state().outage = None;
    shop.provider.state().delay = TIMEOUT;
    assert_eq!(refusal(&shop.try_login().await.1), "503 login_provider_failed");
    shop.provider.state().delay = Duration::ZERO;
    assert_eq!(shop.backend.requests(), 0);
    assert_eq!(patient.open(shop.address, PAGE).await.status, 200, "the session has survived the outage");
    let mut ended = shop.log_in_and_expire().await;
    shop.provider.state().refresh_tokens.clear();
    assert!(location(&ended.open(shop.address, PAGE).await).contains("/authorize"));
    shop.mesh.stop().await;
}

#[tokio::test]
async fn the_token_endpoint_must_have_a_trusted_certificate_and_an_allowed_address() {
    let authority = Authority::new();
    let mut tls = (**acceptor(&authority, None).config()).clone();
    tls.alpn_protocols.clear();
    let mut shop = Shop::with(Options::default(), Provider::start(Some(Arc::new(tls).into())).await).await;
    shop.mesh.resources.put(bundle_key(), Authority::new().bundle());
    shop.apply().await;
    assert_eq!((refusal(&shop.try_login().await.1).as_str(), shop.calls()), ("503 login_provider_failed", 0));
    shop.mesh.resources.put(bundle_key(), authority.bundle());
    shop.apply().await;
    shop.log_in().await;
    shop.mesh.stop().await;

    let mut shop = Shop::start().await;
    shop.endpoints.token = format!("http://{}/token", shop.backend.address);
    shop.apply().await;
    assert_eq!(refusal(&shop.try_login().await.1), "503 login_provider_failed");
    assert_eq!(shop.backend.connections(), 0, "loopback addresses are refused");
    shop.mesh.stop().await;
}

#[tokio::test]
async fn a_code_that_the_provider_may_have_redeemed_is_not_sent_again() {
    let mut shop = Shop::start().await;
    let pods = [Shaky::start(&[Act::Close]).await, Shaky::start(&[Act::Close]).await];
    shop.mesh.resources.endpoints("provider", &pods.each_ref().map(|pod| (pod.address, None)));
    shop.apply().await;
    assert_eq!(refusal(&shop.try_login().await.1), "503 login_provider_failed");
    assert_eq!(pods.iter().map(Shaky::requests).sum::<usize>(), 1);
    shop.mesh.stop().await;
}

#[tokio::test]
async fn an_issuer_for_many_tenants_must_agree_with_the_tokens_tenant() {
    let mut shop = Shop::start().await;
    let service = BackendTarget::Service { service: service_key("provider"), port: 80 };
    let authorities = Authorities::Bundles(vec![bundle_key()]);
    shop.oidc.provider = KeySource::new(
        "default",
        "http://pods.test/{tenantid}/v2",
        true,
        Some(service),
        authorities,
        Default::default(),
    );
    shop.apply().await;
    for (claims, is_admitted) in [
        (json!({"iss": "http://pods.test/one/v2", "tid": "one"}), true),
        (json!({"iss": "http://pods.test/two/v2", "tid": "one"}), false),
        (json!({"iss": "http://pods.test/one/v2"}), false),
        (json!({"iss": "http://other.test/one/v2", "tid": "one"}), false),
    ] {
        shop.provider.state().claims = claims.clone();
        let (browser, response) = shop.try_login().await;
        assert_eq!(response.status == 302, is_admitted, "{claims}: {}", response.text());
        assert_eq!(browser.request(shop.address, PAGE).await.status == 200, is_admitted, "{claims}");
    }
}

#[tokio::test]
async fn a_login_is_valid_only_with_a_key_that_the_node_set_accepts() {
    let mut shop = Shop::start().await;
    let [old, new] = two_generations(&shop.mesh);
    let mut with_shared_key = shop.log_in().await;
    confine(&mut shop.mesh.resources, &[old]);
    shop.mesh.apply().await;
    assert!(location(&with_shared_key.open(shop.address, PAGE).await).contains("/authorize"));

    let mut earlier = shop.log_in().await;
    confine(&mut shop.mesh.resources, &[new, old]);
    shop.mesh.apply().await;
    assert_eq!(earlier.open(shop.address, PAGE).await.status, 200);

    let mut later = shop.log_in().await;
    confine(&mut shop.mesh.resources, &[new]);
    shop.mesh.apply().await;
    assert!(location(&earlier.open(shop.address, PAGE).await).contains("/authorize"));
    assert_eq!(later.open(shop.address, PAGE).await.status, 200);
}
