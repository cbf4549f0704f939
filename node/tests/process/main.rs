//! Runs the `meshgate` binary under the conditions of a real node: few open files, few ephemeral ports, and a trace
//! collector that is configured by the environment.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod open_files;
mod peer;
mod ports;
#[path = "../support/mod.rs"]
mod support;
mod traces;
