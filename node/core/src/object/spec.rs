//! An object of any kind, and the rejection of one.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{
    AuthorizationPolicy, ConfigMap, EgressPolicy, Gateway, GatewayParameters, InferencePool, Ingress, Meta, ObjectRef,
    Pod, Route, RoutePolicy, Service,
};
use crate::intent::{
    BackendTlsPolicy, BackendTrafficPolicy, Certificate, EndpointSlice, GatewayClass, IngressClass, ListenerSet,
    Passwords, ReferenceGrant, TelemetryPolicy, TrustBundle, XBackend,
};
use crate::resource::ClusterNetworkPolicy;
use crate::snapshot;

/// A change of one object: new or changed (`Some`), or gone (`None`).
pub type ObjectChange = (ObjectRef, Option<Object>);

/// An object's current version is rejected (`Some`), or no longer rejected (`None`).
pub type RejectionChange = (ObjectRef, Option<ObjectRejection>);

/// A user's object.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Object {
    /// Name, generation, age.
    pub meta: Meta,
    /// The kind-specific content.
    pub spec: Spec,
}

impl Object {
    /// An object from its parts.
    pub fn new(meta: Meta, spec: Spec) -> Self {
        Object { meta, spec }
    }
}

/// The part of an object that differs by kind. Whatever is larger than a pod is boxed, because most objects are pods.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Spec {
    /// A GatewayClass.
    GatewayClass(GatewayClass),
    /// A Gateway.
    Gateway(Box<Gateway>),
    /// An HTTPRoute.
    HttpRoute(Route),
    /// A GRPCRoute, represented as an HTTPRoute that matches the paths of gRPC calls.
    GrpcRoute(Route),
    /// A BackendTLSPolicy.
    BackendTlsPolicy(BackendTlsPolicy),
    /// A ListenerSet.
    ListenerSet(ListenerSet),
    /// A TLSRoute, represented as an HTTPRoute with one rule that matches everything.
    TlsRoute(Route),
    /// A TCPRoute, represented as an HTTPRoute without hostnames.
    TcpRoute(Route),
    /// A UDPRoute, represented as an HTTPRoute without hostnames.
    UdpRoute(Route),
    /// A ReferenceGrant.
    ReferenceGrant(ReferenceGrant),
    /// An IngressClass.
    IngressClass(IngressClass),
    /// An Ingress.
    Ingress(Box<Ingress>),
    /// A Service.
    Service(Box<Service>),
    /// An EndpointSlice.
    EndpointSlice(EndpointSlice),
    /// A TLS Secret; the private key is not here, only its public half.
    Certificate(Certificate),
    /// A ClusterTrustBundle, a ConfigMap with CA certificates, or a Secret that holds nothing else.
    TrustBundle(TrustBundle),
    /// Any other ConfigMap.
    ConfigMap(ConfigMap),
    /// A Secret with an htpasswd file.
    Passwords(Passwords),
    /// A Namespace. Only its labels are used.
    Namespace,
    /// A GatewayParameters.
    GatewayParameters(Box<GatewayParameters>),
    /// A Pod.
    Pod(Pod),
    /// An XMesh, which has the same fields as a GatewayClass.
    Mesh(GatewayClass),
    /// A NetworkPolicy, as peers evaluate it.
    NetworkPolicy(snapshot::NetworkPolicy),
    /// An AuthorizationPolicy.
    AuthorizationPolicy(AuthorizationPolicy),
    /// A RoutePolicy.
    RoutePolicy(Box<RoutePolicy>),
    /// An XBackend.
    XBackend(Box<XBackend>),
    /// An XBackendTrafficPolicy.
    BackendTrafficPolicy(BackendTrafficPolicy),
    /// An XTelemetryPolicy.
    TelemetryPolicy(Box<TelemetryPolicy>),
    /// Any other Secret: its values by key.
    OpaqueSecret(BTreeMap<String, snapshot::SecretValue>),
    /// A ServiceImport, represented as a Service whose cluster IPs are `spec.ips`.
    ServiceImport(Box<Service>),
    /// An InferencePool.
    InferencePool(Box<InferencePool>),
    /// A ClusterNetworkPolicy, as peers evaluate it.
    ClusterNetworkPolicy(Arc<ClusterNetworkPolicy>),
    /// An EgressPolicy.
    EgressPolicy(EgressPolicy),
}

impl Spec {
    /// The spec of a route of any kind.
    pub fn as_route(&self) -> Option<&Route> {
        match self {
            Spec::HttpRoute(route)
            | Spec::GrpcRoute(route)
            | Spec::TlsRoute(route)
            | Spec::TcpRoute(route)
            | Spec::UdpRoute(route) => Some(route),
            _ => None,
        }
    }
}

/// The rejection of an object's current version. Its last known good version, if any, stays in use.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ObjectRejection {
    /// The `metadata.generation` of the rejected version.
    pub generation: u64,
    /// The error, including the field.
    pub message: String,
    /// The parts that could be parsed. They are enough to tell which controller the object belongs to.
    pub draft: Option<Box<Object>>,
}

impl ObjectRejection {
    /// A rejection without a draft.
    pub fn new(generation: u64, message: String) -> Self {
        ObjectRejection { generation, message, draft: None }
    }
}
