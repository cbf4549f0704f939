//! One table of pod faults, run against client requests, subrequests and TCP connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use meshgate_core::balance::{EJECTION, FAILURES};
use meshgate_core::snapshot::{
    AppProtocol, AuthOptions, AuthProtocol, BackendTarget, ErrorPage, ExternalAuth, Filter, HostPattern, Kind, Mirror,
    PageContent, PolicySettings, Protocol, StandardAuth,
};
use meshgate_testkit::cpu::reserve_cores;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;

use crate::client::until;
use crate::layer4::{listening, stream_route};
use crate::resources::{filtered, prefix, service_key};
use crate::route_policies::with_settings;
use crate::scripted::{Path, read_head, response};
use crate::serving::{Serving, serving};

const REQUESTS: u64 = 150;

/// The timeout of the rule.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Behavior {
    /// Responds with 200 after 10 ms.
    Healthy,
    Status(u16),
    Refuses,
    Closes,
    Resets,
    Hangs,
    /// Refuses, and is the only endpoint until a newer table replaces it.
    Leaves,
}

const FAULTS: [Behavior; 6] =
    [Behavior::Refuses, Behavior::Closes, Behavior::Resets, Behavior::Status(503), Behavior::Hangs, Behavior::Leaves];

/// What calls the Service `a`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Caller {
    Client,
    ExternalAuth,
    AuthUrl(&'static str),
    Mirror,
    ErrorPage,
    Tcp,
}

struct Pod {
    address: SocketAddr,
    requests: watch::Receiver<u64>,
    _serving: Serving,
    _not_listening: TcpSocket,
}

impl Pod {
    async fn start(behavior: Behavior) -> Pod {
        let (counter, requests) = watch::channel(0);
        let counter = Arc::new(counter);
        let serving = serving(move |stream| Pod::serve(stream, behavior, Arc::clone(&counter))).await;
        let not_listening = TcpSocket::new_v4().unwrap();
        not_listening.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let refuses = matches!(behavior, Behavior::Refuses | Behavior::Leaves);
        let address = if refuses { not_listening.local_addr().unwrap() } else { serving.address };
        Pod { address, requests, _serving: serving, _not_listening: not_listening }
    }

    async fn serve(mut stream: TcpStream, behavior: Behavior, counter: Arc<watch::Sender<u64>>) -> Option<()> {
        loop {
            read_head(&mut stream).await?;
            counter.send_modify(|requests| *requests += 1);
            let status = match behavior {
                Behavior::Healthy => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    200
                }
                Behavior::Status(status) => status,
                Behavior::Hangs => continue,
                Behavior::Resets => return stream.set_zero_linger().ok(),
                Behavior::Closes | Behavior::Refuses | Behavior::Leaves => return None,
            };
            stream.write_all(response(status, "", "").as_bytes()).await.ok()?;
        }
    }

    fn requests(&self) -> u64 {
        *self.requests.borrow()
    }
}

/// A gateway whose only route makes a [`Caller`] call the pods.
struct Site {
    path: Path,
    pods: Vec<Pod>,
    node: Option<&'static str>,
    _application: Pod,
}

