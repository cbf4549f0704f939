//! Spans of requests.

use anyhow::ensure;
use serde::{Deserialize, Serialize};

/// Where spans go, and of which requests there are any. Whether a request has one is its client's to say, if that sent
/// a `traceparent` (W3C Trace Context).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Traces {
    /// An OpenTelemetry collector that speaks OTLP over gRPC: `http://HOST:4317`.
    pub endpoint: String,
    /// Share of the other requests that have one, 0 to 1.
    #[serde(default = "one_in_a_hundred")]
    pub share: f64,
}

// What is checked to be a number is equal to itself.
impl Eq for Traces {}

fn one_in_a_hundred() -> f64 {
    0.01
}

impl Traces {
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let endpoint = &self.endpoint;
        let uri = endpoint.parse::<http::Uri>().ok().filter(|uri| uri.scheme_str() == Some("http"));
        ensure!(uri.is_some(), "traces.endpoint: {endpoint:?} is no http://HOST:PORT");
        ensure!((0.0..=1.0).contains(&self.share), "traces.share: must be 0 to 1, is {}", self.share);
        Ok(())
    }
}
