//! What the tests of all crates share. It is only a dev-dependency, and not a public API.
//!
//! Its functions panic when they fail, which fails the test.

#![allow(clippy::unwrap_used, clippy::panic, reason = "only tests use it")]

pub mod cpu;
pub mod facade;
pub mod http;
pub mod manifests;
pub mod peer;
pub mod poll;
