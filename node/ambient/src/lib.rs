//! The ambient mesh's hold on pods: the rules in a pod's network namespace, the privileged helper that writes them, and
//! the peer's connection to that helper.

#![deny(unreachable_pub)]

pub mod cni;
pub mod enrollment;
mod frame;
pub mod helper;
mod lookups;
pub mod netlink;
pub mod network;
pub mod node_status;
pub mod peer;
pub mod prepare;
mod protocol;
