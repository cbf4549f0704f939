//! Kubernetes mode: the API server as the source of objects and as the place of the election.
//!
//! The leader and the standby reconciler both watch the API server ([`KubeSource`]). Only the leader writes statuses
//! and the Services of Gateways; its writers read the watched objects through [`ObjectsView`].

pub mod addresses;
pub mod bootstrap;
mod cache;
pub mod client;
pub mod daemonset;
pub mod events;
mod foreign_policies;
mod index;
pub mod issuer;
mod kinds;
pub mod lease;
pub mod node_registry;
mod nodes;
pub(crate) mod observed_node;
mod own_objects;
mod ranges;
mod raw;
mod reader;
pub mod release_specs;
mod retry_after;
pub mod sleep;
mod source;
pub mod startup_taint;
pub mod status;
pub mod tokens;
mod view;
mod watch_request;
mod watch_scope;
mod watermarks;

pub use foreign_policies::PolicyName;
pub use reader::{SourceOptions, WatchOptions, start, start_accepting, start_source, start_with};
pub use source::{KubeSource, OpenedSource};
pub use view::{MANAGED_BY, ObjectsView, ObservedObject};
