//! Encoding and decoding of resources.

mod access_rules;
mod auth;
mod authentication;
mod authorization_rules;
mod client_certificate;
mod cluster_policy;
mod compat;
mod cookie_attributes;
mod decode;
mod decode_route;
mod egress_policy;
mod encode;
mod encode_route;
mod enrollment;
mod exposure;
mod extended_settings;
mod extensions;
mod external;
mod filter;
mod ingress_behavior;
mod labels;
mod node_set;
mod policy;
mod policy_settings;
mod route_policy;
mod rules;
mod service_selector;
mod tracing;
mod traffic;
mod upstream;
mod value;

pub use decode::{decode_resource, generation};
pub use encode::encode_resource;
pub(crate) use extensions::append_needs;
pub use value::DecodeError;

#[cfg(test)]
mod tests;
