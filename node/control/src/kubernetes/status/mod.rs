//! The `.status` of users' objects, which the leader writes to the API server.
//!
//! [`mod@patch`] computes the change without I/O, [`Programmed`] sums up the peers' acknowledgements, and [`Writer`]
//! sends the requests.

mod conditions;
mod patch;
mod programmed;
mod queue;
mod request;
mod writer;

pub use patch::{Facts, patch};
pub use programmed::{Answer, Peers, PeersNow, Programmed, Verdict};
pub use writer::Writer;
