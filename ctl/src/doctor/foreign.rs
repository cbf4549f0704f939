//! Checks for policies and annotations of other gateways on meshgate's routes. The leader may not read those policies.

use futures_util::future::try_join_all;
use meshgate_api::manifests::unprotected_routes;
use meshgate_core::object::ObjectKind;
use serde_json::Value;

use super::cluster::Cluster;
use super::report::{self, Check, Status};
use crate::kinds;
use crate::kubectl::Error;

/// Parts of the API groups that have policies for routes.
const GROUPS: &str = ".envoyproxy.io .istio.io .traefik. .konghq.com .kgateway.dev .kuadrant.io .gateway.nginx.org \
    .networking.gke.io .cloud.google.com .apisix.apache.org";

/// Returns `None` if there is nothing to report. Only known policies are found, so "ok" would promise too much.
pub(super) async fn check(cluster: &Cluster) -> Option<Check> {
    let check = Check::new(report::FOREIGN_POLICIES);
    let manifests = match read(cluster).await {
        Ok(manifests) => manifests,
        Err(error) => return Some(check.unreadable(error)),
    };
    let details = unprotected_routes(manifests).into_iter().filter_map(|finding| {
        let route = finding.object?;
        let route = kinds::reference(route.kind.name(), &route.namespace, &route.name);
        Some(format!("{}: {}", format!("{route} {}", finding.field).trim_end(), finding.message))
    });
    let check = check.problem(
        Status::Warning,
        "routes have policies or annotations of another gateway, which meshgate does not enforce (MG0030)",
        details.collect(),
        "Replace each one as its line says, and then delete it. A policy of Istio for pods stays in force as long as \
         Istio runs there.",
    );
    (check.status != Status::Ok).then_some(check)
}

/// The routes, what they pass through, and the objects of other gateways.
async fn read(cluster: &Cluster) -> Result<Vec<Value>, Error> {
    use ObjectKind::{Gateway, GatewayClass, Ingress, IngressClass, ListenerSet, Service};
    // As a table, so that the API server leaves out the schemas.
    let table = cluster.run(&["get", "customresourcedefinitions.apiextensions.k8s.io", "--no-headers"], None).await?;
    let table = String::from_utf8_lossy(&table);
    let names = table.lines().filter_map(|line| line.split_whitespace().next());
    let foreign = Vec::from_iter(names.filter(|name| GROUPS.split(' ').any(|group| name.contains(group)))).join(",");
    let mut manifests =
        if foreign.is_empty() { Vec::new() } else { cluster.get(&foreign, &["--all-namespaces"]).await? };
    let is_passed = |kind: &ObjectKind| {
        kind.is_route() || matches!(kind, Gateway | GatewayClass | Ingress | IngressClass | ListenerSet | Service)
    };
    let lists = ObjectKind::ALL.iter().copied().filter(is_passed).map(|kind| cluster.list(kind));
    manifests.extend(try_join_all(lists).await?.into_iter().flatten());
    Ok(manifests)
}
