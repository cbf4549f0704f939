//! Somebody else says whether a request may go on.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue, Method, Request, StatusCode, header, request};
use meshgate_core::filter::sign_in;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::{BackendTarget, ExternalAuth, Filter, Key};
use meshgate_core::table::{Decision, RequestHead};
use meshgate_http::replay::Replay;

use crate::proxy::answer::{self, Answer};
use crate::proxy::forward::DEFAULT_HEAD_TIMEOUT;
use crate::proxy::handle::Served;
use crate::proxy::mirror::{Errand, discard};
use crate::proxy::plan::{self, Plan};

/// How long a request waits for the body of the answer, which nobody needs.
const REST_OF_ANSWER: Duration = Duration::from_millis(100);

/// Headers of a client's request that say something of its body.
const OF_BODY: [HeaderName; 6] = [
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::EXPECT,
    header::TRAILER,
    header::TRANSFER_ENCODING,
];

impl Served<'_> {
    /// Asks. Returns cookies for the client; the pod gets the headers that the filter names.
    pub(super) async fn is_let_in(
        &self,
        auth: &ExternalAuth,
        parts: &mut request::Parts,
    ) -> Result<Vec<HeaderValue>, Answer> {
        let mut question = self.question(auth, parts).ok_or(answer::RULE_BROKEN)?;
        let (service, port) = match &auth.target {
            Some(BackendTarget::Service { service, port }) => (service.clone(), *port),
            Some(BackendTarget::Invalid { .. }) => return Err(answer::AUTH_FAILED),
            None => self.on_own_host(&mut question).ok_or(answer::AUTH_FAILED)?,
        };
        let errand = Errand {
            local: Arc::clone(self.local),
            connection: Arc::clone(self.connection),
            view: Arc::clone(self.view),
            service,
            port,
            rpc: false,
            parts: question,
            body: Replay::new(meshgate_http::replay::empty(), &self.local.context().retained),
        };
        let answered = tokio::time::timeout(DEFAULT_HEAD_TIMEOUT, errand.run()).await;
        let Ok(Ok((told, body, _in_flight))) = answered else { return Err(answer::AUTH_FAILED) };
        // Its status says all. Read to its end, the connection can be used again.
        let _ = tokio::time::timeout(REST_OF_ANSWER, discard(body)).await;
        match told.status {
            status if status.is_success() => {
                for name in auth.headers.iter().filter_map(|name| HeaderName::try_from(name).ok()) {
                    // What the client says of itself does not count.
                    parts.headers.remove(&name);
                    for value in told.headers.get_all(&name) {
                        parts.headers.append(&name, value.clone());
                    }
                }
                Ok(told.headers.get_all(header::SET_COOKIE).iter().cloned().collect())
            }
            StatusCode::UNAUTHORIZED => Err(match &auth.sign_in {
                Some(template) => Answer::redirect(302, &self.sign_in(template, parts)),
                None => Answer::stranger(told.headers.get(header::WWW_AUTHENTICATE)),
            }),
            StatusCode::FORBIDDEN => Err(answer::AUTH_DENIED),
            _ => Err(answer::AUTH_FAILED),
        }
    }

    fn target(&self) -> String {
        let Canonical { path, query, .. } = &self.canonical;
        query.as_ref().map_or_else(|| path.clone(), |query| format!("{path}?{query}"))
    }

    fn host<'p>(&self, parts: &'p request::Parts) -> &'p str {
        parts.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
    }

    fn sign_in(&self, template: &str, parts: &request::Parts) -> String {
        sign_in(template, self.connection.scheme(&parts.headers), self.host(parts), &self.target())
    }

    /// The client's head without a body, with what ingress-nginx adds. `None`: the filter's address is none.
    fn question(&self, auth: &ExternalAuth, parts: &request::Parts) -> Option<request::Parts> {
        let (mut question, ()) = Request::new(()).into_parts();
        question.headers = parts.headers.clone();
        question.method = match &auth.method {
            Some(name) => Method::from_bytes(name.as_bytes()).ok()?,
            None => Method::GET,
        };
        question.uri = auth.path.parse().ok()?;
        let headers = &mut question.headers;
        OF_BODY.iter().for_each(|name| drop(headers.remove(name)));
        let (host, target) = (self.host(parts), self.target());
        let mut tell = |name, value: &str| -> Option<()> {
            headers.insert(HeaderName::from_static(name), HeaderValue::from_str(value).ok()?);
            Some(())
        };
        tell("x-original-url", &format!("{}://{host}{target}", self.connection.scheme(&parts.headers)))?;
        tell("x-original-method", parts.method.as_str())?;
        tell("x-auth-request-redirect", &target)?;
        if !auth.host.is_empty() {
            tell("host", &auth.host)?;
        }
        Some(question)
    }

    /// Whoever serves the question's path on the request's own host. Rules that ask somebody themselves are none:
    /// that might have no end. Nor are those of others, who could let everybody in.
    fn on_own_host(&self, question: &mut request::Parts) -> Option<(Key, u16)> {
        let (connection, table) = (self.connection, &self.view.table);
        let canonical = Canonical {
            host: self.canonical.host.clone(),
            port: self.canonical.port,
            path: question.uri.path().to_owned(),
            query: question.uri.query().map(str::to_owned),
            upgrade: None,
            waits: false,
        };
        let head = RequestHead {
            host: &canonical.host,
            path: &canonical.path,
            query: canonical.query.as_deref(),
            method: &question.method,
            headers: &question.headers,
            sni: connection.sni.as_deref(),
            verified: connection.certificate.as_ref().map(|certificate| &*certificate.trust),
        };
        let Decision::Rule(matched) = table.decide(&connection.gateway, connection.port, &head) else { return None };
        let asks = matched.action.filters.iter().any(|filter| matches!(filter, Filter::ExternalAuth(_)));
        if asks || !self.matched.trusts(&matched) {
            return None;
        }
        match plan::execute(table, connection, &canonical, &matched, None, question) {
            Plan::Forward(choice) => match &choice.backend.target {
                BackendTarget::Service { service, port } => Some((service.clone(), *port)),
                BackendTarget::Invalid { .. } => None,
            },
            Plan::Answer(_) => None,
        }
    }
}
