//! A request as filters see it.

use std::sync::Arc;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue, Uri, Version, request};
use meshgate_core::sanitize::path::{escaped, is_spelling_of};
use meshgate_core::sanitize::{Canonical, TARGET_TOO_LONG};
use meshgate_core::snapshot::{DirectResponse, Filter, Key, Kind};
use meshgate_core::table::{AppliedPolicy, Matched};
use meshgate_core::template::{RequestVariables, Variable, Variables};
use meshgate_http::{RawTarget, h1};
use parking_lot::Mutex;

use super::hooks::Hooks;
use super::rules::Planned;
use super::upstream::UpstreamSettings;
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::authentication::Identity;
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
    /// The rule that matched. For a listener's filters and policies, it is one that the table has made for them.
    pub matched: &'a Matched<'a>,
    /// The normalized host, path and query, before any rewrite.
    pub canonical: &'a Canonical,
    /// The settings for all traffic of the Gateway.
    pub traffic: Option<&'a meshgate_core::snapshot::TrafficSettings>,
    /// The pods speak HTTP/2, whatever their Service's port says.
    pub rpc: bool,
    /// The length that the client declared for its body, or 0.
    pub declared_length: u64,
}

impl Routed<'_> {
    /// Whether the route is an Ingress, whose pods expect the headers of ingress-nginx.
    pub(super) fn is_ingress(&self) -> bool {
        self.matched.route.kind == Kind::Ingress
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
    /// The settings for error pages, balancing and failover.
    pub upstream: UpstreamSettings<'a>,
    /// What authentication filters have found out about the client.
    pub identity: Identity,
    /// The local reply has the body of an authorization service, which error pages treat like a backend's.
    pub relays_denial: bool,
    /// The response that is sent once all restrictions have admitted the request.
    pub(super) direct_response: Option<&'a DirectResponse>,
    /// For a subrequest, the policies that have admitted the client's request already.
    pub(super) passed_policies: &'a [AppliedPolicy],
    /// The filters of the chosen backend.
    pub(super) of_backend: &'a [Filter],
    /// The request goes to the rule's fallback instead of the chosen backend.
    pub(super) uses_fallback: bool,
    /// The path, if a filter has rewritten it.
    pub(super) rewritten_path: Option<String>,
    /// The query, if a filter has replaced it. Empty is none.
    pub(super) rewritten_query: Option<String>,
    /// The result of its request rules.
    pub(super) planned: Option<Box<Planned<'a>>>,
    /// The variables that filters have set, for the templates of later filters.
    pub(super) set_variables: Vec<(Variable, Vec<u8>)>,
    /// Whether the password was right, if it is only one of several ways in.
    pub(super) password_accepted: Option<bool>,
    consumed: Vec<(HeaderName, HeaderValue)>,
    removed_parameters: Vec<String>,
    /// Never locked: the mutex only makes the request `Sync`.
    body: Mutex<ClientBody>,
}

impl<'a> FilteredRequest<'a> {
    /// A request without a body that no filter has seen yet.
    pub(crate) fn new(routed: Routed<'a>, parts: &'a mut request::Parts) -> Self {
        let (upstream, uses_fallback) = Default::default();
        let (hooks, set_variables, consumed) = Default::default();
        FilteredRequest {
            routed,
            parts,
            hooks,
            permit: None,
            upstream,
            identity: Identity::default(),
            relays_denial: false,
            direct_response: None,
            passed_policies: &[],
            of_backend: &[],
            uses_fallback,
            rewritten_path: None,
            rewritten_query: None,
            planned: None,
            set_variables,
            password_accepted: None,
            consumed,
            removed_parameters: Vec::new(),
            body: Mutex::new(ClientBody::H1(h1::Body::empty())),
        }
    }

    /// Gives the request its body.
    pub(crate) fn put_body(&mut self, body: ClientBody) {
        *self.body.get_mut() = body;
    }

    /// Takes the body, and leaves an empty one.
    pub(crate) fn take_body(&mut self) -> ClientBody {
        std::mem::replace(self.body.get_mut(), ClientBody::H1(h1::Body::empty()))
    }

