//! The watch policy for each kind, and discovery of the version that the API server serves.

use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client};
use meshgate_core::object::{ObjectKind, ObjectRef};

use super::raw::Raw;

/// Controls which objects of a kind are watched, and what is cached besides their translation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchPolicy {
    /// Watches all objects and caches nothing more.
    Nothing,
    /// Also caches the status, for the status writer.
    Status,
    /// Also caches the whole object if this mesh created it.
    Own,
    /// Watches only the objects that others refer to, each by name.
    Referenced,
    /// Watches only for the ambient mesh or while some object needs pod data
    /// ([`concerns_pods`](meshgate_core::object::Object::concerns_pods)), and caches nothing more.
    Meshed,
}

/// A kind with its watch policy.
#[derive(Clone, Copy, Debug)]
pub(super) struct WatchedKind {
    pub(super) kind: ObjectKind,
    /// The resource name in API paths.
    pub(super) plural: &'static str,
    pub(super) keep: WatchPolicy,
}

/// Every kind in [`ObjectKind::ALL`], with its watch policy.
pub(super) const KINDS: &[WatchedKind] = &{
    let mut all = [WatchedKind::new(ObjectKind::ALL[0]); ObjectKind::ALL.len()];
    let mut index = 1;
    while index < all.len() {
        all[index] = WatchedKind::new(ObjectKind::ALL[index]);
        index += 1;
    }
    all
};

impl WatchedKind {
    /// Whether `error` denies access to a kind that the role of an earlier release does not list. Without an object of
    /// such a kind nothing opens that the earlier release kept closed, so the rest of the configuration can be published.
    pub(super) fn is_denied_and_optional(&self, error: &str) -> bool {
        let is_experimental = self.kind.group() == "gateway.networking.x-k8s.io";
        let is_later = matches!(
            self.kind,
            ObjectKind::ClusterTrustBundle
                | ObjectKind::ServiceImport
                | ObjectKind::InferencePool
                | ObjectKind::ClusterNetworkPolicy
                | ObjectKind::EgressPolicy
        );
        (is_experimental || is_later) && error.contains("is forbidden")
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    const fn new(kind: ObjectKind) -> Self {
        let keep = match kind {
            ObjectKind::GatewayClass
            | ObjectKind::Gateway
            | ObjectKind::HttpRoute
            | ObjectKind::GrpcRoute
            | ObjectKind::TlsRoute
            | ObjectKind::TcpRoute
            | ObjectKind::UdpRoute
            | ObjectKind::ListenerSet
            | ObjectKind::BackendTlsPolicy
            | ObjectKind::RoutePolicy
            | ObjectKind::XBackend
            | ObjectKind::InferencePool
            | ObjectKind::BackendTrafficPolicy
            | ObjectKind::TelemetryPolicy
            | ObjectKind::Ingress
            | ObjectKind::Mesh
            | ObjectKind::EgressPolicy
            | ObjectKind::AuthorizationPolicy => WatchPolicy::Status,
            ObjectKind::ReferenceGrant
            | ObjectKind::ClusterTrustBundle
            | ObjectKind::ServiceImport
            | ObjectKind::IngressClass
            | ObjectKind::Namespace
            | ObjectKind::NetworkPolicy
            | ObjectKind::ClusterNetworkPolicy
            | ObjectKind::ExperimentalListenerSet
            | ObjectKind::GatewayParameters => WatchPolicy::Nothing,
            ObjectKind::Service | ObjectKind::EndpointSlice => WatchPolicy::Own,
            ObjectKind::Secret | ObjectKind::ConfigMap => WatchPolicy::Referenced,
            ObjectKind::Pod => WatchPolicy::Meshed,
            // `KINDS` is a constant, so a new kind does not compile until it has a watch policy.
            _ => unreachable!(),
        };
        Self { kind, plural: kind.plural(), keep }
    }

    /// The API resource of this kind at `version`.
    pub(super) fn resource(&self, version: &str) -> ApiResource {
        let kind = GroupVersionKind::gvk(self.kind.group(), version, self.kind.name());
        ApiResource::from_gvk_with_plural(&kind, self.plural)
    }

    /// Finds the first supported version that the API server serves. Returns `None` if the CRD is not installed.
    ///
    /// # Errors
    /// A discovery request failed.
    pub(super) async fn served(&self, client: &Client) -> kube::Result<Option<ApiResource>> {
        for version in self.kind.versions() {
            let listed = match self.kind.group() {
                "" => client.list_core_api_resources(version).await,
                group => client.list_api_group_resources(&format!("{group}/{version}")).await,
            };
            match listed {
                Ok(list) if list.resources.iter().any(|resource| resource.name == self.plural) => {
                    return Ok(Some(self.resource(version)));
                }
                Ok(_) => {}
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Fetches the `metadata.resourceVersion` of an object. Returns `None` if the object does not exist.
    ///
    /// # Errors
    /// A request to the API server failed.
    pub(super) async fn version_of(&self, client: &Client, object: &ObjectRef) -> kube::Result<Option<String>> {
        // The name of a signer's ClusterTrustBundle has colons.
        let is_valid = is_name(&object.name)
            || object.kind == ObjectKind::ClusterTrustBundle && object.name.split(':').all(is_name);
        let Some(resource) = self.served(client).await?.filter(|_| is_valid) else { return Ok(None) };
        let api: Api<Raw> = match &*object.namespace {
            "" => Api::all_with(client.clone(), &resource),
            namespace if is_name(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
            _ => return Ok(None),
        };
        Ok(api.get_metadata_opt(&object.name).await?.and_then(|found| found.metadata.resource_version))
    }
}

/// Whether the kind is watched only while some object needs pod data.
pub(super) fn is_meshed(kind: ObjectKind) -> bool {
    KINDS.iter().any(|watched| watched.kind == kind && watched.keep == WatchPolicy::Meshed)
}

/// Whether `name` has only the characters of an object name. User input must pass this before it goes into a URL path.
pub(super) fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'.')
}
