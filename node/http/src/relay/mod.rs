//! What passes between a client and a pod beside requests and answers, whatever carries it:
//! interim responses, and streams that stopped speaking HTTP or never did.

mod both;
mod flow;
mod interim;
mod upgrade;
mod wire;

pub use both::{Abrupt, Broken, Moved, both_ways};
pub use flow::{Flow, Waiting, datagrams};
pub use interim::Interim;
pub use upgrade::{Copied, IDLE, Io, Stream, Upgraded, copy};
pub use wire::Wire;

/// Interim responses of one request that are passed on.
pub const MAX_INTERIM: usize = 16;

/// Interim responses before an answer; a pod that sends more is broken.
pub const MAX_INTERIM_READ: usize = 64;
