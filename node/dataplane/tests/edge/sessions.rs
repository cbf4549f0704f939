//! Session persistence: clients return to the endpoint that served them first.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use meshgate_core::session;
use meshgate_core::snapshot::{
    AppProtocol, Certificate, HostPattern, Key, Kind, PathMatch, PolicySettings, Resource, Rule, SessionCookie,
    SessionPersistence, SnapshotId,
};
use meshgate_core::table::LocalEndpointState;
use meshgate_dataplane::proxy::PodHost;
use meshgate_identity::{CaFiles, MeshCa};
use prometheus_client::registry::Registry;

use crate::backend::Backend;
use crate::client::{Answer, Client};
use crate::flaky_backend::refusing;
use crate::http::one_with;
use crate::mesh::{Direct, Mesh, Options, context};
use crate::node_sets::{confine, two_generations};
use crate::resources::{Resources, prefix, rule};
use crate::tunnel::{Wire, host_of};

fn by_cookie() -> SessionPersistence {
    let cookie = Some(SessionCookie { path: "/".into(), ..SessionCookie::default() });
    SessionPersistence { name: "s".into(), cookie, ..SessionPersistence::default() }
}

fn sticky(session: SessionPersistence, services: &[(&str, u32)]) -> Vec<Rule> {
    vec![Rule { session: Some(session), ..rule(PathMatch::Prefix("/".into()), services) }]
}

fn ca() -> MeshCa {
    let files = CaFiles::generate().unwrap();
    MeshCa::open(&files, &files.certificate, "test").unwrap()
}

/// A peer of the CA's mesh.
async fn peer(ca: &MeshCa, options: Options, rules: Vec<Rule>, services: &[(&str, &[&Backend])]) -> (Mesh, SocketAddr) {
    let (mut mesh, address) = one_with(options, &[], rules).await;
    let key_hash = mesh.keys.keep(&ca.sealing_key()).unwrap();
    let names = Certificate { chain: Vec::new(), key_hash, dns_names: Vec::new(), not_after: i64::MAX };
    mesh.resources.put(session::sealing_key(), Resource::Certificate(names));
    for (name, backends) in services {
        let endpoints: Vec<_> = backends.iter().map(|backend| (backend.address, None)).collect();
        mesh.resources.service(name, AppProtocol::Http1, &endpoints);
    }
    mesh.apply().await;
    (mesh, address)
}

async fn ask(client: &mut Client, header: (&str, &str)) -> Answer {
    let answer = client.send(Method::GET, "http://s/x", &[header], Bytes::new()).await.unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer
}

/// `NAME=VALUE` of the cookie that an answer sets.
fn cookie(answer: &Answer) -> String {
    answer.header("set-cookie").split(';').next().unwrap().to_owned()
}

/// Which endpoint holds a slice of [`Resources::endpoints`].
fn slice(service: &str, index: usize) -> Key {
    Key::new(Kind::Endpoints, "default", &format!("{service}-slice-{index}"))
}

#[tokio::test]
async fn a_cookie_leads_back_to_the_endpoint_from_every_peer() {
    let pods = [Backend::start("0").await, Backend::start("1").await, Backend::start("2").await];
    let pods: Vec<&Backend> = pods.iter().collect();
    let ca = ca();
    let (one, first) = peer(&ca, Options::default(), sticky(by_cookie(), &[("a", 1)]), &[("a", &pods)]).await;
    let (other, second) = peer(&ca, Options::default(), sticky(by_cookie(), &[("a", 1)]), &[("a", &pods)]).await;
    let answer = ask(&mut Client::h1(first).await, ("cookie", "theme=dark")).await;
    let (pod, token) = (answer.header("x-backend").to_owned(), cookie(&answer));
    let attributes = answer.header("set-cookie").strip_prefix(&token);
    assert_eq!(attributes, Some("; Path=/; HttpOnly; SameSite=Lax"));
    let address = pods[pod.parse::<usize>().unwrap()].address;
    assert!(!token.contains(&address.port().to_string()), "it tells nobody where the pod is: {token}");
    for mut client in [Client::h1(first).await, Client::h2(first).await, Client::h1(second).await] {
        for _ in 0..20 {
            let answer = ask(&mut client, ("cookie", &format!("theme=dark; {token}; s=stale"))).await;
            assert_eq!((answer.header("x-backend"), answer.header("set-cookie")), (pod.as_str(), ""));
        }
    }
    // Others have sessions of their own; what is no token of ours begins one.
    let mut client = Client::h1(first).await;
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..60 {
        let answer = ask(&mut client, ("cookie", "s=forged")).await;
        assert!(answer.header("set-cookie").starts_with("s="));
        seen.insert(answer.header("x-backend").to_owned());
    }
    // Not all three: one that once was slow is left alone for a while.
    assert!(seen.len() > 1, "{seen:?}");
    one.stop().await;
    other.stop().await;
}

