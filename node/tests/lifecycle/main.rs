//! How a peer gets its identity, takes its roles, captures traffic, is replaced and ends.
//!
//! The tests run in parallel, so each has its own node numbers, and with them its own loopback addresses.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod capture;
mod handover;
mod identity;
mod issuer;
mod join;
mod rejoin;
mod removal;
mod roles;
#[path = "../support/mod.rs"]
mod support;
mod watchdog;
