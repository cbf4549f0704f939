//! The endpoint picker of an InferencePool.

use std::fmt;

use crate::snapshot::BackendTarget;

/// The service that chooses an endpoint of a pool for each request.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct EndpointPicker {
    /// Its Service and port. An invalid target counts as a picker that is down.
    pub target: BackendTarget,
    /// Whether requests are balanced as usual while it fails.
    pub fails_open: bool,
    /// Whether it is called without TLS, unless its Service has TLS settings.
    pub is_plain_text: bool,
}

impl EndpointPicker {
    /// A picker that is called over TLS, and whose failure fails the request.
    pub fn new(target: BackendTarget) -> Self {
        EndpointPicker { target, fails_open: false, is_plain_text: false }
    }
}

/// `service/shop/picker:9002 FailClose`.
impl fmt::Display for EndpointPicker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.target.reference(), failure_mode(self.fails_open))
    }
}

/// The value of an InferencePool's `failureMode`.
pub(crate) fn failure_mode(fails_open: bool) -> &'static str {
    if fails_open { "FailOpen" } else { "FailClose" }
}
