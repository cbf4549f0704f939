//! Which kinds are watched, and how the API server serves them.

use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client};
use meshgate_api::translate::versions;
use meshgate_core::intent::{ObjectKind, ObjectRef};

use super::raw::Raw;

/// What is kept of a kind's objects, besides what they are translated to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keep {
    /// Nothing.
    Nothing,
    /// The status, for those who write it.
    Status,
    /// All of those that this mesh made.
    Own,
    /// Only objects that others refer to are read at all, each by its name.
    Referenced,
    /// Nothing; they are read only while pods matter ([`concerns_pods`](meshgate_core::intent::Object::concerns_pods)).
    Meshed,
}

/// A kind that is watched.
#[derive(Clone, Copy, Debug)]
pub(super) struct Watched {
    pub(super) kind: ObjectKind,
    /// Its name in paths.
    pub(super) plural: &'static str,
    pub(super) keep: Keep,
}

const fn watched(kind: ObjectKind, plural: &'static str, keep: Keep) -> Watched {
    Watched { kind, plural, keep }
}

/// The kinds that are watched; their versions are those that can be translated.
pub(super) const KINDS: &[Watched] = &[
    watched(ObjectKind::GatewayClass, "gatewayclasses", Keep::Status),
    watched(ObjectKind::Gateway, "gateways", Keep::Status),
    watched(ObjectKind::HttpRoute, "httproutes", Keep::Status),
    watched(ObjectKind::GrpcRoute, "grpcroutes", Keep::Status),
    watched(ObjectKind::TlsRoute, "tlsroutes", Keep::Status),
    watched(ObjectKind::TcpRoute, "tcproutes", Keep::Status),
    watched(ObjectKind::UdpRoute, "udproutes", Keep::Status),
    watched(ObjectKind::ListenerSet, "listenersets", Keep::Status),
    watched(ObjectKind::BackendTlsPolicy, "backendtlspolicies", Keep::Status),
    watched(ObjectKind::ReferenceGrant, "referencegrants", Keep::Nothing),
    watched(ObjectKind::IngressClass, "ingressclasses", Keep::Nothing),
    watched(ObjectKind::Ingress, "ingresses", Keep::Status),
    watched(ObjectKind::Service, "services", Keep::Own),
    watched(ObjectKind::EndpointSlice, "endpointslices", Keep::Own),
    watched(ObjectKind::Secret, "secrets", Keep::Referenced),
    watched(ObjectKind::ConfigMap, "configmaps", Keep::Referenced),
    watched(ObjectKind::Namespace, "namespaces", Keep::Nothing),
    watched(ObjectKind::GatewayParameters, "gatewayparameters", Keep::Nothing),
    watched(ObjectKind::Pod, "pods", Keep::Meshed),
    watched(ObjectKind::Mesh, "xmeshes", Keep::Status),
    watched(ObjectKind::NetworkPolicy, "networkpolicies", Keep::Meshed),
    watched(ObjectKind::AuthorizationPolicy, "authorizationpolicies", Keep::Status),
];

impl Watched {
    /// The kind in one version.
    pub(super) fn resource(&self, version: &str) -> ApiResource {
        let kind = GroupVersionKind::gvk(self.kind.group(), version, self.kind.name());
        ApiResource::from_gvk_with_plural(&kind, self.plural)
    }

    /// The first of the versions that can be translated which the API server serves; `None` when it
    /// serves none, because the CRD is not installed.
    ///
    /// # Errors
    /// The API server can't say.
    pub(super) async fn served(&self, client: &Client) -> kube::Result<Option<ApiResource>> {
        for version in versions(self.kind) {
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

    /// `metadata.resourceVersion` of an object; `None` when it is not there.
    ///
    /// # Errors
    /// The API server can't say.
    pub(super) async fn version_of(&self, client: &Client, object: &ObjectRef) -> kube::Result<Option<String>> {
        let Some(resource) = self.served(client).await?.filter(|_| is_name(&object.name)) else { return Ok(None) };
        let api: Api<Raw> = match &*object.namespace {
            "" => Api::all_with(client.clone(), &resource),
            namespace if is_name(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
            _ => return Ok(None),
        };
        Ok(api.get_metadata_opt(&object.name).await?.and_then(|found| found.metadata.resource_version))
    }
}

/// Is the kind read only while pods matter?
pub(super) fn is_meshed(kind: ObjectKind) -> bool {
    KINDS.iter().any(|watched| watched.kind == kind && watched.keep == Keep::Meshed)
}

/// May something be called so? What users write becomes part of a path.
pub(super) fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'.')
}

#[cfg(test)]
mod tests {
    use meshgate_api::translate::kinds;

    use super::*;

    #[test]
    fn every_kind_that_is_translated_is_watched() {
        for kind in kinds() {
            let watched = KINDS.iter().filter(|watched| watched.kind == kind).count();
            assert_eq!(watched, 1, "{}: name it in KINDS", kind.name());
        }
    }
}
