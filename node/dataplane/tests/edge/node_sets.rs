//! What a node outside the set of a Gateway can do in the tunnel.

use std::sync::Arc;

use meshgate_core::snapshot::{
    AuthorizationPolicy, HostPattern, Key, Kind, LabelRequirement, NodeSelector, NodeSet, Resource,
};
use meshgate_identity::{CaFiles, KeyHash, MeshCa};
use meshgate_tunnel::{InboundConnector, StreamRefusal};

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

#[tokio::test]
async fn only_a_member_speaks_for_a_gateway_in_the_tunnel() {
    let echo = Echo::start("echo").await;
    let (mut far, host) = Far::hosting(&echo);
    far.resources.pod("echo", "127.0.0.1", "n2", "echo");
    far.resources.put(gateway_key(), Resource::Gateway(blank_gateway()));
    far.resources.route("shop", &[("http", HostPattern::Any)], vec![prefix("/", "a")]);
    let policy = AuthorizationPolicy { target: pods(), rules: vec![from_gateway("web")], audit: false };
    far.resources.put(Key::new(Kind::AuthorizationPolicy, "default", "web"), Resource::AuthorizationPolicy(policy));
    far.apply();
    let refusal = async |node: &str| host.connect(&node.into(), header(echo.address, "192.0.2.1:1")).await.err();
    assert!(refusal("n3").await.is_none());
    confine(&mut far.resources, &[]);
    far.apply();
    assert!(refusal("n1").await.is_none());
    assert!(matches!(refusal("n3").await, Some(StreamRefusal::Denied)));
}
