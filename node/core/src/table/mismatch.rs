//! The reason that a request fails a route match.

use std::fmt;

use http::{HeaderName, Method};

/// The first condition of a match that a request fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mismatch<'t> {
    /// The path does not match.
    Path,
    /// The match requires this method.
    Method(&'t Method),
    /// This header is missing or has another value.
    Header(&'t HeaderName),
    /// This query parameter is missing or has another value.
    Query(&'t str),
}

impl fmt::Display for Mismatch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mismatch::Path => f.write_str("path"),
            Mismatch::Method(method) => write!(f, "method {method}"),
            Mismatch::Header(name) => write!(f, "header {name}"),
            Mismatch::Query(name) => write!(f, "query {name}"),
        }
    }
}