impl Site {
    async fn start(caller: Caller, behaviors: &[Behavior], tunnel: bool) -> Site {
        let pods = join_all(behaviors.iter().copied().map(Pod::start)).await;
        let application = Pod::start(Behavior::Status(if caller == Caller::ErrorPage { 503 } else { 200 })).await;
        let mut path = Path::plain(tunnel, &Vec::from_iter(pods.iter().map(|pod| pod.address))).await;
        let target = BackendTarget::Service { service: service_key("a"), port: 80 };
        let auth = |method: Option<&str>, standard| {
            Filter::ExternalAuth(ExternalAuth {
                target: Some(target.clone()),
                host: String::new(),
                path: "/check".into(),
                method: method.map(Into::into),
                headers: Vec::new(),
                sign_in: None,
                options: Box::new(AuthOptions { standard, ..AuthOptions::default() }),
            })
        };
        let mut rule = match caller {
            Caller::Client | Caller::Tcp => prefix("/", "a"),
            Caller::ExternalAuth => {
                let standard = StandardAuth { protocol: AuthProtocol::Http, request_headers: Vec::new(), max_body: 0 };
                filtered("/", "app", auth(None, Some(standard)))
            }
            Caller::AuthUrl(method) => filtered("/", "app", auth(Some(method), None)),
            Caller::Mirror => {
                filtered("/", "app", Filter::Mirror(Mirror { target, numerator: 1, denominator: 1, request: None }))
            }
            Caller::ErrorPage => {
                let page = ErrorPage { codes: vec![503..=503], intercept: true, content: PageContent::Backend(target) };
                let settings = PolicySettings { error_pages: vec![page], ..PolicySettings::default() };
                path.mesh.resources.listener_policy("pages", with_settings(settings));
                prefix("/", "app")
            }
        };
        rule.timeouts.request = behaviors.contains(&Behavior::Hangs).then_some(TIMEOUT);
        path.mesh.resources.service("app", AppProtocol::Http1, &[(application.address, None)]);
        path.mesh.resources.route("shop", &[("http", HostPattern::Any)], vec![rule]);
        if caller == Caller::Tcp {
            path.address = path.mesh.reserve();
            let resources = &mut path.mesh.resources;
            resources.route("shop", &[], Vec::new());
            resources.gateway(vec![path.address.ip()], vec![listening("tcp", path.address.port(), Protocol::Tcp)]);
            stream_route(resources, Kind::TcpRoute, "tcp", HostPattern::Any, &[("a", 1)]);
        }
        path.mesh.apply().await;
        Site { path, pods, node: tunnel.then_some("n2"), _application: application }
    }

    /// Makes these pods the Service's endpoints.
    fn publish(&mut self, pods: &[usize]) {
        let endpoints = Vec::from_iter(pods.iter().map(|pod| (self.pods[*pod].address, self.node)));
        self.path.mesh.resources.endpoints("a", &endpoints);
        self.path.mesh.swap();
    }

    async fn send(&self) -> TcpStream {
        let mut stream = TcpStream::connect(self.path.address).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nHost: s\r\n\r\n").await.unwrap();
        stream
    }

    fn has_ejected(&self) -> bool {
        self.path.mesh.metrics().contains("meshgate_endpoint_ejections_total{backend=\"default/a:80\"}")
    }
}

async fn status(mut stream: TcpStream) -> Option<u16> {
    let head = tokio::time::timeout(TIMEOUT * 10, read_head(&mut stream)).await.expect("no response");
    head?.split(' ').nth(1)?.parse().ok()
}

/// Sends requests through a Service with one faulty pod of three. Returns a description if the result is wrong.
async fn run_case(caller: Caller, fault: Behavior, tunnel: bool, mut site: Site) -> Option<String> {
    let started = Instant::now();
    let mut failed = 0;
    for index in 0..REQUESTS {
        let mut at_faulty_pod = site.pods[0].requests.clone();
        at_faulty_pod.mark_unchanged();
        let is_rollout = fault == Behavior::Leaves && index == REQUESTS / 2;
        if is_rollout {
            site.publish(&[0]);
        }
        let stream = site.send().await;
        if is_rollout {
            tokio::time::sleep(Duration::from_millis(50)).await;
            site.publish(&[1, 2]);
        }
        failed += tokio::select! {
            status = status(stream) => u64::from(status != Some(200)),
            // A TCP route has no timeout for a response, so the client gives up.
            _ = at_faulty_pod.changed(), if caller == Caller::Tcp && fault == Behavior::Hangs => 1,
        };
    }
    let received = site.pods[0].requests();
    let ejected = site.has_ejected();
    let probes = started.elapsed().as_secs() / Duration::from_nanos(EJECTION).as_secs();
    let threshold = u64::from(FAILURES);
    let is_avoided = (1..=threshold + probes).contains(&received) && ejected == (received >= threshold);
    let is_right = match fault {
        // Requests turn away from such a pod by its latency, before it is ejected.
        Behavior::Refuses if caller == Caller::Tcp => failed == 0 && ejected,
        Behavior::Refuses | Behavior::Leaves => failed == 0,
        // Once a pod has accepted a connection, its bytes are neither judged nor sent again.
        _ if caller == Caller::Tcp => received > 0 && failed == received && !ejected,
        Behavior::Closes | Behavior::Resets => failed == 0 && is_avoided,
        _ => failed == received && is_avoided,
    };
    site.path.stop().await;
    let result =
        format!("{caller:?}, {fault:?}, tunnel {tunnel}: {failed} failed, {received} at the pod, ejected {ejected}");
    println!("{result}");
    (!is_right).then_some(result)
}

