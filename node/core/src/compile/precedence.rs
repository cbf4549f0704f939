//! The precedence between matches, in the order of the Gateway API. The routing table uses the same.

pub use crate::precedence::{Precedence, precedence};
