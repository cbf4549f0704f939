//! A peer's copy of the routing state ([`replicate`]), and the membership protocol that tells it where to get that
//! state from ([`gossip`]).

pub mod gossip;
pub mod replicate;

#[cfg(test)]
#[path = "../../testdata/golden.rs"]
mod golden;
