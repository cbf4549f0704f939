//! The sending side: opens streams for HTTP requests, TCP connections and UDP flows.

mod client;
mod flow;
pub(crate) mod open;
mod prove;
pub(crate) mod remote;
mod request_stream;
mod resume;
mod stream;
