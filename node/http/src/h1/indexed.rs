//! Messages that stay bytes. One pass validates a head, lowers its names and copies the lines that are forwarded.
//!
//! Only a complete message in [normal form](meshgate_core::sanitize::normal_form) qualifies: HTTP/1.1, lines that are
//! written as an encoder writes them, and a body with a length that has arrived with the head. Any other message is left
//! in its buffer for the parser that builds a map, so nothing here rejects one.
//!
//! On an implicit route, both messages keep the case of their names and get no headers from the proxy.

mod backoff;
mod blocks;
mod edit;
mod lines;
mod request;
mod response;
mod whole;

pub use backoff::IndexBackoff;
pub use edit::EditedHead;
pub use request::{EncodedRequest, IndexedRequest};
pub use response::EncodedResponse;
pub use whole::WholeRequest;

/// The most bytes in a head that stays bytes. A longer one could have a target or a name that a map cannot hold.
const MAX_INDEXED: usize = super::MAX_TARGET;