#[tokio::test]
async fn a_header_leads_back_and_every_answer_tells_it() {
    let pods = [Backend::start("0").await, Backend::start("1").await];
    let by_header = SessionPersistence { name: "X-Session".into(), ..SessionPersistence::default() };
    let rules = sticky(by_header, &[("a", 1)]);
    let (mesh, address) = peer(&ca(), Options::default(), rules, &[("a", &[&pods[0], &pods[1]])]).await;
    let mut client = Client::h1(address).await;
    let first = ask(&mut client, ("x-other", "1")).await;
    let mut token = first.header("x-session").to_owned();
    for _ in 0..30 {
        let answer = ask(&mut client, ("x-session", &token)).await;
        assert_eq!(answer.header("x-backend"), first.header("x-backend"));
        token = answer.header("x-session").to_owned();
    }
    mesh.stop().await;
}

#[tokio::test]
async fn a_session_outlives_its_backends_weight_but_not_its_pod() {
    let (old, new) = (Backend::start("old").await, Backend::start("new").await);
    let services: [(&str, &[&Backend]); 2] = [("old", &[&old]), ("new", &[&new])];
    let rules = |old, new| sticky(by_cookie(), &[("old", old), ("new", new)]);
    let (mut mesh, address) = peer(&ca(), Options::default(), rules(1, 0), &services).await;
    let mut client = Client::h1(address).await;
    let token = cookie(&ask(&mut client, ("x-other", "1")).await);
    mesh.resources.route("shop", &[("http", HostPattern::Any)], rules(0, 1));
    mesh.apply().await;
    for _ in 0..10 {
        assert_eq!(ask(&mut client, ("cookie", &token)).await.header("x-backend"), "old");
        assert_eq!(ask(&mut client, ("x-other", "1")).await.header("x-backend"), "new");
    }
    mesh.resources.all.remove(&slice("old", 0));
    mesh.apply().await;
    let moved = ask(&mut client, ("cookie", &token)).await;
    assert_eq!(moved.header("x-backend"), "new");
    assert_eq!(ask(&mut client, ("cookie", &cookie(&moved))).await.header("set-cookie"), "");
    mesh.stop().await;
}

#[tokio::test]
async fn who_does_not_answer_any_more_loses_its_sessions() {
    let (a, b) = (Backend::start("a").await, Backend::start("b").await);
    let (mut mesh, address) = peer(&ca(), Options::default(), sticky(by_cookie(), &[("a", 1)]), &[("a", &[&a])]).await;
    let mut client = Client::h1(address).await;
    let token = cookie(&ask(&mut client, ("x-other", "1")).await);
    // The same pod, at an address where nobody listens.
    let dead = refusing();
    mesh.resources.endpoints("a", &[(dead, None), (b.address, None)]);
    mesh.apply().await;
    let moved = ask(&mut client, ("cookie", &token)).await;
    assert_eq!((moved.header("x-backend"), moved.header("x-meshgate-attempts")), ("b", "2"));
    let again = ask(&mut client, ("cookie", &cookie(&moved))).await;
    assert_eq!((again.header("x-backend"), again.header("x-meshgate-attempts")), ("b", "1"));
    mesh.stop().await;
}

