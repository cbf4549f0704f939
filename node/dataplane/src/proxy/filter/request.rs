//! A request as filters see it.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, Uri, Version, request};
use meshgate_core::admission::{GatewayPlan, Progress, Request};
use meshgate_core::credential::{RedactedRequest, RedactedTarget, Withheld};
use meshgate_core::evaluate::Plan;
use meshgate_core::sanitize::path::{escaped, is_spelling_of};
use meshgate_core::sanitize::{Canonical, TARGET_TOO_LONG};
use meshgate_core::snapshot::{Filter, Key, Kind};
use meshgate_core::table::{Action, AppliedPolicy, Decision, Matched};
use meshgate_core::template::{RequestVariables, Variable, Variables};
use meshgate_http::{RawTarget, h1};
use parking_lot::Mutex;

use super::hooks::Hooks;
use super::rules::Planned;
use super::upstream::UpstreamSettings;
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::authentication::{Identity, VerifiedToken};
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
    /// The steps for all traffic of the Gateway.
    pub gateway_plan: Option<&'a GatewayPlan>,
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
    /// The settings for balancing and failover.
    pub upstream: UpstreamSettings<'a>,
    /// What authentication filters have found out about the client.
    pub identity: Identity,
    /// The local reply has the body of an authorization service, which error pages treat like a backend's.
    pub relays_denial: bool,
    /// An AuthorizationPolicy of the Gateway has denied the request.
    pub is_denied_by_gateway: bool,
    /// The Gateway's AuthorizationPolicy that has decided about it.
    pub gateway_policy: Option<Arc<Key>>,
    /// The index of the backend, if the short path has chosen it.
    pub chosen_backend: Option<usize>,
    /// The token with which the short path has admitted the request. It may have expired since the pod got the request.
    pub verified_token: Option<Arc<VerifiedToken>>,
    /// What the steps so far have decided.
    pub progress: Progress<'a>,
    /// For a subrequest, the policies that have admitted the client's request already.
    pub(super) passed_policies: &'a [AppliedPolicy],
    /// The request goes to the rule's fallback instead of the chosen backend.
    pub(super) uses_fallback: bool,
    /// The rule's own mirrors have had their copy, because the request was sent to an earlier backend.
    pub is_mirrored: bool,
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
    /// The credentials that only access filters may see.
    pub(super) withheld: Withheld,
    /// The target without them, once they are removed.
    pub(super) redacted_target: Option<Box<RedactedTarget>>,
    /// The headers that had those credentials, if another route's restrictions may still need them.
    pub(super) removed_credentials: Option<Box<HeaderMap>>,
    /// Never locked: the mutex only makes the request `Sync`.
    body: Mutex<ClientBody>,
}

impl<'a> FilteredRequest<'a> {
    /// A request without a body that no filter has seen yet.
    pub(crate) fn new(routed: Routed<'a>, parts: &'a mut request::Parts) -> Self {
        FilteredRequest {
            routed,
            parts,
            hooks: Hooks::new(routed.connection),
            permit: None,
            upstream: UpstreamSettings::default(),
            identity: Identity::default(),
            relays_denial: false,
            is_denied_by_gateway: false,
            gateway_policy: None,
            chosen_backend: None,
            verified_token: None,
            progress: Progress::default(),
            passed_policies: &[],
            uses_fallback: false,
            is_mirrored: false,
            rewritten_path: None,
            rewritten_query: None,
            planned: None,
            set_variables: Vec::new(),
            password_accepted: None,
            withheld: Withheld::default(),
            redacted_target: None,
            removed_credentials: None,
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

    /// Whether the plan has to run. Listener filters and request rules can leave work for a rule without steps.
    pub(super) fn has_steps(&self) -> bool {
        self.routed.matched.action.has_steps()
            || self.planned.is_some()
            || self.progress.is_pending()
            || !self.withheld.is_empty()
    }

    /// The rule that will serve the request. A listener filter runs before that rule is chosen.
    pub(super) fn serving_rule(&self) -> &'a Action {
        let Routed { connection, view, canonical, matched, .. } = self.routed;
        match (matched.route.kind == Kind::Gateway).then(|| connection.route(&view.table, canonical, self.parts)) {
            Some(Decision::Rule(later)) => later.action,
            _ => matched.action,
        }
    }

    /// The filters of the rule.
    pub(super) fn rule(&self) -> &'a [Filter] {
        &self.routed.matched.action.filters
    }

