//! The reason that a request fails a route match.

use std::fmt;

use http::{HeaderName, Method};

/// What a request lacks of a match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack<'t> {
    /// Another path.
    Path,
    /// This method.
    Method(&'t Method),
    /// This field, with the value that is asked for.
    Header(&'t HeaderName),
    /// This parameter of the query, with the value that is asked for.
    Query(&'t str),
}

impl fmt::Display for Lack<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lack::Path => f.write_str("path"),
            Lack::Method(method) => write!(f, "method {method}"),
            Lack::Header(name) => write!(f, "header {name}"),
            Lack::Query(name) => write!(f, "query {name}"),
        }
    }
}
