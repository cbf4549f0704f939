//! The data plane: listeners that accept client traffic ([`edge`]), the path of a request to a pod ([`proxy`]), and
//! the firewall rules that redirect pods' connections to this peer ([`capture`]).

#![deny(unreachable_pub)]

pub mod capture;
mod compat;
pub mod edge;
pub mod proxy;
