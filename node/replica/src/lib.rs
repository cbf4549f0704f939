//! A peer's copy of the routing state ([`replicate`]), and the membership protocol that tells it where to get that
//! state from ([`gossip`]).

#![deny(unreachable_pub)]

pub mod gossip;
pub mod replicate;

#[cfg(test)]
#[path = "../../testdata/golden.rs"]
mod golden;
