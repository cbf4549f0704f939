//! The pure logic of meshgate: compilation, routing, load balancing and replication decisions.
//!
//! This crate does no IO, reads no clock, draws no randomness and never awaits: the time and entropy are arguments.
//! Data flows through it in this order:
//!
//! 1. [`object`] holds the objects that users declared, and [`intent`] their parts.
//! 2. [`compile`] turns them into [`resource`]s, which are replicated to every peer. [`snapshot`] has their parts.
//! 3. Each peer builds its routing [`table`] from those resources.
//! 4. [`sanitize`], [`admission`], [`filter`], [`session`] and [`balance`] process each request.
//!
//! [`replica`] holds the state machines for leader election and replication.

#![deny(unreachable_pub)]

pub mod admission;
pub mod balance;
pub mod client_hello;
pub mod collections;
#[doc(hidden)]
mod compat;
pub mod compile;
mod cookie;
pub mod credential;
pub mod evaluate;
pub mod filter;
pub mod header_name;
pub mod header_value;
pub mod htpasswd;
pub mod intent;
pub mod jwk;
pub mod limit;
pub mod local_reply;
pub mod log_fields;
pub mod misleading;
pub mod object;
pub mod picker;
mod precedence;
pub mod printable;
pub mod regex_samples;
pub mod replica;
pub mod resource;
pub mod resume;
pub mod route_regex;
pub mod sanitize;
pub mod session;
pub mod sleep;
pub mod snapshot;
pub mod snippet;
pub mod table;
pub mod template;
pub mod text;
pub mod traffic_filter;

#[doc(hidden)]
pub use compat::{expression, prefetch};
