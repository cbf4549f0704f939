//! Sends a request to a Service: picks an endpoint, makes an attempt, and retries within the timeouts.

pub(crate) mod attempt;
pub(crate) mod destination;
pub(crate) mod forward;
pub(crate) mod retry;
pub(crate) mod subrequest;
