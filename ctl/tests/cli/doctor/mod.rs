//! `meshctl doctor` and `meshctl bug-report`, against a fake peer and a script that stands in for kubectl.
//! `conformance/doctor` runs them on a real cluster.

mod bug_report;
mod cluster;
mod mesh;
mod site;
