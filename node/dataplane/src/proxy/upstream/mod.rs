//! Sends a request to a Service: picks an endpoint, makes an attempt, and retries within the timeouts.
//! Health checks and the export of a Gateway's spans are here too, because they also call backends.

pub(crate) mod attempt;
pub(crate) mod attempt_timeouts;
pub(crate) mod attempts;
pub(crate) mod backend_policy;
pub(crate) mod destination;
pub(crate) mod endpoint_wait;
pub(crate) mod failure;
pub(crate) mod first_attempt;
pub(crate) mod forward;
pub(crate) mod health_checks;
pub(crate) mod peers;
pub(crate) mod picker;
pub(crate) mod retry;
pub(crate) mod span_export;
pub(crate) mod subrequest;
