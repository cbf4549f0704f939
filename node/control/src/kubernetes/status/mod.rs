//! The `.status` of users' objects, which the leader writes to the API server.
//!
//! [`mod@patch`] computes the change without I/O, [`Programmed`] sums up the peers' acknowledgements, and [`StatusWriter`]
//! sends the requests.

mod conditions;
mod patch;
mod programmed;
mod queue;
mod request;
mod writer;

#[doc(hidden)]
pub use crate::compat::kubernetes::patch;
pub use patch::StatusInputs;
pub(crate) use patch::status_patch;
pub use programmed::{PeerAck, PeerAcks, Peers, Programmed, StatusVerdict};
pub use writer::StatusWriter;
