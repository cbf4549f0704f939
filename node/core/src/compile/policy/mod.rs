//! Compiles BackendTLSPolicies and XBackends, reports the status of AuthorizationPolicies, and decides enrollment.

pub(crate) mod ancestors;
pub(crate) mod authorization;
pub(crate) mod backend_tls;
pub(crate) mod enrollment;
pub(crate) mod foreign;
pub(crate) mod xbackend;
