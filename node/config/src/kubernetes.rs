//! The `kubernetes` section.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use crate::{GatewayAddresses, Lease, Publish};

/// The longest name of a Secret, and the longest prefix of a taint's key.
const MAX_SUBDOMAIN: usize = 253;

/// The longest part of a taint's key after its prefix.
const MAX_KEY_NAME: usize = 63;

/// The longest name of a namespace.
const MAX_NAMESPACE_NAME: usize = 63;

/// Settings for running on a cluster. Only reconcilers contact the API server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", from = "KubernetesSection")]
pub struct Kubernetes {
    /// Namespace that meshgate runs in.
    pub namespace: String,
    /// Kubeconfig file with which a reconciler reaches the API server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubeconfig: Option<PathBuf>,
    /// Directory where the trust ConfigMap is mounted, with the mesh ID and root certificates.
    pub trust: PathBuf,
    /// File with the projected service account token that a node presents to join the mesh.
    pub token: PathBuf,
    /// Address of the reconcilers' join server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join: Option<SocketAddr>,
    /// How Gateways get addresses.
    pub gateway_addresses: GatewayAddresses,
    /// The addresses in the status of Gateways and Ingresses that are reached at the nodes.
    pub publish: Publish,
    /// Timings of the leader election.
    pub lease: Lease,
    /// Serves routes whose parent is a Service.
    pub mesh: bool,
    /// Lets the label `meshgate.dev/mesh` enroll pods in the ambient mesh.
    pub ambient: bool,
    /// Enrolls pods even if the cluster has policies that only its pod network enforces, such as CiliumNetworkPolicies.
    pub accept_bypassed_policies: bool,
}

/// The section as it is written, with the keys that [`Kubernetes`] has no field for.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct KubernetesSection {
    /// Namespace that meshgate runs in. It holds the Lease, the epoch, the CA and the trust ConfigMap.
    #[serde(default = "system_namespace")]
    namespace: String,
    /// Kubeconfig file with which a reconciler reaches the API server. If unset, it uses its pod's service account.
    #[serde(default)]
    kubeconfig: Option<PathBuf>,
    /// Directory where the trust ConfigMap is mounted, with the mesh ID and root certificates. Reconcilers do not use
    /// it.
    #[serde(default = "trust_folder")]
    trust: PathBuf,
    /// File with the projected service account token that a node presents to join the mesh.
    #[serde(default = "join_token")]
    token: PathBuf,
    /// Address of the reconcilers' join server. If unset, it is the address of the Service `meshgate-reconciler`, taken
    /// from the environment variables that the kubelet sets.
    #[serde(default)]
    join: Option<SocketAddr>,
    /// How Gateways get addresses.
    #[serde(default)]
    gateway_addresses: GatewayAddresses,
    /// The addresses in the status of Gateways and Ingresses that are reached at the nodes.
    #[serde(default)]
    publish: Publish,
    /// Timings of the leader election.
    #[serde(default)]
    lease: Lease,
    /// Serves routes whose parent is a Service. `false` leaves those routes to another mesh.
    #[serde(default = "our_mesh")]
    mesh: bool,
    /// Lets the label `meshgate.dev/mesh` enroll pods in the ambient mesh. Only reconcilers use it.
    #[serde(default)]
    ambient: bool,
    /// Enrolls pods even if the cluster has policies that only its pod network enforces, such as CiliumNetworkPolicies.
    /// Those do not apply between enrolled pods.
    #[serde(default)]
    accept_bypassed_policies: bool,
    /// Name of a TLS Secret in `namespace` with [your own CA](../guides/issuer.md), which then issues the mesh's
    /// certificates. If unset, the mesh generates a CA. Only reconcilers use it.
    #[serde(default)]
    issuer_secret: Option<String>,
    /// Serves only [these namespaces](../guides/namespaces.md) and `namespace`. If unset, all are served. Only
    /// reconcilers use it.
    #[serde(default)]
    watch_namespaces: Option<Vec<String>>,
    /// Key of a [startup taint](../guides/ambient.md#protect-pods-on-new-nodes) that the leader removes, besides
    /// `meshgate.dev/not-ready`. Only reconcilers use it.
    #[serde(default)]
    startup_taint_key: Option<String>,
    /// The most gateways with which a peer has metrics about every other peer. A [larger mesh](metrics.md#large-meshes)
    /// has them for only a few. If unset, it is 100.
    #[serde(default)]
    full_metrics_max_nodes: Option<u32>,
    /// Lets the leader [scale idle workloads to zero](../guides/scale-to-zero.md) and back. Only reconcilers use it.
    #[serde(default)]
    scale_to_zero: bool,
}

