//! What users read of their objects on the API server: written by the process that leads.
//!
//! [`mod@patch`] says what of a status is to change, without IO; [`Programmed`] what peers say of it;
//! [`Writer`] writes.

mod conditions;
mod patch;
mod programmed;
mod queue;
mod request;
mod writer;

pub use patch::{Facts, patch};
pub use programmed::{Answer, Peers, PeersNow, Programmed, Verdict};
pub use writer::Writer;
