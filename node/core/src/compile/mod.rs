//! Compiles intent into resources. It can't fail: a bad object yields a [`Finding`] for itself,
//! and every good one still ships. It is deterministic and ignores input order.
//!
//! What has to be compiled again after a change is decided in one place, `dirty.rs`.

mod addresses;
mod attached;
mod authorization;
mod backend_tls;
mod backends;
mod canaries;
pub mod codes;
mod compiler;
mod dirty;
mod endpoints;
pub mod features;
mod frontends;
mod gateways;
mod grants;
mod hosts;
mod ingress;
mod ingress_class;
mod ingress_paths;
mod ingress_tls;
mod listener_refs;
mod listener_sets;
mod listeners;
mod mesh;
mod older_peers;
mod parameters;
mod parents;
pub mod precedence;
mod referrers;
mod refusals;
mod regexes;
mod rivals;
mod routes;
mod shadows;
mod status;
mod store;
mod unavailable;
mod users;
mod verdicts;
mod whole_hosts;
mod world;

pub use compiler::Compiler;
pub use listener_refs::recall;
pub use listeners::served_name;
pub use older_peers::is_for_older_peers;
pub use status::{Condition, ListenerStatus, ObjectStatus, ParentStatus};

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::intent::{Finding, Infrastructure, Object, ObjectRef, Refusal, ServiceParameters};
use crate::sanitize::Cidr;
use crate::snapshot::{GatewayAddress, Key, Resource};

/// What the compiler must know besides the objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Only GatewayClasses with this `controllerName` are ours.
    pub controller_name: String,
    /// Only IngressClasses with this `controller` are ours.
    pub ingress_controller: String,
    /// How Gateways get addresses.
    pub addresses: AddressMode,
    /// SHA-256 of the public half of the key that seals session tokens ([`crate::session`]).
    pub sealing_key: Option<[u8; 32]>,
    /// Connections to Services are captured, so that routes whose parent is a Service are ours.
    pub mesh: bool,
    /// HTTPS ports have the UDP port of the same number beside them.
    pub http3: bool,
}

/// `controllerName` of the GatewayClasses that are ours.
pub const GATEWAY_CONTROLLER: &str = "meshgate.dev/gateway-controller";

/// `controllerName` of the XMeshes that are ours.
pub const MESH_CONTROLLER: &str = "meshgate.dev/mesh-controller";

/// `controller` of the IngressClasses that are ours.
pub const INGRESS_CONTROLLER: &str = "meshgate.dev/ingress-controller";

impl Default for Settings {
    /// Those of every mesh in directory mode.
    fn default() -> Self {
        Settings {
            controller_name: GATEWAY_CONTROLLER.to_owned(),
            ingress_controller: INGRESS_CONTROLLER.to_owned(),
            addresses: AddressMode::Loopback,
            sealing_key: None,
            mesh: true,
            http3: false,
        }
    }
}

/// How Gateways get addresses (ARCHITECTURE.md, "Gateway addresses").
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressMode {
    /// 127.n.g.1 on node n: the lowest free g, by namespace and name where no earlier
    /// allocation says otherwise.
    Loopback,
    /// A Service for each Gateway: each of its ports is a port of this range on every node.
    Service {
        /// The ports of the nodes; nothing else may bind them.
        ports: RangeInclusive<u16>,
    },
    /// An address of a range for each Gateway, the same on every node.
    Pool {
        /// The ranges.
        ranges: Vec<Cidr>,
        /// The network brings them to the nodes; without that, no Gateway is programmed.
        announced: bool,
    },
    /// The nodes' own addresses and the listeners' own ports; the older Gateway has a port.
    Host,
}

/// The ports of mode `service`, where nothing else is said: below what Linux gives to outgoing
/// connections and Kubernetes to NodePorts.
pub const TARGET_PORTS: RangeInclusive<u16> = 20_000..=29_999;

/// Earlier allocations of Gateway addresses; part of the intent, so that compile stays stateless.
pub type Allocations = BTreeMap<Key, GatewayAddress>;

/// A change of one object: new or changed (`Some`), or gone (`None`).
pub type Change = (ObjectRef, Option<Object>);

/// An object is refused as it is now (`Some`), or not any more (`None`).
pub type Refused = (ObjectRef, Option<Refusal>);

/// What [`Compiler::apply`] returns: what is different from before. Whoever needs the whole keeps a
/// map of its own; from an empty compiler, this is the whole.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Compiled {
    /// Resources that are new or different (`Some`) or gone (`None`), sorted by key.
    pub resources: Vec<(Key, Option<Resource>)>,
    /// Objects about which something else is found than before, sorted; each with all that is found
    /// about it now, sorted. Every finding names its object.
    pub findings: Vec<(ObjectRef, Vec<Finding>)>,
    /// Objects of ours whose status is other than before (`Some`) or gone (`None`), sorted.
    pub statuses: Vec<(ObjectRef, Option<Arc<ObjectStatus>>)>,
}

/// What a Gateway asks of the Service that is made for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Asks {
    /// Labels and annotations.
    pub infrastructure: Infrastructure,
    /// What its parameters say.
    pub service: ServiceParameters,
    /// Addresses.
    pub addresses: Vec<IpAddr>,
    /// From where it is to be reached.
    pub reach: Reach,
    /// Its parameters, or those of its class, can't be found now: what they say of the Service is not known.
    pub unsettled: bool,
}

/// From where a Gateway asks to be reached (`routability` of its addresses).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    /// As the operator chose.
    #[default]
    Default,
    /// From within the cluster only.
    Cluster,
    /// As the operator chose, and at an address within the cluster.
    Both,
}