impl From<KubernetesSection> for Kubernetes {
    fn from(section: KubernetesSection) -> Self {
        Kubernetes {
            namespace: section.namespace,
            kubeconfig: section.kubeconfig,
            trust: section.trust,
            token: section.token,
            join: section.join,
            gateway_addresses: section.gateway_addresses,
            publish: section.publish,
            lease: section.lease,
            mesh: section.mesh,
            ambient: section.ambient,
            accept_bypassed_policies: section.accept_bypassed_policies,
        }
    }
}

impl KubernetesSection {
    pub(super) fn watch_namespaces(&self) -> anyhow::Result<Option<BTreeSet<String>>> {
        let Some(names) = &self.watch_namespaces else { return Ok(None) };
        ensure!(!names.is_empty(), "kubernetes.watchNamespaces: must not be empty; remove it to serve all namespaces");
        for (i, name) in names.iter().enumerate() {
            ensure!(
                name.len() <= MAX_NAMESPACE_NAME && is_label(name),
                "kubernetes.watchNamespaces[{i}]: {name:?} is not the name of a namespace"
            );
        }
        Ok(Some(names.iter().chain([&self.namespace]).cloned().collect()))
    }

    pub(super) fn startup_taint_key(&self) -> anyhow::Result<Option<String>> {
        let Some(key) = &self.startup_taint_key else { return Ok(None) };
        let (prefix, name) = key.split_once('/').map_or((None, key.as_str()), |(prefix, name)| (Some(prefix), name));
        let is_name = (1..=MAX_KEY_NAME).contains(&name.len())
            && name.trim_matches(['-', '_', '.']) == name
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        ensure!(
            is_name && prefix.is_none_or(is_subdomain),
            "kubernetes.startupTaintKey: {key:?} is not the key of a taint; give it without a value or an effect"
        );
        ensure!(
            prefix != Some("node.kubernetes.io"),
            "kubernetes.startupTaintKey: Kubernetes itself sets and removes {key}; choose another key"
        );
        Ok(Some(key.clone()))
    }

    pub(super) fn full_metrics_max_nodes(&self) -> Option<u32> {
        self.full_metrics_max_nodes
    }

    pub(super) fn scales_to_zero(&self) -> bool {
        self.scale_to_zero
    }

    pub(super) fn issuer_secret(self) -> anyhow::Result<Option<String>> {
        let Some(name) = self.issuer_secret else { return Ok(None) };
        ensure!(
            is_subdomain(&name),
            "kubernetes.issuerSecret: {name:?} is not the name of a Secret; give it without a namespace"
        );
        ensure!(
            !["meshgate-ca", "meshgate-ca-rotation"].contains(&name.as_str()),
            "kubernetes.issuerSecret: meshgate writes the Secret {name} itself; choose another name"
        );
        Ok(Some(name))
    }
}

fn is_subdomain(name: &str) -> bool {
    name.len() <= MAX_SUBDOMAIN && name.split('.').all(is_label)
}

fn is_label(label: &str) -> bool {
    !label.is_empty()
        && label.trim_matches('-') == label
        && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

fn our_mesh() -> bool {
    true
}

fn system_namespace() -> String {
    "meshgate-system".to_owned()
}

fn trust_folder() -> PathBuf {
    "/etc/meshgate/trust".into()
}

fn join_token() -> PathBuf {
    "/var/run/secrets/meshgate/token".into()
}
