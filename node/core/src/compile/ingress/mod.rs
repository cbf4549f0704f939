//! Compiles Ingresses into routes, including their ingress-nginx annotations.

pub(crate) mod canaries;
pub(crate) mod host_wide;
pub(crate) mod inherit;
pub(crate) mod rules;
pub(crate) mod stream_routes;
