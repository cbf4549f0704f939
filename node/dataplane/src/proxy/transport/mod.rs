//! The connections that carry a request to a pod: pooled ones, with TLS or the PROXY protocol, and the tunnel.

pub(crate) mod collecting;
pub(crate) mod dns;
pub(crate) mod fault;
pub(crate) mod frames;
pub(crate) mod inside;
pub(crate) mod pod_ports;
pub mod pool;
pub(crate) mod proxy_protocol;
pub(crate) mod reset_gate;
pub(crate) mod socket;
pub(crate) mod tls;
mod tls_sessions;
pub(crate) mod tunnel;
mod udp_ends;
pub(crate) mod upgrade;
pub(crate) mod verifier;

use std::task::Poll;

use bytes::Bytes;
use http::HeaderMap;
use http_body::Frame;

/// Applies `sanitize` to a frame that holds a body's trailers.
pub(crate) fn sanitize_trailers<E>(
    polled: Poll<Option<Result<Frame<Bytes>, E>>>,
    sanitize: impl FnOnce(&mut HeaderMap),
) -> Poll<Option<Result<Frame<Bytes>, E>>> {
    polled.map_ok(|mut frame| {
        if let Some(trailers) = frame.trailers_mut() {
            sanitize(trailers);
        }
        frame
    })
}
