//! Tests of the compiler through its public API.

#![allow(clippy::panic, reason = "a test may end at once")]

mod addresses;
mod any;
mod any_policy;
mod backend_tls;
mod canaries;
mod enrollment;
mod experimental;
mod facade;
mod fixtures;
mod gateways;
mod grpc;
mod implicit_routes;
mod incremental;
mod ingress;
mod layer4;
mod listener_sets;
mod mesh;
mod parameters;
mod policies;
mod policy_fixtures;
mod refusals;
mod route_policies;
mod routes;
mod service_imports;
mod speed;
mod status;
mod whole_hosts;
