//! The receiving side of the tunnel: streams from other peers to pods of this node.

pub(crate) mod authorization;
pub(crate) mod metrics;
pub(crate) mod pod_host;
mod pod_request;
mod recent_routes;
pub(crate) mod source;
