//! How long a connection to a pod is reused: the pod's `Keep-Alive` hint, and the configured idle time.

use std::collections::HashSet;
use std::time::Duration;

use meshgate_core::snapshot::AppProtocol;

use crate::client::Client;
use crate::mesh::Options;
use crate::scripted::{Path, Script, response, scripted};

/// Whether requests with a pause between them ever use one connection to the pod twice.
///
/// The receiving node has three pools: one for each of its two workers, and one for the tunnel's shared connection,
/// which carries streams while a path is new or in doubt. Of four requests, two therefore use one pool.
async fn is_reused(tunnel: bool, script: Script, idle_seconds: u64, pause: Duration) -> bool {
    let (pod, _) = scripted(script).await;
    let options = Options { upstream_idle: Duration::from_secs(idle_seconds), ..Options::default() };
    let path = Path::start(tunnel, options, (&[pod.address], AppProtocol::Http1), |_| {}).await;
    let mut client = Client::h1(path.address).await;
    let pools = if tunnel { 3 } else { 1 };
    let mut connections = HashSet::from([client.get("http://s/").await.body]);
    let mut is_reused = false;
    while !is_reused && connections.len() <= pools {
        tokio::time::sleep(pause).await;
        let response = client.get("http://s/").await;
        assert_eq!((response.status.as_u16(), response.header("keep-alive")), (200, ""));
        is_reused = !connections.insert(response.body);
    }
    path.stop().await;
    is_reused
}

#[tokio::test]
async fn a_connection_is_given_up_before_the_pod_or_the_configuration_ends_it() {
    let short: Script = |_, number, _| response(200, "Keep-Alive: max=9, Timeout=1\r\n", &number.to_string());
    let long: Script = |_, number, _| response(200, "Keep-Alive: timeout=600\r\n", &number.to_string());
    let absurd: Script = |_, number, _| response(200, "Keep-Alive: timeout=1e19\r\n", &number.to_string());
    let silent: Script = |_, number, _| response(200, "", &number.to_string());
    let pause = Duration::from_millis;
    for tunnel in [false, true] {
        assert!(!is_reused(tunnel, short, 300, pause(600)).await, "within the margin");
        assert!(is_reused(tunnel, long, 300, pause(600)).await);
        assert!(is_reused(tunnel, absurd, 300, pause(0)).await);
        assert!(!is_reused(tunnel, long, 1, pause(1100)).await, "a hint does not extend the idle time");
        assert!(!is_reused(tunnel, silent, 0, pause(0)).await);
    }
}
