//! Encoding and decoding of resources.

mod auth;
mod client_certificate;
mod decode;
mod decode_route;
mod encode;
mod encode_route;
mod enrollment;
mod external;
mod filter;
mod policy;
mod rules;
mod traffic;
mod upstream;
mod value;

pub use decode::{decode, generation};
pub use encode::encode;
pub use value::DecodeError;

#[cfg(test)]
mod tests;
