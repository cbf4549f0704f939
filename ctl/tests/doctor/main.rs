//! `meshctl doctor` and `meshctl bug-report`, against a fake peer and a script that stands in for kubectl.
//! `conformance/doctor` runs them on a real cluster.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod bug_report;
mod cluster;
#[path = "../fake/mod.rs"]
mod fake;
mod mesh;
mod site;
