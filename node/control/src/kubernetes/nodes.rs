//! Watches the cluster's Nodes: their names, so that the leader does not wait for a peer on a deleted Node, and the
//! whole objects, which are large and are therefore not listed again for a refresh.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use kube::core::{ApiResource, PartialObjectMeta};
use kube::runtime::watcher::Config;
use kube::{Api, Client};
use tokio::sync::watch;

use super::index;
use super::observed_node::ObservedNode;
use super::raw::Raw;
use super::view::ObjectsView;
use super::watch_request::WatchRequest;
use crate::source::Nodes;

/// Keeps `nodes` up to date while it is polled. Nothing is reported until the first list is complete.
pub(super) async fn follow(client: &Client, nodes: &watch::Sender<Nodes>) {
    let changed = |all: &BTreeMap<String, ()>| {
        let names: BTreeSet<String> = all.keys().cloned().collect();
        if nodes.borrow().as_deref() != Some(&names) {
            nodes.send_replace(Some(Arc::new(names)));
        }
    };
    index::follow(Api::<PartialObjectMeta<Node>>::all(client.clone()), Config::default(), |_| (), changed).await;
}

/// Keeps the Nodes in `view` up to date while the cache has a session. Ends only with the cache.
pub(super) async fn follow_whole(
    client: Client,
    view: ObjectsView,
    taint_key: Option<String>,
    mut wanted: watch::Receiver<WatchRequest>,
) {
    let observe = |node: &Raw| ObservedNode::new(node, taint_key.as_deref());
    let api = Api::all_with(client, &ApiResource::erase::<Node>(&()));
    let changed = |all: &BTreeMap<String, ObservedNode>| view.set_nodes(Some(Arc::new(all.clone())));
    while wanted.wait_for(|wanted| wanted.session != 0).await.is_ok() {
        tokio::select! {
            () = index::follow(api.clone(), Config::default(), observe, changed) => {}
            _ = wanted.wait_for(|wanted| wanted.session == 0) => {}
        }
        view.set_nodes(None);
    }
}
