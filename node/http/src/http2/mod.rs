//! Messages over the streams of HTTP/2 (RFC 9113), for both ends. Frames, flow control and their limits are the h2
//! crate's. hyper, which would stand here, neither sends nor shows interim responses, and takes some resets for an end.
//!
//! [`Received`] is a body that comes, [`Outgoing`] the half of a stream that sends, [`Duplex`] both as bytes;
//! [`Client`] sends requests to a pod. Clients are served by `edge::http2`.

mod client;
mod duplex;
mod outgoing;
mod received;

pub use client::{Client, Failure, Stream};
pub use duplex::Duplex;
pub use outgoing::Outgoing;
pub use received::Received;

use std::time::Duration;

use h2::{Ping, PingPong};
use http::header::{CONNECTION, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::{sleep, timeout};

/// Why a body broke off.
type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// Removes the fields that only HTTP/1 has, and that would make a message malformed (RFC 9113 8.2.2, RFC 9114 4.2).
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

/// Sends a PING `every` so often; ends when one is not answered `within` that time.
pub async fn lost(pings: Option<PingPong>, every: Duration, within: Duration) {
    let Some(mut pings) = pings else { return std::future::pending().await };
    loop {
        sleep(every).await;
        if timeout(within, pings.ping(Ping::opaque())).await.is_err() {
            return;
        }
    }
}
