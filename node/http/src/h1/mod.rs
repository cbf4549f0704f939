//! An HTTP/1.1 server and client (RFC 9112) for the hot path. They are strict and bounded, and need no extra task,
//! channel or contended lock. The task of a client's connection polls everything: its own socket, the socket to the
//! pod, and the bodies between them.
//!
//! [`serve()`] passes the requests of a client's connection to a [`Service`], and [`Connection`] sends requests to a
//! pod. Both use the same parts: [`head`] finds and parses heads, [`framing`] determines where bodies end, [`decode`]
//! reads them, and [`encode`] writes heads and bodies into the [`write_buffer`]. A small message in normal form
//! can skip these steps and stay bytes: see [`indexed`].
//!
//! A protocol error by a client gets an error response ([`Refused`]) and closes its connection. A protocol error by a
//! pod closes the connection to the pod, and fails the request unless [`repair`] can correct the response.

mod body;
mod buffer_pool;
mod client;
mod closing;
mod date;
mod decode;
mod encode;
mod framing;
mod head;
mod indexed;
mod input;
mod prefixed;
mod refused;
mod repair;
mod serve;
mod shared;
mod socket;
#[cfg(test)]
mod tests;
mod write_buffer;

pub use body::{Body, ServerBody};
pub use client::{Connection, Incoming, Progress, SendFailure};
pub use closing::Closing;
pub use date::date;
pub use indexed::{EditedHead, EncodedRequest, EncodedResponse, IndexBackoff, IndexedRequest, WholeRequest};
pub use prefixed::Prefixed;
pub use refused::Refused;
pub use serve::{Reply, Service, Settings, serve};
pub use socket::Socket;

pub use crate::BodyError;
pub use crate::relay::{Interim, Upgraded};

/// Maximum bytes in a request target, however large a head may be: the most that a URI holds. A longer one gets 414.
pub const MAX_TARGET: usize = 65_534;

/// The default maximum of bytes in a head. A larger request head gets 431.
pub const MAX_HEAD: usize = meshgate_core::sanitize::HEADER_BYTES;

/// Maximum header fields in a head, with all cookies as one. A request with more gets 431.
pub const MAX_FIELDS: usize = 100;

/// Maximum bytes in all chunk extensions of a body. An extension that is no longer than its chunk's data is not added to
/// the total, so a body of any length can have a signature in each chunk.
pub const MAX_EXTENSIONS: usize = 16 * 1024;

/// Maximum bytes in a body's trailers.
pub const MAX_TRAILERS: usize = 8 * 1024;
