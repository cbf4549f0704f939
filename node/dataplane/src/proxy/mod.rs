//! The proxy: from a request's head to its answer. Shared by the edge (requests of clients) and
//! the hosting side of the tunnel (requests of other peers for pods of this node).
//!
//! Way in: [`handle()`] for clients, [`PodHost`] for peers, [`Session`] for what is not HTTP. The way of a request through the files:
//! [`handle`](mod@handle) (sanitize, decide, answer) -> [`forward`] (pick, attempt, pick again)
//! -> [`pool`] (a connection to a pod of this node) or [`Remote`] (the tunnel) -> [`body`]
//! (the response on its way back, and the end of the exchange).

pub mod access_log;
mod answer;
mod arrivals;
mod attempt;
pub mod body;
mod called;
mod caller;
mod captured;
mod client_body;
mod clock;
mod context;
mod exchange;
mod forward;
mod grpc;
mod guard;
mod handle;
mod host;
mod judge;
mod lasts;
mod latency;
mod layer4;
pub mod metrics;
mod mirror;
mod plan;
pub mod pool;
mod proxied;
mod remote;
mod retry;
mod secure;
mod session;
mod source;
mod spans;
mod tee;
mod upgrade;
mod view;

pub use access_log::{AccessLog, AccessLogTarget};
pub use body::ResponseBody;
pub use caller::Caller;
pub use client_body::ClientBody;
pub use clock::Clock;
pub use context::{ConnectionInfo, ExpectedPeers, Local, ProxyContext};
pub use guard::Used;
pub use handle::{handle, refuse};
pub use host::PodHost;
pub use judge::INTRODUCTION;
pub use layer4::{Arrived, Session};
pub use metrics::{ProxyMetrics, Totals};
pub use remote::{Remote, RemoteError};
pub use secure::UpstreamTls;
pub use source::{PodSource, Source};
pub use spans::Spans;
pub use upgrade::WEBSOCKET;

use std::task::Poll;

use bytes::Bytes;
use http_body::Frame;
use meshgate_core::sanitize;

/// What was read of a body, without the trailers that may only stand in a head.
fn clean<E>(polled: Poll<Option<Result<Frame<Bytes>, E>>>) -> Poll<Option<Result<Frame<Bytes>, E>>> {
    polled.map_ok(|mut frame| {
        if let Some(trailers) = frame.trailers_mut() {
            sanitize::trailers(trailers);
        }
        frame
    })
}
