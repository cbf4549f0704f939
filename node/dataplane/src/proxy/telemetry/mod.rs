//! Telemetry of proxied traffic: the access log, metrics, traces and live views.

pub mod access_log;
pub(crate) mod backend_log;
pub(crate) mod latency;
mod log_file;
pub(crate) mod log_selection;
pub(crate) mod mesh_metrics;
pub mod metrics;
pub(crate) mod route_failures;
pub(crate) mod shortage;
mod span_export;
mod span_queue;
pub(crate) mod spans;
pub(crate) mod stream_metrics;
pub mod watch;
pub(super) mod workload_metrics;
