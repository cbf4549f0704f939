//! The objects that users declared, and what meshgate reports about them.
//!
//! Each Kubernetes object becomes one [`Object`]. The `api` crate applies defaults and validates each field. References
//! to other objects are still unresolved; [`crate::compile`] resolves them.
//!
//! The `#[non_exhaustive]` types in this module can get further fields or variants. The parts that they are made of
//! are in [`crate::intent`].

mod config_map;
mod finding;
mod gateway;
mod inference_pool;
mod ingress;
mod kind;
mod labels;
mod mesh;
mod name;
mod newer_fields;
mod parameters;
mod policy;
mod policy_links;
mod references;
mod service;
mod spec;
pub(crate) mod status;

pub(crate) use config_map::StreamTarget;
pub use config_map::{ConfigMap, ControllerSettings};
pub use finding::Finding;
pub use gateway::{Gateway, Route};
pub use inference_pool::InferencePool;
pub use ingress::Ingress;
pub use kind::ObjectKind;
pub use labels::ObjectLabels;
pub use name::{Meta, ObjectRef};
pub use newer_fields::NewerFields;
pub use parameters::{GatewayParameters, IngressParameters};
pub use policy::{
    AuthorizationPolicy, BasicAuthPolicy, ClientId, EgressPolicy, OidcPolicy, RoutePolicy, TargetSelector,
};
pub(crate) use references::REFERENCED_KINDS;
pub use service::{Pod, Service};
pub use spec::{Object, ObjectChange, ObjectRejection, RejectionChange, Spec};
pub use status::{ListenerStatus, ObjectStatus};
