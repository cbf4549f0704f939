//! Tells why a connection to a pod failed, and logs the causes that need a person's attention.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;

use meshgate_http::{BodyError, InvalidResponse};
use meshgate_tunnel::TlsFailure;

use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::telemetry::backend_log::{INVALID_RESPONSE_LOG, TLS_LOG};

/// Why a connection to a pod failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// It was refused, closed or reset.
    Connection,
    /// The pod reset the request's HTTP/2 stream with this code.
    Reset(u32),
    /// TLS failed.
    Tls,
    /// The response is not valid HTTP.
    InvalidResponse,
}

impl Fault {
    /// Classifies the error of a request.
    pub(crate) fn of(error: &BodyError) -> Self {
        if error.is::<InvalidResponse>() {
            return Fault::InvalidResponse;
        }
        if let Some(code) = meshgate_http::reset_code(error) {
            return Fault::Reset(code);
        }
        let cause = error.downcast_ref::<io::Error>().or_else(|| error.downcast_ref::<h2::Error>()?.get_io());
        cause.map_or(Fault::Connection, Fault::of_io)
    }

    /// Classifies the error of a stream to a pod. Only TLS reports invalid data. In TLS 1.3 that is also how a pod
    /// rejects a client certificate, after the handshake.
    pub(crate) fn of_io(error: &io::Error) -> Self {
        let handshake = error.get_ref().is_some_and(|cause| cause.is::<TlsFailure>());
        if handshake || error.kind() == io::ErrorKind::InvalidData { Fault::Tls } else { Fault::Connection }
    }

    /// The reply to a request that the pod may have received.
    pub(crate) fn reply(self) -> LocalReply {
        match self {
            Fault::Connection | Fault::Reset(_) => local_reply::UPSTREAM_BROKEN,
            Fault::Tls => local_reply::TLS_BROKEN,
            Fault::InvalidResponse => local_reply::RESPONSE_REFUSED,
        }
    }

    /// Logs the failure: as a warning if its pod and its error are new, and otherwise for debugging.
    pub(crate) fn log(self, endpoint: SocketAddr, error: &dyn Display) {
        let (throttle, what) = match self {
            Fault::Connection | Fault::Reset(_) => (None, "backend connection failed before the response"),
            Fault::Tls => (Some(&TLS_LOG), "TLS to a pod failed"),
            Fault::InvalidResponse => (Some(&INVALID_RESPONSE_LOG), "a pod sent a malformed response"),
        };
        // The error may quote the pod's certificate, so it is logged as an escaped string.
        if let Some(suppressed) = throttle.and_then(|throttle| throttle.allow(endpoint, &error.to_string())) {
            tracing::warn!(%endpoint, suppressed, error = ?error.to_string(), "{what}");
        } else {
            tracing::debug!(%endpoint, error = ?error.to_string(), "{what}");
        }
    }
}