    /// The values for a filter's templates. They have the request's credentials until it is admitted or refused.
    pub(crate) fn variables(&self) -> RequestVariables<'_> {
        let variables = self.variables_with_whole_query();
        self.redacted_target.as_ref().map_or(variables, |target| target.apply(variables))
    }

    /// The same with the credentials in the query, for values that do not leave the proxy.
    pub(super) fn variables_with_whole_query(&self) -> RequestVariables<'_> {
        let Routed { connection, canonical, matched, .. } = self.routed;
        RequestVariables { set: &self.set_variables, ..variables_of(connection, canonical, self.parts, matched.route) }
    }

    /// A copy without the credentials that access filters have yet to check, if the rule has any.
    pub(super) fn redact(&self) -> Option<RedactedRequest> {
        RedactedRequest::new(self.routed.matched.action.reserved(), &self.variables())
    }

    /// The values for templates, from the result of [`Self::redact`].
    pub(super) fn redacted_variables<'r>(&'r self, redacted: Option<&'r RedactedRequest>) -> RequestVariables<'r> {
        let mut variables = self.variables();
        variables.set = self.planned.as_ref().and_then(|planned| planned.redacted_variables()).unwrap_or(variables.set);
        redacted.map_or(variables, |redacted| redacted.apply(variables))
    }

    /// Expands templates without those credentials.
    pub(super) fn expand_redacted<T>(&self, expand: impl FnOnce(RequestVariables<'_>) -> T) -> T {
        expand(self.redacted_variables(self.redact().as_ref()))
    }

    /// Lets the pod have a header that an earlier filter has withheld.
    pub(super) fn keep_header(&mut self, name: &HeaderName) {
        self.withheld.keep_header(name);
    }

    /// Marks a query parameter as a credential for the gateway. Later access filters still see it, but the pod does not.
    pub(super) fn remove_query_parameter(&mut self, name: &str) {
        self.withheld.add_parameter(name);
    }

    /// Replaces query parameters, however the client has escaped their names.
    pub(super) fn set_query_parameters(&mut self, parameters: &[(String, String)]) {
        if parameters.is_empty() {
            return;
        }
        let mut replaced = Withheld::default();
        parameters.iter().for_each(|(name, _)| replaced.add_parameter(name));
        let query = self.rewritten_query.as_ref().or(self.routed.canonical.query.as_ref()).map_or("", String::as_str);
        let rest = replaced.strip_query(query.as_bytes());
        let rest = rest.map_or_else(|| query.to_owned(), |rest| String::from_utf8_lossy(&rest).into_owned());
        self.rewritten_query = Some(form_urlencoded::Serializer::for_suffix(rest, 0).extend_pairs(parameters).finish());
    }

    /// The path and query as they were matched.
    pub(super) fn normalized_target(&self) -> String {
        path_and_query(self.variables().canonical)
    }

    /// The path and query as the client sent them. After [`Self::finish_head`], only a rule with error pages has them.
    pub(crate) fn sent_target(&self) -> Vec<u8> {
        self.variables().value(&Variable::RequestUri).into_owned()
    }

    /// Puts the final target into the head: normalized in the URI, which policies inspect, and as the client spelled it
    /// in a [`RawTarget`].
    pub(super) fn finish_head(&mut self) -> Result<(), LocalReply> {
        let (canonical, rewritten) = (self.routed.canonical, self.rewritten_path.take());
        let path = rewritten.as_deref().unwrap_or(&canonical.path);
        // An absolute form without a path (`http://a?x`) has the path `/`, which was not written.
        let is_normal = |sent: &PathAndQuery| {
            sent.as_str().starts_with(path) && sent.path() == path && sent.query() == canonical.query.as_deref()
        };
        let is_final = self.rewritten_query.is_none()
            && self.parts.extensions.get::<RawTarget>().is_none()
            && self.parts.uri.path_and_query().is_some_and(is_normal);
        if !is_final && self.progress.error_pages().is_some() {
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

impl Request for FilteredRequest<'_> {
    fn parts(&self) -> &request::Parts {
        self.parts
    }

    fn canonical(&self) -> &Canonical {
        self.routed.canonical
    }

    fn client(&self) -> Option<IpAddr> {
        Some(self.routed.connection.client_address(&self.parts.headers))
    }

    fn has_tls(&self) -> bool {
        self.routed.connection.tls
    }

    fn is_secure(&self) -> bool {
        self.routed.connection.is_secure(&self.parts.headers)
    }

    fn has_https_listener(&self) -> bool {
        self.routed.view.table.serves_https(&self.routed.connection.gateway, &self.routed.canonical.host)
    }

    fn is_from_mesh(&self) -> bool {
        self.routed.connection.gateway.kind == Kind::Frontend
    }

    fn public_port(&self) -> u16 {
        self.routed.connection.public_port(&self.parts.headers)
    }

    fn declared_length(&self) -> u64 {
        self.routed.declared_length
    }

    fn evaluated_rules(&self) -> Option<&Plan<'_>> {
        self.planned.as_ref().map(|planned| &planned.plan)
    }

    fn has_valid_password(&self) -> bool {
        self.password_accepted == Some(true)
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

/// The normalized request target.
pub(super) fn path_and_query(Canonical { path, query, .. }: &Canonical) -> String {
    query.as_ref().map_or_else(|| path.clone(), |query| format!("{path}?{query}"))
}

/// Replaces the client's path if it is not a spelling of `path`, as after a rewrite or the removal of dot segments.
fn with_path(raw: RawTarget, path: &str) -> Option<RawTarget> {
    match raw.split() {
        // Servers that split the request line as Latin-1 text take these two bytes for spaces, and would drop them.
        (sent, _) if is_spelling_of(sent, path) && !matches!(sent.last(), Some(0x85 | 0xa0)) => Some(raw),
        (_, query) => RawTarget::new([path.as_bytes(), query].concat().into()),
    }
}
