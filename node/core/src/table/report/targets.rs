//! Reads from the trace of an explained request where redirects and rewrites send it.

use http::header::HOST;

use super::explain::RouteExplanation;
use super::trace::{Branch, target};
use crate::sanitize::Canonical;

/// A routing decision with the results of its redirect or rewrites.
#[derive(Debug)]
#[non_exhaustive]
pub struct DetailedExplanation<'t> {
    /// The decision.
    pub route: RouteExplanation<'t>,
    /// The `Location` of a redirect.
    pub location: Option<String>,
    /// One for each backend that gets another host or path than the client has sent, or a query from a rule.
    pub rewrites: Vec<RewrittenRequest>,
}

/// What a backend gets.
#[derive(Debug)]
#[non_exhaustive]
pub struct RewrittenRequest {
    /// Such as `service/shop/cart:80`.
    pub backend: String,
    /// The `Host` header. It may have variables, as in [`Branch`].
    pub host: String,
    /// The path and query.
    pub path: String,
}

impl<'t> DetailedExplanation<'t> {
    /// For a request that meets no filter, or is not traced.
    pub(super) fn plain(route: RouteExplanation<'t>) -> Self {
        Self { route, location: None, rewrites: Vec::new() }
    }

    pub(super) fn traced(route: RouteExplanation<'t>, sent: &Canonical, branches: &[Branch<'_>]) -> Self {
        // A trace passes every check, so it may reach a redirect that this client does not get.
        let location = branches
            .iter()
            .filter_map(|branch| branch.reply.as_ref())
            .filter(|reply| route.forecast.reply.is_none_or(|(_, reason)| reason == reply.reason))
            .find_map(|reply| reply.location.as_ref())
            .map(|location| String::from_utf8_lossy(location.as_bytes()).into_owned());
        Self { route, location, rewrites: branches.iter().filter_map(|branch| rewritten(sent, branch)).collect() }
    }
}

fn rewritten(sent: &Canonical, branch: &Branch<'_>) -> Option<RewrittenRequest> {
    let backend = branch.backend.filter(|_| branch.reply.is_none())?;
    let changed = branch.request_headers.iter().find(|(name, _)| name == HOST.as_str());
    let host = changed.and_then(|(_, values)| values.first());
    // Leaving out a rewrite to the same query would confirm a guess of its values.
    let is_rewritten =
        host.is_some() || branch.has_rule_query || branch.target != target(&sent.path, sent.query.as_deref());
    is_rewritten.then(|| RewrittenRequest {
        backend: backend.target.reference(),
        host: host.cloned().unwrap_or_else(|| sent.authority().to_string()),
        path: branch.target.clone(),
    })
}