    /// The merged settings of the rule's policies.
    pub(super) fn settings(&self) -> &'a [Filter] {
        self.routed.matched.action.policies.as_deref().map(|policies| policies.settings.as_slice()).unwrap_or_default()
    }

    /// The filters of the Gateway.
    pub(super) fn gateway(&self) -> &'a [Filter] {
        self.routed.traffic.map(|traffic| traffic.filters.as_slice()).unwrap_or_default()
    }

    /// The filters of the rule.
    pub(super) fn rule(&self) -> &'a [Filter] {
        &self.routed.matched.action.filters
    }

    /// The filters of the backend, once one is chosen.
    pub(super) fn backend(&self) -> &'a [Filter] {
        self.of_backend
    }

    /// The values for a filter's templates.
    pub(super) fn variables(&self) -> RequestVariables<'_> {
        let Routed { connection, canonical, matched, .. } = self.routed;
        RequestVariables { set: &self.set_variables, ..variables_of(connection, canonical, self.parts, matched.route) }
    }

    /// Marks a header as a credential for the gateway. Later access filters still see it, but the pod does not.
    pub(super) fn consume_header(&mut self, name: HeaderName) {
        if let Some(value) = self.parts.headers.get(&name) {
            self.consumed.push((name, value.clone()));
        }
    }

    /// Lets the pod have a header that an earlier filter has consumed.
    pub(super) fn keep_header(&mut self, name: &HeaderName) {
        self.consumed.retain(|(consumed, _)| consumed != name);
    }

    /// Marks a query parameter as a credential for the gateway. Later access filters still see it, but the pod does not.
    pub(super) fn remove_query_parameter(&mut self, name: &str) {
        self.removed_parameters.push(name.to_owned());
    }

    /// Whether the query has a parameter that no backend may get.
    pub(crate) fn has_secret_query(&self) -> bool {
        !self.removed_parameters.is_empty()
    }

    /// The path and query as they were matched.
    pub(super) fn normalized_target(&self) -> String {
        let Canonical { path, query, .. } = self.routed.canonical;
        query.as_ref().map_or_else(|| path.clone(), |query| format!("{path}?{query}"))
    }

    /// Rewrites the query without the removed parameters, however their names are escaped.
    fn strip_query(&mut self) {
        let Some(query) = self.rewritten_query.as_ref().or(self.routed.canonical.query.as_ref()) else { return };
        let is_removed = |pair: &&str| {
            form_urlencoded::parse(pair.as_bytes())
                .any(|(name, _)| self.removed_parameters.iter().any(|it| *it == name))
        };
        let rest = query.split('&').filter(|pair| !is_removed(pair)).collect::<Vec<_>>().join("&");
        if rest != *query {
            self.rewritten_query = Some(rest);
        }
    }

    /// Removes the consumed headers, except those that a later filter has replaced with a value for the pod.
    pub(crate) fn remove_consumed_headers(&mut self) {
        while let Some((name, value)) = self.consumed.pop() {
            if self.parts.headers.get(&name) == Some(&value) {
                self.parts.headers.remove(name);
            }
        }
    }

    /// The path and query as the client sent them. After [`Self::finish_head`], only a rule with error pages has them.
    pub(crate) fn sent_target(&self) -> Vec<u8> {
        self.variables().value(&Variable::RequestUri).into_owned()
    }

    /// Puts the final target into the head: normalized in the URI, which policies inspect, and as the client spelled it
    /// in a [`RawTarget`].
    pub(super) fn finish_head(&mut self) -> Result<(), LocalReply> {
        if !self.removed_parameters.is_empty() {
            self.strip_query();
        }
        let (canonical, rewritten) = (self.routed.canonical, self.rewritten_path.take());
        let path = rewritten.as_deref().unwrap_or(&canonical.path);
        // An absolute form without a path (`http://a?x`) has the path `/`, which was not written.
        let is_normal = |sent: &PathAndQuery| {
            sent.as_str().starts_with(path) && sent.path() == path && sent.query() == canonical.query.as_deref()
        };
        let is_final = self.rewritten_query.is_none()
            && self.parts.extensions.get::<RawTarget>().is_none()
            && self.parts.uri.path_and_query().is_some_and(is_normal);
        if !is_final && self.upstream.errors.is_some() {
            self.set_variables.push((Variable::RequestUri, self.sent_target()));
        }
        let target = match std::mem::take(&mut self.parts.uri).into_parts().path_and_query {
            Some(sent) if is_final => sent,
            // Escapes or a rewrite can make it longer than a URI may be.
            sent => PathAndQuery::try_from(self.change_target(sent, path))
                .map_err(|_| local_reply::refused(TARGET_TOO_LONG))?,
        };
        self.parts.uri = Uri::from(target);
        self.parts.version = Version::HTTP_11;
        Ok(())
    }

    /// Returns the normalized target with this path, and updates the client's spelling of it.
    fn change_target(&mut self, sent: Option<PathAndQuery>, path: &str) -> String {
        let raw = self.parts.extensions.remove::<RawTarget>();
        if let Some(query) = self.rewritten_query.take() {
            let target = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
            return escaped(target.as_bytes(), |byte| b"\"<>".contains(&byte));
        }
        let raw = raw.or_else(|| RawTarget::new(Bytes::copy_from_slice(sent?.as_str().as_bytes())));
        if let Some(raw) = raw.and_then(|raw| with_path(raw, path)) {
            self.parts.extensions.insert(raw);
        }
        self.routed.canonical.query.as_ref().map_or_else(|| path.into(), |query| format!("{path}?{query}"))
    }
}

/// The values of variables before any filter has set one.
pub(super) fn variables_of<'r>(
    connection: &ConnectionInfo,
    canonical: &'r Canonical,
    parts: &'r request::Parts,
    route: &'r Key,
) -> RequestVariables<'r> {
    let in_uri = || parts.uri.path_and_query().map_or(&b"/"[..], |target| target.as_str().as_bytes());
    RequestVariables {
        secure: connection.is_secure(&parts.headers),
        port: connection.public_port(&parts.headers),
        client: connection.client_address(&parts.headers),
        method: &parts.method,
        canonical,
        target: parts.extensions.get().map_or_else(in_uri, RawTarget::as_bytes),
        headers: &parts.headers,
        route,
        response: None,
        set: &[],
    }
}

/// Replaces the client's path if it is not a spelling of `path`, as after a rewrite or the removal of dot segments.
fn with_path(raw: RawTarget, path: &str) -> Option<RawTarget> {
    match raw.split() {
        // Servers that split the request line as Latin-1 text take these two bytes for spaces, and would drop them.
        (sent, _) if is_spelling_of(sent, path) && !matches!(sent.last(), Some(0x85 | 0xa0)) => Some(raw),
        (_, query) => RawTarget::new([path.as_bytes(), query].concat().into()),
    }
}