#[tokio::test]
async fn sessions_end_in_time() {
    let pods = [Backend::start("0").await, Backend::start("1").await];
    // Over as soon as it began: every request is a first one.
    let over = SessionPersistence { absolute_timeout: Some(Duration::from_nanos(1)), ..by_cookie() };
    let rules = sticky(over, &[("a", 1)]);
    let (mesh, address) = peer(&ca(), Options::default(), rules, &[("a", &[&pods[0], &pods[1]])]).await;
    let mut client = Client::h1(address).await;
    let token = cookie(&ask(&mut client, ("x-other", "1")).await);
    let began = std::time::Instant::now();
    while ask(&mut client, ("cookie", &token)).await.header("set-cookie").is_empty() {
        assert!(began.elapsed() < Duration::from_secs(20), "it never ends");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn sessions_lead_to_pods_of_other_nodes_even_past_an_ending_peer() {
    let (far, near) = (Backend::start("far").await, Backend::start("near").await);
    let host = || host_of(far.address, AppProtocol::Http1);
    let wire = Wire::between(host(), host()).await;
    let options = Options { remote: Arc::new(wire.near.clone()), expected: vec!["n2"], ..Options::default() };
    let (mut mesh, address) = peer(&ca(), options, sticky(by_cookie(), &[("a", 1)]), &[]).await;
    mesh.resources.service("a", AppProtocol::Http1, &[(far.address, Some("n2"))]);
    mesh.apply().await;
    let mut client = Client::h1(address).await;
    let token = cookie(&ask(&mut client, ("x-other", "1")).await);
    mesh.resources.endpoints("a", &[(far.address, Some("n2")), (near.address, None)]);
    mesh.apply().await;
    for _ in 0..20 {
        let answer = ask(&mut client, ("cookie", &token)).await;
        assert_eq!(answer.header("x-backend"), "far");
        assert!(answer.header("x-meshgate-via").starts_with("tunnel"));
    }
    wire.end.advance(meshgate_runtime::drain::Phase::Draining);
    let mut client = Client::h1(address).await;
    for _ in 0..20 {
        let answer = ask(&mut client, ("cookie", &token)).await;
        assert_eq!((answer.header("x-backend"), answer.header("set-cookie")), ("far", ""));
    }
    wire.cut().await;
    mesh.stop().await;
}

#[tokio::test]
async fn a_cookie_moves_to_the_new_key_during_a_grace_period() {
    let pod = Backend::start("0").await;
    let (mut mesh, address) =
        peer(&ca(), Options::default(), sticky(by_cookie(), &[("a", 1)]), &[("a", &[&pod])]).await;
    let [old, new] = two_generations(&mesh);
    let mut cookie_after = async |keys: &[[u8; 32]], sent: &str| {
        confine(&mut mesh.resources, keys);
        mesh.apply().await;
        cookie(&ask(&mut Client::h1(address).await, ("cookie", sent)).await)
    };
    let first = cookie_after(&[old], "theme=dark").await;
    assert_eq!(cookie_after(&[old, new], &first).await, "");
    let second = cookie_after(&[new, old], &first).await;
    assert_eq!(cookie_after(&[new], &second).await, "");
    assert_ne!(cookie_after(&[new], &first).await, "");
}

/// Marks the first pod of the Service `a` as terminating.
fn terminate(mesh: &mut Mesh, is_serving: bool) {
    let Some(Resource::Endpoints(slice)) = mesh.resources.all.get_mut(&slice("a", 0)).map(Arc::make_mut) else {
        panic!("no slice");
    };
    slice.endpoints[0].ready = false;
    slice.endpoints[0].terminating = true;
    slice.endpoints[0].serving = is_serving;
}

#[tokio::test]
async fn a_session_stays_on_a_terminating_pod_while_it_is_serving() {
    let old = Backend::start("old").await;
    let new = Backend::start("new").await;
    for node in ["n1", "n2"] {
        let far = context("n2", Resources::default().table(1), &Options::default(), &mut Registry::default());
        let (_, applied) = tokio::sync::watch::channel(SnapshotId::default());
        let remote = Arc::new(Direct(PodHost::new(Arc::clone(&far), applied)));
        let options = Options { remote, expected: vec!["n2"], ..Options::default() };
        let (mut mesh, address) = peer(&ca(), options, sticky(by_cookie(), &[("a", 1)]), &[]).await;
        let apply = async |mesh: &mut Mesh| {
            mesh.apply().await;
            far.table.store(mesh.context.table.load_full());
        };
        mesh.resources.service("a", AppProtocol::Http1, &[(old.address, Some(node))]);
        apply(&mut mesh).await;
        let mut client = Client::h1(address).await;
        let token = cookie(&ask(&mut client, ("x-other", "1")).await);
        mesh.resources.endpoints("a", &[(old.address, Some(node)), (new.address, None)]);
        terminate(&mut mesh, true);
        apply(&mut mesh).await;
        for _ in 0..10 {
            let kept = ask(&mut client, ("cookie", &token)).await;
            assert_eq!((kept.header("x-backend"), kept.header("set-cookie")), ("old", ""), "{node}");
            assert_eq!(kept.header("x-meshgate-via").starts_with("tunnel"), node == "n2");
            assert_eq!(ask(&mut client, ("x-other", "1")).await.header("x-backend"), "new");
        }
        terminate(&mut mesh, false);
        apply(&mut mesh).await;
        assert_eq!(ask(&mut client, ("cookie", &token)).await.header("x-backend"), "new");
        // No health check covers a terminating pod.
        terminate(&mut mesh, true);
        let settings =
            PolicySettings { backend: crate::backend_settings::checked(None, 399), ..PolicySettings::default() };
        mesh.resources.route_policy("shop", "shop", crate::route_policies::with_settings(settings));
        apply(&mut mesh).await;
        assert_eq!(ask(&mut client, ("cookie", &token)).await.header("x-backend"), "new");
        // Without session persistence, the pod's peer refuses requests again.
        mesh.resources.route("shop", &[("http", HostPattern::Any)], vec![prefix("/", "a")]);
        apply(&mut mesh).await;
        assert_eq!(far.table.load().hosted_http(node, old.address), LocalEndpointState::Terminating);
        mesh.stop().await;
    }
}
