//! Watches the names of the cluster's Nodes, so that the leader does not wait for a peer on a deleted Node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher::Config;
use kube::{Api, Client};
use tokio::sync::watch;

use super::index;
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
