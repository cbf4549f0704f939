//! Tests of reading manifests, validating them and translating them to intent.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod authorization;
mod backend_tls;
mod cluster_policies;
mod compiled;
mod directory;
mod egress_policies;
mod experimental;
mod inference_pools;
mod ingress_nginx;
mod ingress_requests;
mod mesh;
mod newer_fields;
mod parameters;
mod policies;
mod route_policy;
mod secrets;
mod service_imports;
mod sessions;
mod stream;
mod support_page;
mod translate;
mod trust_bundles;
mod watch;
