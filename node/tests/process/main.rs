//! Runs the `meshgate` binary under the conditions of a real node: few open files, few ephemeral ports, missing
//! permissions, and a trace collector that is configured by the environment.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

#[allow(dead_code, reason = "this binary uses a part")]
#[path = "../../control/tests/kube/server.rs"]
mod api_server;
mod conditions;
mod namespace;
mod open_files;
mod peer;
mod ports;
#[path = "../support/mod.rs"]
mod support;
mod traces;
