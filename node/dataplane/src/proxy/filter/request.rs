//! A request as filters see it.

use std::sync::Arc;

use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue, Uri, Version, request};
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::Filter;
use meshgate_core::table::Matched;

use super::hooks::Hooks;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::context::{ConnectionInfo, LocalState};
use crate::proxy::state::limits::ConcurrencyPermit;
use crate::proxy::state::view::View;

/// The properties of a routed request that no filter changes.
#[derive(Clone, Copy)]
pub(crate) struct Routed<'a> {
    /// The state of this thread.
    pub local: &'a Arc<LocalState>,
    /// The client's connection.
    pub connection: &'a Arc<ConnectionInfo>,
    /// The table that routed the request.
    pub view: &'a Arc<View>,
    /// The rule that matched.
    pub matched: &'a Matched<'a>,
    /// The normalized host, path and query, before any rewrite.
    pub canonical: &'a Canonical,
    /// The pods speak HTTP/2, whatever their Service's port says.
    pub rpc: bool,
    /// The length that the client declared for its body, or 0.
    pub declared_length: u64,
}

impl<'a> Routed<'a> {
    /// The filters of the rule.
    pub(super) fn filters(&self) -> &'a [Filter] {
        &self.matched.action.filters
    }
}

/// A request on its way through the pipeline.
pub(crate) struct FilteredRequest<'a> {
    /// Where it came from and which rule serves it.
    pub routed: Routed<'a>,
    /// The request head, which filters change in place.
    pub parts: &'a mut request::Parts,
    /// The later phases of the filters that have run.
    pub hooks: Hooks<'a>,
    /// Counts the request against its client's concurrency limit until the response ends.
    pub permit: Option<ConcurrencyPermit>,
    /// The path, if a filter has rewritten it.
    pub(super) rewritten_path: Option<String>,
    consumed: Vec<(HeaderName, HeaderValue)>,
}

impl<'a> FilteredRequest<'a> {
    /// A request that no filter has seen yet.
    pub(crate) fn new(routed: Routed<'a>, parts: &'a mut request::Parts) -> Self {
        let hooks = Hooks::default();
        FilteredRequest { routed, parts, hooks, permit: None, rewritten_path: None, consumed: Vec::new() }
    }

    /// Marks a header as a credential for the gateway. Later access filters still see it, but the pod does not.
    pub(super) fn consume_header(&mut self, name: HeaderName) {
        if let Some(value) = self.parts.headers.get(&name) {
            self.consumed.push((name, value.clone()));
        }
    }

    /// Removes the consumed headers, except those that a later filter has replaced with a value for the pod.
    pub(super) fn remove_consumed_headers(&mut self) {
        while let Some((name, value)) = self.consumed.pop() {
            if self.parts.headers.get(&name) == Some(&value) {
                self.parts.headers.remove(name);
            }
        }
    }

    /// Puts the final target into the head. Fails if a rewrite made an invalid one.
    pub(super) fn finish_head(&mut self) -> Result<(), LocalReply> {
        let sent = std::mem::take(&mut self.parts.uri);
        let target = origin_form(self.routed.canonical, self.rewritten_path.take(), sent);
        self.parts.uri = target.ok_or(local_reply::RULE_BROKEN)?;
        self.parts.version = Version::HTTP_11;
        Ok(())
    }
}

/// The request target in origin form. The client's own is reused if it is the same. An absolute form without a path
/// (`http://a?x`) never is: its path `/` was not written.
fn origin_form(canonical: &Canonical, path: Option<String>, sent: Uri) -> Option<Uri> {
    let path = path.as_deref().unwrap_or(&canonical.path);
    let written = sent.path_and_query().is_some_and(|target| target.as_str().starts_with(path));
    let same = written && sent.path() == path && sent.query() == canonical.query.as_deref();
    if same && sent.authority().is_none() {
        return Some(sent);
    }
    let target = match (same, &canonical.query) {
        (true, _) => sent.into_parts().path_and_query?,
        (false, None) => PathAndQuery::try_from(path).ok()?,
        (false, Some(query)) => PathAndQuery::try_from(format!("{path}?{query}")).ok()?,
    };
    Some(Uri::from(target))
}
