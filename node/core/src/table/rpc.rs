//! Matches of gRPC calls by service and method (GRPCRoute).

use super::route::compiled;
use crate::route_regex::{RegexCache, RegexContext, RouteRegex};
use crate::snapshot::{RpcMatch, StringMatch};

/// The compiled service and method conditions of a match.
#[derive(Clone, Debug)]
pub(super) struct RpcNames {
    service: Name,
    method: Name,
}

#[derive(Clone, Debug)]
enum Name {
    Exact(String),
    Regex(RouteRegex),
    All,
}

impl Name {
    fn compile(name: Option<&StringMatch>, all: &RegexCache) -> Result<Self, String> {
        Ok(match name {
            Some(StringMatch::Exact(name)) => Name::Exact(name.clone()),
            // A name is matched in full, like a path.
            Some(StringMatch::Regex(expression)) => Name::Regex(compiled(all, expression, RegexContext::Path)?),
            None => Name::All,
        })
    }

    fn matches(&self, name: &str) -> bool {
        match self {
            Name::Exact(wanted) => wanted == name,
            Name::Regex(regex) => regex.is_match(name),
            Name::All => true,
        }
    }
}

impl RpcNames {
    pub(super) fn compile(rpc: &RpcMatch, all: &RegexCache) -> Result<Self, String> {
        Ok(RpcNames {
            service: Name::compile(rpc.service.as_ref(), all)?,
            method: Name::compile(rpc.method.as_ref(), all)?,
        })
    }

    pub(super) fn matches(&self, service: &str, method: &str) -> bool {
        self.service.matches(service) && self.method.matches(method)
    }
}

/// Service and method of a path `/SERVICE/METHOD` (gRPC over HTTP/2, "Path").
pub(super) fn names(path: &str) -> Option<(&str, &str)> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    (!service.is_empty() && !method.is_empty() && !method.contains('/')).then_some((service, method))
}

#[cfg(test)]
mod tests {
    use super::names;

    #[test]
    fn only_calls_have_names() {
        assert_eq!(names("/a.B/C"), Some(("a.B", "C")));
        for path in ["", "/", "/a", "/a/", "//a", "/a/b/c", "a/b"] {
            assert_eq!(names(path), None, "{path}");
        }
    }
}
