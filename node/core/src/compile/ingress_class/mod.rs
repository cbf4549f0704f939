//! The state that the Ingresses of a class share: an implicit Gateway, its TLS hosts, and an index of hosts.
//!
//! It is separate from `ingress` because policies and `world` depend on it.

pub(crate) mod classes;
pub(crate) mod controller;
pub(crate) mod default_backend;
pub(crate) mod members;
pub(crate) mod older_peers;
pub(crate) mod paths;
pub(crate) mod streams;
pub(crate) mod tls_hosts;
