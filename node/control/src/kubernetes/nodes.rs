//! Watches the names of the cluster's Nodes, so that the leader does not wait for a peer on a deleted Node.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use backon::BackoffBuilder as _;
use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::Node;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, Client, ResourceExt as _};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::debug;

use super::client::{MAX_READ_DELAY, READ_BACKOFF, WATCH_SECONDS};
use crate::source::Nodes;

/// Keeps `nodes` up to date while it is polled. Nothing is reported until the first list is complete.
pub(super) async fn follow(client: &Client, nodes: &watch::Sender<Nodes>) {
    let config = Config::default().timeout(WATCH_SECONDS);
    let mut events = pin!(watcher(Api::<PartialObjectMeta<Node>>::all(client.clone()), config));
    let mut backoff = READ_BACKOFF.build();
    let (mut names, mut complete) = (BTreeSet::new(), false);
    while let Some(event) = events.next().await {
        match event {
            Ok(Event::Init) => (names, complete) = (BTreeSet::new(), false),
            Ok(Event::InitApply(node) | Event::Apply(node)) => drop(names.insert(node.name_any())),
            Ok(Event::Delete(node)) => drop(names.remove(&node.name_any())),
            Ok(Event::InitDone) => {
                complete = true;
                backoff = READ_BACKOFF.build();
            }
            Err(error) => {
                debug!("Nodes can't be read: {error}");
                sleep(backoff.next().unwrap_or(MAX_READ_DELAY)).await;
            }
        }
        if complete {
            nodes.send_if_modified(|nodes| {
                let changed = nodes.as_deref() != Some(&names);
                if changed {
                    *nodes = Some(Arc::new(names.clone()));
                }
                changed
            });
        }
    }
}
