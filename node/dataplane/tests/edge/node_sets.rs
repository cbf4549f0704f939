//! Which nodes may speak for a Gateway in the tunnel.

use std::sync::Arc;
use std::time::Duration;

use meshgate_core::snapshot::{
    AuthorizationPolicy, HostPattern, Key, Kind, LabelRequirement, NodeSelector, NodeSet, Resource, SnapshotId,
};
use meshgate_dataplane::proxy::PodHost;
use meshgate_identity::{CaFiles, KeyHash, MeshCa};
use meshgate_tunnel::{InboundConnector, StreamHeader, StreamRefusal};

use crate::client::TIMEOUT;
use crate::identity::{Far, header};
use crate::layer4::Echo;
use crate::mesh::Mesh;
use crate::policy::{from_gateway, pods};
use crate::resources::{Resources, blank_gateway, gateway_key, prefix};

/// Limits the Gateway to the node `n1`, with these sealing keys.
pub fn confine(resources: &mut Resources, keys: &[KeyHash]) {
    let mut set = NodeSet::default();
    set.selector = NodeSelector::new([LabelRequirement::Exists("edge".into())]);
    set.members.insert("n1".into());
    set.keys = keys.to_vec();
    resources.extensions.entry(gateway_key()).or_default().node_selector = Some(set.selector.clone());
    let key = Key::new(Kind::NODE_SET, "", "edge");
    resources.put(key.clone(), Resource::Unknown);
    resources.extensions.entry(key).or_default().node_set = Some(Arc::new(set));
}

/// Gives the peer the keys of two generations.
pub fn two_generations(mesh: &Mesh) -> [KeyHash; 2] {
    let files = CaFiles::generate().unwrap();
    let root = MeshCa::open(&files, &files.certificate, "test").unwrap().sealing_root();
    ["1", "2"].map(|generation| mesh.keys.keep(&root.key("edge", generation)).unwrap())
}

/// The pod admits only the Gateway that routes to it.
fn behind_gateway(echo: &Echo) -> (Far, PodHost) {
    let (mut far, host) = Far::hosting(echo);
    far.resources.pod("echo", "127.0.0.1", "n2", "echo");
    far.resources.put(gateway_key(), Resource::Gateway(blank_gateway()));
    far.resources.route("shop", &[("http", HostPattern::Any)], vec![prefix("/", "a")]);
    let policy = AuthorizationPolicy { target: pods(), rules: vec![from_gateway("web")], audit: false };
    far.resources.put(Key::new(Kind::AuthorizationPolicy, "default", "web"), Resource::AuthorizationPolicy(policy));
    far.apply();
    (far, host)
}

#[tokio::test]
async fn only_a_member_speaks_for_a_gateway_in_the_tunnel() {
    let echo = Echo::start("echo").await;
    let (mut far, host) = behind_gateway(&echo);
    tokio::spawn(host.maintain());
    let opened = host.connect_tcp(&"n3".into(), header(echo.address, "192.0.2.1:1")).await.unwrap();
    let refusal = async |node: &str| host.connect(&node.into(), header(echo.address, "192.0.2.1:1")).await.err();
    assert!(refusal("n3").await.is_none());
    confine(&mut far.resources, &[]);
    far.apply();
    assert!(refusal("n1").await.is_none());
    assert!(matches!(refusal("n3").await, Some(StreamRefusal::Denied)));
    let ended = tokio::time::timeout(TIMEOUT, opened.ended.unwrap().cancelled_owned()).await;
    assert!(ended.is_ok(), "the stream that it opened as a member goes on");
}

#[tokio::test]
async fn a_sender_that_has_not_seen_a_route_move_still_speaks_for_its_gateway() {
    let echo = Echo::start("echo").await;
    let (mut far, host) = behind_gateway(&echo);
    tokio::spawn(host.maintain());
    let is_admitted = async |rev| {
        let header = StreamHeader { chosen_by: SnapshotId { epoch: 1, rev }, ..header(echo.address, "192.0.2.1:1") };
        host.connect(&"n1".into(), header).await.is_ok()
    };
    tokio::task::yield_now().await;
    far.resources.route("shop", &[("http", HostPattern::Any)], vec![prefix("/", "b")]);
    far.apply();
    tokio::task::yield_now().await;
    assert!(is_admitted(2).await);
    assert!(!is_admitted(3).await);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(11)).await;
    tokio::time::resume();
    assert!(!is_admitted(2).await, "an old table gives no lasting right");
}
