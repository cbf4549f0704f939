//! Runs the `meshctl` binary against files, a fake peer and a fake kubectl.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod access;
mod bad_input;
mod causes;
mod cluster;
mod conventions;
mod diff;
mod doctor;
mod egress;
mod explain;
mod fake;
mod files;
mod inspect;
mod migrate;
mod not_in_effect;
mod objects;
mod redirects;
mod terminal;
mod verbs;
mod waiting;
