//! meshgate-core decides everything and touches nothing.
//!
//! It does no IO, reads no clock, draws no randomness and never awaits: `now` and entropy are
//! arguments. The way of the data through it:
//!
//! [`intent`] (what users declared) -> [`compile`] -> [`snapshot`] resources (what is replicated)
//! -> [`table`] (what answers requests) -> [`sanitize`], [`filter`], [`session`] and [`balance`] a request.
//! [`replica`] decides which replicated state wins.

pub mod balance;
pub mod client_hello;
pub mod collections;
#[doc(hidden)]
mod compat;
pub mod compile;
pub mod expression;
pub mod filter;
pub mod htpasswd;
pub mod intent;
pub mod limit;
pub mod replica;
pub mod sanitize;
pub mod session;
pub mod snapshot;
pub mod table;

#[doc(hidden)]
pub use compat::prefetch;
