//! The log lines about backends that fail and recover.

use std::time::Duration;

use meshgate_core::snapshot::{AppProtocol, HostPattern};
use tokio::net::TcpSocket;

use crate::client::get;
use crate::flaky_backend::{Act, Shaky};
use crate::http::one;
use crate::resources::prefix;

/// Each Service, the status of its requests while it fails, and the reason in the log.
const SERVICES: [(&str, u16, &str); 7] = [
    ("refuses", 503, "endpoints_refused"),
    ("closes", 502, "upstream_broken"),
    ("hangs", 504, "timeout"),
    ("empty", 503, "no_endpoints"),
    ("unavailable", 503, "status_503"),
    ("buggy", 500, "status_500"),
    ("half", 200, "upstream_broken"),
];

/// Sends requests to failing Services, repairs all but `half`, and waits out the quiet period.
async fn fail_and_recover() {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    let mut rules = SERVICES.map(|(name, ..)| prefix(&format!("/{name}"), name));
    rules[2].timeouts.request = Some(Duration::from_millis(200));
    let (mut mesh, address) = one(&[], rules.to_vec()).await;
    let (good, closes) = (Shaky::start(&[Act::Status(200)]).await, Shaky::start(&[Act::Close]).await);
    let (hangs, unavailable) = (Shaky::start(&[Act::Hang]).await, Shaky::start(&[Act::Status(503)]).await);
    let buggy = Shaky::start(&[Act::Status(500)]).await;
    // It keeps its port, but does not listen.
    let refusing = TcpSocket::new_v4().unwrap();
    refusing.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let pods = [
        vec![refusing.local_addr().unwrap()],
        vec![closes.address],
        vec![hangs.address],
        vec![],
        vec![unavailable.address],
        vec![buggy.address],
        vec![closes.address, good.address],
    ];
    for ((name, ..), pods) in SERVICES.iter().zip(pods) {
        mesh.resources.service(name, AppProtocol::Http1, &Vec::from_iter(pods.into_iter().map(|pod| (pod, None))));
    }
    mesh.apply().await;
    for (name, status, _) in SERVICES {
        for _ in 0..if status == 200 { 100 } else { 6 } {
            assert_eq!(get(address, &format!("http://s/{name}")).await.status, status, "{name}");
        }
    }
    rules[2].timeouts.request = None;
    mesh.resources.route("shop", &[("http", HostPattern::Any)], rules.to_vec());
    for (name, ..) in &SERVICES[..6] {
        mesh.resources.endpoints(name, &[(good.address, None)]);
    }
    mesh.apply().await;
    for _ in 0..13 {
        for (name, ..) in SERVICES {
            assert_eq!(get(address, &format!("http://s/{name}")).await.status, 200, "{name}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    mesh.stop().await;
}

/// The log belongs to the process, so this test runs itself in a new one.
#[tokio::test]
async fn a_failing_backend_logs_one_warning_and_one_recovery() {
    const CHILD: &str = "MESHGATE_TEST_CHILD";
    if std::env::var_os(CHILD).is_some() {
        return fail_and_recover().await;
    }
    let mut this_test = std::process::Command::new(std::env::current_exe().unwrap());
    this_test.args(["--exact", "backend_log::a_failing_backend_logs_one_warning_and_one_recovery", "--nocapture"]);
    let output = this_test.env(CHILD, "1").output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{log}");
    let count = |text: &str| log.matches(text).count();
    assert_eq!(count(" WARN "), SERVICES.len(), "{log}");
    for (name, _, reason) in SERVICES {
        assert_eq!(count(&format!("backend is failing backend=default/{name}:80 reason={reason}\n")), 1, "{log}");
        let recovered = count(&format!("backend has recovered backend=default/{name}:80\n"));
        assert_eq!(recovered, usize::from(name != "half"), "{name}: {log}");
    }
}
