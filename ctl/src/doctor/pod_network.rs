//! Checks for a setting of the pod network that hides traffic from the ambient mesh.

use serde_json::Value;

use super::cluster::{Cluster, text};
use super::report::{self, Check, Status};
use super::workloads::{self, HELPER, Workloads};

pub(super) async fn check(cluster: &Cluster, workloads: &Workloads) -> Check {
    let check = Check::new(report::POD_NETWORK);
    if workloads.as_ref().is_ok_and(|all| workloads::of_part(all, HELPER).next().is_none()) {
        return check.passes("without the ambient mesh, meshgate needs nothing of the pod network");
    }
    let arguments = ["--all-namespaces", "--field-selector=metadata.name=cilium-config"];
    let configurations = match cluster.get("configmaps", &arguments).await {
        Ok(configurations) => configurations,
        Err(error) => return check.unreadable(error),
    };
    let translating = configurations.iter().filter(|configuration| translates_in_pods(configuration));
    check.passes("no known setting of the pod network hides Services from the mesh").problem(
        Status::Warning,
        "routes on Services do not apply, because Cilium picks the endpoint before meshgate sees a connection",
        translating.map(|it| format!("configmap/{}/cilium-config", text(it, "/metadata/namespace"))).collect(),
        "Encryption and AuthorizationPolicies are not affected. For routes, set socketLB.hostNamespaceOnly=true in \
         Cilium's chart, and restart its agents.",
    )
}

/// Whether Cilium replaces a Service's address in the `connect` call of a pod.
fn translates_in_pods(configuration: &Value) -> bool {
    let is_on = |key: &str| matches!(configuration["data"][key].as_str(), Some("true" | "strict"));
    (is_on("kube-proxy-replacement") || is_on("bpf-lb-sock")) && !is_on("bpf-lb-sock-hostns-only")
}
