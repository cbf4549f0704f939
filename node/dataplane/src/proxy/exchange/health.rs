//! What a request says about the health of its route, also where its status does not show a failure.

use http::{HeaderValue, Version, response};

use super::{CLIENT_GONE, Exchange};
use crate::proxy::telemetry::route_failures::Ending;

/// A client that leaves after this many nanoseconds without a response has given up on the backend.
const GIVES_UP_AFTER: u64 = 1_000_000_000;

/// A failure that the client's status does not show.
#[derive(Clone, Copy)]
pub(super) enum HiddenFailure {
    /// A 404 hides this 5xx, as with `hideErrors`.
    Replaced(u16),
    GrpcUnknown,
    GrpcInternal,
    GrpcUnavailable,
}

impl Exchange {
    /// Records that a 404 replaces a response with this status.
    pub(crate) fn record_replaced(&mut self, status: u16) {
        self.hidden_failure = (status >= 500).then_some(HiddenFailure::Replaced(status));
    }

    /// Records a gRPC status in a backend's response headers that says that the server has failed.
    pub(crate) fn record_grpc_status(&mut self, head: &response::Parts) {
        if self.version != Version::HTTP_11 {
            self.hidden_failure =
                self.hidden_failure.or(match head.headers.get("grpc-status").map(HeaderValue::as_bytes) {
                    Some(b"2") => Some(HiddenFailure::GrpcUnknown),
                    Some(b"13") => Some(HiddenFailure::GrpcInternal),
                    Some(b"14") => Some(HiddenFailure::GrpcUnavailable),
                    _ => None,
                });
        }
    }

    /// Whether meshgate or the backend has failed the request.
    pub(super) fn is_error(&self) -> bool {
        self.failed || self.hidden_failure.is_some() || self.status.is_some_and(|status| status.as_u16() >= 500)
    }

    /// The end of a request that took `duration` nanoseconds, for the record of its rule.
    pub(super) fn ending(&self, duration: u64) -> Ending {
        let status = self.status.map_or(0, |status| status.as_u16());
        let failure = |status, reason| Ending { status, reason, failed: true, backend: self.backend };
        // With a request body, the client itself may have been the slow one.
        let was_waiting = || self.reason == CLIENT_GONE && self.via.is_some() && self.read.is_none();
        match self.hidden_failure {
            Some(HiddenFailure::Replaced(status)) => failure(status, "hidden by a 404"),
            Some(HiddenFailure::GrpcUnknown) => failure(0, "gRPC status UNKNOWN"),
            Some(HiddenFailure::GrpcInternal) => failure(0, "gRPC status INTERNAL"),
            Some(HiddenFailure::GrpcUnavailable) => failure(0, "gRPC status UNAVAILABLE"),
            None if status == 0 && duration >= GIVES_UP_AFTER && was_waiting() => {
                failure(0, "no response before the client left")
            }
            None => Ending { status, reason: self.reason, failed: self.failed, backend: self.backend },
        }
    }
}
