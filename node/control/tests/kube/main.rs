//! The Kubernetes source and the election on a real API server and etcd, started here.
//!
//! `MESHGATE_KUBE_BIN` names the program that is etcd and kube-apiserver in one (`conformance/`
//! builds it); without it these tests say that they are skipped.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod authorities;
mod denied;
mod election;
mod faults;
mod lapse;
mod parameters;
mod policies;
mod proxy;
mod reads;
mod seen;
mod server;
mod session;
mod statuses;