async fn run_table(caller: Caller, faults: &[Behavior]) {
    let _cores = reserve_cores(2);
    let mut cases = Vec::new();
    for &fault in faults {
        for tunnel in [false, true] {
            let site = Site::start(caller, &[fault, Behavior::Healthy, Behavior::Healthy], tunnel).await;
            cases.push(run_case(caller, fault, tunnel, site));
        }
    }
    let wrong = Vec::from_iter(join_all(cases).await.into_iter().flatten());
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn client_requests_avoid_a_faulty_pod() {
    run_table(Caller::Client, &FAULTS).await;
}

#[tokio::test]
async fn external_auth_avoids_a_faulty_pod() {
    run_table(Caller::ExternalAuth, &FAULTS).await;
}

#[tokio::test]
async fn auth_url_avoids_a_faulty_pod() {
    // Its timeout is always 60 s, which is too long for a test.
    let faults = Vec::from_iter(FAULTS.into_iter().filter(|fault| *fault != Behavior::Hangs));
    run_table(Caller::AuthUrl("GET"), &faults).await;
}

#[tokio::test]
async fn tcp_connections_avoid_a_pod_that_refuses() {
    run_table(Caller::Tcp, &FAULTS).await;
}

#[tokio::test]
async fn denials_mirrors_and_the_status_of_an_error_page_eject_no_pod() {
    let cases = [
        (Caller::ExternalAuth, Behavior::Status(401), 401, false),
        (Caller::AuthUrl("GET"), Behavior::Status(403), 403, false),
        (Caller::Mirror, Behavior::Status(503), 200, false),
        (Caller::Mirror, Behavior::Closes, 200, false),
        (Caller::ErrorPage, Behavior::Status(503), 503, false),
        (Caller::ErrorPage, Behavior::Status(502), 503, true),
    ];
    for (caller, behavior, expected, ejects) in cases {
        let site = Site::start(caller, &[behavior; 2], false).await;
        for _ in 0..20 {
            assert_eq!(status(site.send().await).await, Some(expected), "{caller:?}, {behavior:?}");
        }
        until("each subrequest arrives once", || site.pods.iter().map(Pod::requests).sum::<u64>() == 20).await;
        assert_eq!(site.has_ejected(), ejects, "{caller:?}, {behavior:?}");
        site.path.stop().await;
    }
}

#[tokio::test]
async fn a_post_that_a_pod_may_have_processed_is_not_repeated() {
    for tunnel in [false, true] {
        let site = Site::start(Caller::AuthUrl("POST"), &[Behavior::Closes; 3], tunnel).await;
        assert_eq!(status(site.send().await).await, Some(500));
        assert_eq!(site.pods.iter().map(Pod::requests).sum::<u64>(), 1);
        site.path.stop().await;
    }
}

/// The log belongs to the process, so this test runs itself in a new one.
#[tokio::test]
async fn a_failing_authorization_service_logs_one_warning() {
    const STATUS: &str = "MESHGATE_TEST_STATUS";
    if let Ok(code) = std::env::var(STATUS) {
        tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
        let site = Site::start(Caller::ExternalAuth, &[Behavior::Status(code.parse().unwrap())], false).await;
        for _ in 0..10 {
            assert_eq!(status(site.send().await).await, Some(500));
        }
        return site.path.stop().await;
    }
    for code in ["500", "503"] {
        let mut this_test = std::process::Command::new(std::env::current_exe().unwrap());
        this_test.args(["--exact", "attempts::a_failing_authorization_service_logs_one_warning", "--nocapture"]);
        let output = this_test.env(STATUS, code).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        let warning = format!("backend is failing backend=default/a:80 reason=status_{code}\n");
        assert!(output.status.success() && log.matches(&warning).count() == 1, "{log}");
    }
}
