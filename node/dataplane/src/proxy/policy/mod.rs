//! Enforces AuthorizationPolicies and NetworkPolicies, both when traffic starts and while it lasts.

pub(crate) mod admitted;
pub(crate) mod authorization;
pub(crate) mod gateway;
pub(crate) mod permits;
pub(crate) mod revocation;
pub(crate) mod trailers;
