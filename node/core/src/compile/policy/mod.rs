//! Compiles BackendTLSPolicies and XBackends, and reports the status of AuthorizationPolicies.

pub(crate) mod ancestors;
pub(crate) mod authorization;
pub(crate) mod backend_tls;
pub(crate) mod enrollment;
pub(crate) mod xbackend;
