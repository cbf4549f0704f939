//! The composition root of a peer ([`app`]) and its admin endpoints ([`admin`]).
//!
//! ARCHITECTURE.md maps the crates that they are built from, and `tests/tidy.rs` enforces the layering.

#![deny(unreachable_pub)]

pub mod admin;
pub mod app;
mod compat;

#[doc(hidden)]
pub use compat::{
    capture, cluster, config, demo, drain, edge, h1, http2, huge_pages, identity, join, proxy, reconcile, relay,
    replicate, seats, telemetry, timer, tunnel, turn, watchdog,
};
