//! Messages over HTTP/2 streams (RFC 9113), for both server and client. The h2 crate handles frames, flow control and
//! their limits. hyper is not used, because it neither sends nor exposes interim responses, and treats some resets as a
//! normal end.
//!
//! [`ReceivedBody`] is an incoming body, [`Outgoing`] is the sending half of a stream, and [`Duplex`] joins both into a
//! byte stream. [`Client`] sends requests to a pod. The server is `edge::http2` in the data plane.

mod backlog;
mod client;
mod duplex;
mod outgoing;
mod raw_paths;
mod received;
mod unsent;

pub use backlog::{Backlog, SMALL_FRAME};
pub use client::{Client, OpenUploads, Stream, StreamFailure};
pub use duplex::Duplex;
pub use outgoing::{Outgoing, SMALL_CHUNK};
pub use raw_paths::{RawPaths, RawPathsStream};
pub use received::ReceivedBody;

use std::time::Duration;

use h2::{Ping, PingPong};
use http::header::{CONNECTION, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::{sleep, timeout};

use crate::BodyError;

/// Removes the HTTP/1 connection headers, which make an HTTP/2 or HTTP/3 message malformed (RFC 9113 8.2.2, RFC 9114
/// 4.2).
pub fn strip_connection_fields(headers: &mut HeaderMap) {
    let is_forbidden = |(name, value): &(&HeaderName, &HeaderValue)| match **name {
        CONNECTION | TRANSFER_ENCODING | UPGRADE => true,
        TE => *value != "trailers",
        _ => matches!(name.as_str(), "keep-alive" | "proxy-connection"),
    };
    while let Some(name) = headers.iter().find(is_forbidden).map(|(name, _)| name.clone()) {
        headers.remove(name);
    }
}

/// The header list size (RFC 9113 6.5.2, RFC 9114 4.2.2) that admits every head of `max_head` bytes. That size counts
/// 32 bytes and the name for each line, also for each cookie.
pub fn header_list_size(max_head: usize) -> u32 {
    let overhead = meshgate_core::sanitize::HEADER_LINES * (32 + "cookie".len());
    u32::try_from(max_head + overhead).unwrap_or(u32::MAX)
}

/// Estimates the bytes that decoded headers take. On the wire, a whole header can be a single byte.
pub fn decoded_size(headers: &HeaderMap) -> usize {
    const OVERHEAD: usize = 128;
    headers.iter().map(|(name, value)| OVERHEAD + name.as_str().len() + value.len()).sum()
}

/// Sends a PING at the interval `every`. Resolves when one is not acknowledged `within` the timeout.
pub async fn ping_timed_out(pings: Option<PingPong>, every: Duration, within: Duration) {
    let Some(mut pings) = pings else { return std::future::pending().await };
    loop {
        sleep(every).await;
        if timeout(within, pings.ping(Ping::opaque())).await.is_err() {
            return;
        }
    }
}
