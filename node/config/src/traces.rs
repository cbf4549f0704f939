//! The `traces` section: export of request spans.

use anyhow::ensure;
use serde::{Deserialize, Serialize};

/// The destination of spans and the sampling rate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Traces {
    /// URL of an OpenTelemetry collector that accepts OTLP over gRPC, such as `http://collector.tracing:4317`. The
    /// scheme is `http` or `https`.
    pub endpoint: String,
    /// Fraction of requests to sample, from 0 to 1. A request with a `traceparent` header (W3C Trace Context) follows
    /// the client's sampling decision instead.
    #[serde(default = "one_in_a_hundred")]
    pub share: f64,
}

// `check` rejects a `share` of NaN, so equality is reflexive.
impl Eq for Traces {}

fn one_in_a_hundred() -> f64 {
    0.01
}

impl Traces {
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let endpoint = &self.endpoint;
        let uri = endpoint.parse::<http::Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
        ensure!(
            uri.is_some(),
            "traces.endpoint: {endpoint:?} must have the form http://HOST:PORT or https://HOST:PORT"
        );
        ensure!((0.0..=1.0).contains(&self.share), "traces.share: must be 0 to 1, is {}", self.share);
        Ok(())
    }

    /// A copy whose endpoint keeps only its scheme, host and port, because any other part can hold a credential.
    pub(super) fn redacted(&self) -> Traces {
        let (scheme, rest) = self.endpoint.split_once("://").unwrap_or(("", &self.endpoint));
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (user, host) = match authority.rsplit_once('@') {
            // A password with an unescaped `/` makes the user's name look like the host.
            _ if path.contains('@') => ("", "REDACTED"),
            Some((_, host)) => ("REDACTED@", host),
            None => ("", authority),
        };
        let path = if matches!(path, "" | "/") { path } else { "/REDACTED" };
        Traces { endpoint: format!("{scheme}://{user}{host}{path}"), share: self.share }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_scheme_host_and_port_of_the_endpoint_are_shown() {
        for (endpoint, shown) in [
            ("http://collector:4317", "http://collector:4317"),
            ("https://user:p@ss@[::1]:4317/", "https://REDACTED@[::1]:4317/"),
            ("https://collector/key/v1?token=t#t", "https://collector/REDACTED"),
            ("https://collector?token=t", "https://collector/REDACTED"),
            ("https://user:12/34@collector", "https://REDACTED/REDACTED"),
        ] {
            assert_eq!(Traces { endpoint: endpoint.to_owned(), share: 1.0 }.redacted().endpoint, shown);
        }
    }
}
