//! Enforces AuthorizationPolicies and NetworkPolicies, both when traffic starts and while it lasts.

pub(crate) mod authorization;
pub(crate) mod revocation;
