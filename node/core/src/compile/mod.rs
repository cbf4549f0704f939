//! Compiles intent into snapshot resources.
//!
//! Compilation cannot fail: an invalid object gets a [`Finding`], and all valid objects are still published. The result
//! is deterministic and does not depend on input order.
//!
//! Each module imports only from those above it in this table:
//!
//! | module | job |
//! |---|---|
//! | `diagnostics` | finding codes, statuses and conditions |
//! | `matching`, [`precedence`] | hostnames, regexes, and which of two routes wins |
//! | `objects` | the object store, and references between objects |
//! | `gateway` | Gateways, listeners and addresses |
//! | `ingress_class` | the state that the Ingresses of a class share |
//! | `policy` | BackendTLSPolicies, AuthorizationPolicies and the settings of XBackends |
//! | `world` | all of the above, as the input for compiling one route |
//! | `route` | Gateway API routes, and the RoutePolicies and experimental kinds that extend them |
//! | `ingress` | Ingresses |
//! | `incremental` | the [`Compiler`], which decides what to recompile after a change |

mod diagnostics;
mod gateway;
mod incremental;
mod ingress;
mod ingress_class;
mod matching;
mod objects;
mod policy;
pub mod precedence;
mod route;
mod world;

#[doc(hidden)]
pub use crate::compat::compile::*;
pub use crate::object::status::{Condition, ParentStatus, Routability, ServiceRequirements};
pub use diagnostics::explanations::{Explanation, explanations};
pub use diagnostics::{code_groups, codes};
pub use gateway::features;
pub use gateway::listeners::served_listener_name;
pub use incremental::compiler::Compiler;
pub use incremental::compiler::details::{ObjectDetail, reference};
pub use incremental::compiler::policy_summary::PolicySummary;
pub use incremental::compiler::serving::RouteSocket;
pub use objects::certificates::restore_certificate_object;
pub use policy::foreign::{ForeignPolicies, PolicyScopes};

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::object::{Finding, ObjectRef};
use crate::resource::Resource;
use crate::sanitize::Cidr;
use crate::snapshot::{GatewayAddress, Key};

/// The annotation of the CA's Secret that names the generation of the sealing keys.
pub const KEY_GENERATION_ANNOTATION: &str = "meshgate.dev/key-generation";

/// The compiler's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Only GatewayClasses with this `controllerName` are served.
    pub controller_name: String,
    /// Only IngressClasses with this `controller` are served.
    pub ingress_controller: String,
    /// How Gateways get addresses.
    pub addresses: AddressMode,
    /// SHA-256 of the public half of the key that seals session tokens ([`crate::session`]).
    pub sealing_key: Option<[u8; 32]>,
    /// Whether connections to Services are captured. Only then are routes with a Service parent served.
    pub mesh: bool,
    /// Whether each HTTPS listener also binds its port number on UDP, for HTTP/3.
    pub http3: bool,
    /// Whether labels enroll pods in the ambient mesh.
    pub ambient: AmbientMode,
}

/// Whether the label [`MeshMode::LABEL`](crate::snapshot::MeshMode::LABEL) enrolls pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AmbientMode {
    /// It has no effect.
    Disabled,
    /// It does. Pods, namespaces and NetworkPolicies are published from the time that any object has the label.
    WhenLabeled,
    /// It does. Pods, namespaces and NetworkPolicies are always published.
    Enabled,
}

/// The `controllerName` of meshgate's GatewayClasses.
pub const GATEWAY_CONTROLLER: &str = "meshgate.dev/gateway-controller";

/// The `controllerName` of meshgate's XMeshes.
pub const MESH_CONTROLLER: &str = "meshgate.dev/mesh-controller";

/// The `controller` of meshgate's IngressClasses.
pub const INGRESS_CONTROLLER: &str = "meshgate.dev/ingress-controller";

impl Default for Settings {
    /// The settings of directory mode.
    fn default() -> Self {
        Settings {
            controller_name: GATEWAY_CONTROLLER.to_owned(),
            ingress_controller: INGRESS_CONTROLLER.to_owned(),
            addresses: AddressMode::Loopback,
            sealing_key: None,
            mesh: true,
            http3: false,
            ambient: AmbientMode::WhenLabeled,
        }
    }
}

/// How Gateways get addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressMode {
    /// 127.n.g.1 on node n. A Gateway keeps its previous g; new Gateways get the lowest free one, in order of namespace
    /// and name.
    Loopback,
    /// Each Gateway gets a Service, whose ports map to ports from this range on every node.
    Service {
        /// The ports of the nodes; nothing else may bind them.
        ports: RangeInclusive<u16>,
    },
    /// Each Gateway gets addresses from these ranges, the same on every node.
    Pool {
        /// The ranges.
        ranges: Vec<Cidr>,
        /// Whether the network routes the ranges to the nodes. If not, no Gateway is reported as programmed.
        announced: bool,
    },
    /// Listeners bind their declared ports on the nodes' own addresses. The older Gateway wins a port conflict.
    Host,
}

/// The default port range of mode `service`. It is below the Linux ephemeral ports and the Kubernetes NodePort range.
pub const TARGET_PORTS: RangeInclusive<u16> = 20_000..=29_999;

/// Previous allocations of Gateway addresses. They are an input, so that compilation needs no hidden state.
pub type Allocations = BTreeMap<Key, GatewayAddress>;

/// The differences that one call of [`Compiler::compile`] made. The first call returns the complete state; a caller that
/// needs it later must accumulate the differences.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Compilation {
    /// Resources that are new or different (`Some`) or gone (`None`), sorted by key.
    pub resources: Vec<(Key, Option<Resource>)>,
    /// The objects whose findings changed, each with all of its current findings. Both levels are sorted, and every
    /// finding names its object.
    pub findings: Vec<(ObjectRef, Vec<Finding>)>,
    /// The objects whose status changed (`Some`) or was removed (`None`), sorted.
    pub statuses: Vec<(ObjectRef, Option<Arc<crate::object::ObjectStatus>>)>,
}
