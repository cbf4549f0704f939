//! Compiles Ingresses into routes, including their ingress-nginx annotations.

mod access;
pub(crate) mod canaries;
mod client_certificates;
pub(super) mod default_backend;
mod differences;
mod external_auth;
mod host_tls;
pub(crate) mod host_wide;
pub(crate) mod inherit;
mod pathless;
mod policies;
pub(crate) mod rules;
pub(crate) mod snippets;
pub(crate) mod stream_routes;
mod upstream;
