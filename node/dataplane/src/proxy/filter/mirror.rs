//! The `RequestMirror` filter: sends a copy of the request to another backend and ignores the response.
//!
//! The copy is sent in the background, so it never delays or fails the client's request. Copies are bounded in number
//! for each thread, and in time.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Uri, header, request};
use meshgate_core::sanitize::percent::escape;
use meshgate_core::snapshot::{BackendTarget, Filter, Mirror, MirrorRequest, Timeouts};
use meshgate_core::template::Variables;
use meshgate_http::replay::{self, Replay};

use super::hooks::OutgoingBody;
use super::request::{FilteredRequest, Routed};
use crate::proxy::upstream::forward::{DEFAULT_HEAD_TIMEOUT, positive};
use crate::proxy::upstream::retry::Purpose;
use crate::proxy::upstream::subrequest::{SendOptions, Subrequest, discard, send};

pub(super) fn apply<'a>(mirror: &'a Mirror, request: &mut FilteredRequest<'a>) {
    let is_of_rule =
        || request.rule().iter().any(|it| matches!(it, Filter::Mirror(own) if std::ptr::eq::<Mirror>(own, mirror)));
    if !(request.is_mirrored && is_of_rule()) && mirror.samples(rand::random()) {
        let routed = request.routed;
        let changes = mirror.request.as_deref().and_then(|wanted| Changes::of(wanted, &request.variables()));
        if changes.is_none() && mirror.request.is_some() {
            routed.local.context().metrics.mirrored("skipped");
            return;
        }
        request.hooks.on_request_body(move |parts, body| send_copy(routed, (&mirror.target, changes), parts, body));
    }
}

/// How one copy differs from its request.
struct Changes {
    host: HeaderValue,
    uri: Uri,
    has_body: bool,
}

impl Changes {
    /// Returns `None` if the host or the target is invalid for this request.
    fn of(request: &MirrorRequest, variables: &dyn Variables) -> Option<Self> {
        let target = request.target.expand(variables).filter(|target| target.starts_with(b"/"))?;
        let target = escape(&target, |byte| !byte.is_ascii_graphic() || b"#<>`\"".contains(&byte));
        let uri = Uri::try_from(&*target).ok()?;
        Some(Changes { host: request.host.header_value(variables)?, uri, has_body: request.body })
    }

    fn apply(self, head: &mut request::Parts) {
        // The client's spelling of the target no longer applies.
        head.extensions.remove::<meshgate_http::RawTarget>();
        head.uri = self.uri;
        head.headers.insert(header::HOST, self.host);
        if !self.has_body {
            for name in [header::CONTENT_LENGTH, header::EXPECT, header::TRAILER, header::TRANSFER_ENCODING] {
                head.headers.remove(name);
            }
        }
    }
}

fn send_copy(
    routed: Routed<'_>,
    (target, changes): (&BackendTarget, Option<Changes>),
    parts: &request::Parts,
    body: &mut OutgoingBody,
) {
    let local = Arc::clone(routed.local);
    let metrics = &local.context().metrics;
    if matches!(target, BackendTarget::Invalid { .. }) {
        return metrics.mirrored("invalid");
    }
    let Some(slot) = local.mirrors.try_acquire() else {
        return metrics.mirrored("skipped");
    };
    let body = changes.as_ref().is_none_or(|changes| changes.has_body).then(|| body.copy());
    let lagged = body.as_ref().map(|body| body.lagged());
    let mut parts = clone_head(parts);
    if let Some(changes) = changes {
        changes.apply(&mut parts);
    }
    let retained = &local.mirrors.retained;
    let subrequest = Subrequest {
        local: Arc::clone(&local),
        connection: Arc::clone(routed.connection),
        view: Arc::clone(routed.view),
        target: target.clone(),
        rpc: routed.rpc,
        parts,
        body: body.map_or_else(|| Replay::new(replay::empty(), retained), |body| Replay::new(body, retained)),
    };
    let timeout = timeout(routed.matched.action.timeouts());
    tokio::spawn(async move {
        let sent = async {
            match send(&subrequest, SendOptions::new(Purpose::Mirror, timeout)).await {
                Ok(response) => {
                    discard(response.body).await;
                    "sent"
                }
                Err(error) => error.mirror_outcome(),
            }
        };
        let outcome = tokio::time::timeout(timeout, sent).await.unwrap_or("timeout");
        local.context().metrics.mirrored(if lagged.is_some_and(|lagged| lagged()) { "lagged" } else { outcome });
        drop(slot);
    });
}

/// How long a copy may take.
fn timeout(timeouts: Timeouts) -> Duration {
    let rule = timeouts.request.or(timeouts.backend_request).and_then(positive);
    rule.unwrap_or(DEFAULT_HEAD_TIMEOUT).min(DEFAULT_HEAD_TIMEOUT)
}

/// Clones a request head with only the extensions that record its spelling.
fn clone_head(parts: &request::Parts) -> request::Parts {
    let mut request = http::Request::new(());
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = parts.uri.clone();
    *request.version_mut() = parts.version;
    *request.headers_mut() = parts.headers.clone();
    *request.extensions_mut() = meshgate_http::keep_spelling(&parts.extensions);
    request.into_parts().0
}
