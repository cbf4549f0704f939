//! What becomes of a request: an answer of our own, or a request for a Service's port.

use http::uri::PathAndQuery;
use http::{HeaderMap, Uri, Version, request};
use meshgate_core::balance::choose_backend;
use meshgate_core::filter::{self, RedirectContext};
use meshgate_core::sanitize::Canonical;
use meshgate_core::session::Session;
use meshgate_core::snapshot::{Backend, BackendTarget, Filter};
use meshgate_core::table::{Action, Decision, Matched, RequestHead, ServicePort, Table};

use super::answer::{self, Answer};
use super::context::ConnectionInfo;

/// What is done with a request that a rule matched.
pub enum Plan<'t> {
    /// Answered here.
    Answer(Answer),
    /// Sent to one of the port's endpoints.
    Forward(Choice<'t>),
}

/// A rule's backend and what it leads to.
#[derive(Clone, Copy)]
pub struct Choice<'t> {
    /// The port of the backend's Service.
    pub port: &'t ServicePort,
    /// The backend.
    pub backend: &'t Backend,
    /// Its place among the rule's backends.
    pub index: usize,
}

/// Asks the table.
pub fn decide<'t>(
    table: &'t Table,
    connection: &ConnectionInfo,
    canonical: &Canonical,
    parts: &request::Parts,
) -> Decision<'t> {
    let head = RequestHead {
        host: &canonical.host,
        path: &canonical.path,
        query: canonical.query.as_deref(),
        method: &parts.method,
        headers: &parts.headers,
        sni: connection.sni.as_deref(),
        verified: connection.certificate.as_ref().map(|certificate| &*certificate.trust),
    };
    table.decide(&connection.gateway, connection.port, &head)
}

/// Executes the rule up to the choice of a Service, and makes `parts` what will be sent.
pub fn execute<'t>(
    table: &'t Table,
    connection: &ConnectionInfo,
    canonical: &Canonical,
    matched: &Matched<'t>,
    session: Option<&Session>,
    parts: &mut request::Parts,
) -> Plan<'t> {
    let action = matched.action;
    if action.broken {
        return Plan::Answer(answer::RULE_BROKEN);
    }
    if let Some(redirect) = redirect(connection, canonical, matched, &action.filters, &parts.headers) {
        return Plan::Answer(redirect);
    }
    let Some((index, backend)) = choose(table, action, session) else { return Plan::Answer(answer::NO_BACKEND) };
    let BackendTarget::Service { service, port } = &backend.target else {
        return Plan::Answer(answer::BACKEND_INVALID);
    };
    let Some(port) = table.service(service, *port) else { return Plan::Answer(answer::BACKEND_INVALID) };
    // Filters of a backend hold for what would go there (HTTPBackendRef.filters).
    if let Some(redirect) = redirect(connection, canonical, matched, &backend.filters, &parts.headers) {
        return Plan::Answer(redirect);
    }
    let cors = filter::cors(&backend.filters);
    if let Some(headers) = cors.and_then(|cors| filter::preflight(cors, &parts.method, &parts.headers)) {
        return Plan::Answer(Answer::preflight(headers));
    }
    match rewrite(canonical, matched, backend, parts) {
        Ok(()) => Plan::Forward(Choice { port, backend, index }),
        Err(answer) => Plan::Answer(*answer),
    }
}

/// The backend that the client's session belongs to, else one by weight.
fn choose<'t>(table: &Table, action: &'t Action, session: Option<&Session>) -> Option<(usize, &'t Backend)> {
    if let Some(index) = session.and_then(|session| session.backend(&action.backends, table)) {
        return Some((index, action.backends.get(index)?));
    }
    match action.backends.as_slice() {
        [only] if only.weight > 0 => Some((0, only)),
        several => {
            let index = choose_backend(several, rand::random())?;
            Some((index, several.get(index)?))
        }
    }
}

fn redirect(
    connection: &ConnectionInfo,
    canonical: &Canonical,
    matched: &Matched<'_>,
    filters: &[Filter],
    headers: &HeaderMap,
) -> Option<Answer> {
    let redirect = filter::redirect(filters, || connection.is_secure(headers))?;
    let context = RedirectContext {
        scheme: connection.scheme(headers),
        host: &canonical.host,
        listener_port: connection.public_port(headers),
        path: &canonical.path,
        query: canonical.query.as_deref(),
        matched: matched.path(),
    };
    Some(Answer::redirect(redirect.status, &filter::redirect_location(redirect, &context)))
}

/// Applies the request's filters: of the rule, then of the backend. Fails where the result is no address to ask a pod for.
fn rewrite(
    canonical: &Canonical,
    matched: &Matched<'_>,
    backend: &Backend,
    parts: &mut request::Parts,
) -> Result<(), Box<Answer>> {
    let mut path: Option<String> = None;
    for filters in [&*matched.action.filters, &backend.filters] {
        if filters.is_empty() {
            continue;
        }
        let before = path.as_deref().unwrap_or(&canonical.path);
        let rewritten = filter::apply_request(filters, before, matched.path(), &mut parts.headers);
        path = rewritten.map_err(answer::refused)?.or(path);
    }
    parts.uri = address(canonical, path, std::mem::take(&mut parts.uri)).ok_or(answer::RULE_BROKEN)?;
    parts.version = Version::HTTP_11;
    Ok(())
}

/// The address in origin form. What the client sent is used where it is the same: in an absolute
/// form without a path (`http://a?x`), there is a path (`/`) that was never written.
fn address(canonical: &Canonical, path: Option<String>, sent: Uri) -> Option<Uri> {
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
