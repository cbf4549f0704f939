//! Tests the Kubernetes source and leader election against a real API server and etcd, which the tests start.
//!
//! The tests are ignored by default, because they need the program that contains both servers:
//!
//! ```sh
//! conformance/cluster build
//! export MESHGATE_KUBE_BIN=~/.cache/meshgate/conformance/bin/meshgate-lab
//! cargo test --workspace --test kube -- --ignored
//! ```

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod addresses;
mod authorities;
mod denied;
mod election;
mod enrollment;
mod faults;
mod flow_schema;
mod lapse;
mod large;
mod nodes;
mod parameters;
mod policies;
mod proxy;
mod reads;
mod retained;
mod route_policies;
mod seen;
mod server;
mod session;
mod statuses;
