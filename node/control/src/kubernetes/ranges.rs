//! Watches the ranges from which pods and Services get their addresses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use kube::api::{ListParams, ObjectMeta, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::runtime::watcher::Config;
use kube::{Api, Client};
use meshgate_core::sanitize::Cidr;
use parking_lot::Mutex;
use tracing::debug;

use super::cache::Cache;
use super::index;
use super::observed_node::cidrs;
use super::raw::Raw;
use super::view::ObjectsView;
use crate::claims::ClusterRanges;

/// The time between attempts to list ServiceCIDRs, which Kubernetes has from 1.33 on.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// For each IP family, an address that no cluster gives to Services.
const FOREIGN_ADDRESSES: [&str; 2] = ["192.0.2.1", "2001:db8:ffff::1"];

/// Keeps `ranges` up to date while the cache has a session. Ends only with the cache.
pub(super) async fn follow(client: Client, cache: Arc<Cache>, ranges: Arc<Mutex<ClusterRanges>>) {
    let mut wanted = cache.wanted();
    while wanted.wait_for(|wanted| wanted.session != 0).await.is_ok() {
        tokio::select! {
            () = follow_nodes(cache.view(), &ranges) => {}
            () = follow_services(&client, &ranges) => {}
            _ = wanted.wait_for(|wanted| wanted.session == 0) => {}
        }
        *ranges.lock() = ClusterRanges::default();
    }
}

async fn follow_nodes(view: ObjectsView, ranges: &Mutex<ClusterRanges>) {
    view.follow_nodes(|nodes| {
        let pods = nodes.map(|nodes| {
            let with_ranges = nodes.iter().filter(|(_, node)| !node.pod_ranges.is_empty());
            Arc::new(with_ranges.map(|(name, node)| (name.clone(), node.pod_ranges.clone())).collect())
        });
        ranges.lock().pods = pods;
    })
    .await;
}

async fn follow_services(client: &Client, ranges: &Mutex<ClusterRanges>) {
    let kind = GroupVersionKind::gvk("networking.k8s.io", "v1", "ServiceCIDR");
    let api: Api<Raw> = Api::all_with(client.clone(), &ApiResource::from_gvk(&kind));
    while let Err(error) = api.list(&ListParams::default().limit(1)).await {
        debug!("cannot list ServiceCIDRs: {error}");
        if ranges.lock().services.is_none() {
            let found = join_all(FOREIGN_ADDRESSES.map(|address| range_by_dry_run(client, address))).await;
            let found = Vec::from_iter(found.into_iter().flatten());
            ranges.lock().services = (!found.is_empty()).then_some(found);
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    let changed = |all: &BTreeMap<String, Vec<Cidr>>| {
        ranges.lock().services = Some(all.values().flatten().copied().collect());
    };
    index::follow(api, Config::default(), |object| cidrs(object, "cidrs"), changed).await;
}

/// Asks for a Service at an address outside the range. No API but that refusal names the range before Kubernetes 1.33.
async fn range_by_dry_run(client: &Client, address: &str) -> Option<Cidr> {
    let metadata = ObjectMeta { name: Some("meshgate-range-probe".to_owned()), ..ObjectMeta::default() };
    let ports = Some(vec![ServicePort { port: 1, ..ServicePort::default() }]);
    let spec = Some(ServiceSpec { cluster_ip: Some(address.to_owned()), ports, ..ServiceSpec::default() });
    let services: Api<Service> = Api::default_namespaced(client.clone());
    let options = PostParams { dry_run: true, ..PostParams::default() };
    let service = Service { metadata, spec, status: None };
    let created = tokio::time::timeout(PROBE_INTERVAL, services.create(&options, &service)).await.ok()?;
    let Err(kube::Error::Api(refusal)) = created else { return None };
    debug!("the dry run of a Service at {address}: {}", refusal.message);
    refusal.message.rsplit_once("The range of valid IPs is ")?.1.split_whitespace().next()?.parse().ok()
}
