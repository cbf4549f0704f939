//! The composition root of a peer ([`app`]) and its admin endpoints ([`admin`]).
//!
//! ARCHITECTURE.md maps the crates that they are built from, and `tests/tidy.rs` enforces the layering.

pub mod admin;
pub mod app;
