//! Tests of gossip and replication between several peers in one process.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod gossip;
mod replicate;
