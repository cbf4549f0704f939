//! Runs the `meshgate` binary under the conditions of a real node: few open files, little memory, few ephemeral ports, missing
//! permissions, and a trace collector that is configured by the environment. Also holds its admin API to what it serves.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod access;
mod admin;
mod admission;
mod alpn;
#[allow(dead_code, reason = "this binary uses a part")]
#[path = "../../control/tests/kube/server.rs"]
mod api_server;
mod authorization;
mod build;
mod combinations;
mod conditions;
mod demo;
mod departures;
mod edge_nodes;
mod explain;
mod health_checks;
mod inspect;
mod inspected_mesh;
mod key_sets;
mod known_tokens;
mod memory;
mod message_changes;
mod moved_hosts;
mod namespace;
mod nginx_class;
mod objects;
mod open_files;
mod operation;
mod peer;
mod policy_defaults;
mod policy_secrets;
mod ports;
mod rate_limits;
mod request_headers;
mod revocation;
mod service_imports;
mod standalone;
mod standby;
#[path = "../support/mod.rs"]
mod support;
mod traces;
mod traffic;
mod trust_bundles;
mod wait;
mod waiting;
mod zones;
