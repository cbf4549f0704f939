//! The `RequestMirror` filter: sends a copy of the request to another Service and ignores the response.
//!
//! The copy is sent in the background, so it never delays or fails the client's request. Copies are bounded in number
//! for each thread, and in time.

use std::sync::Arc;
use std::time::Duration;

use http::request;
use meshgate_core::snapshot::{BackendTarget, Mirror, Timeouts};
use meshgate_http::replay::Replay;

use super::hooks::OutgoingBody;
use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::LocalReply;
use crate::proxy::upstream::forward::{DEFAULT_HEAD_TIMEOUT, positive};
use crate::proxy::upstream::subrequest::{Subrequest, discard};

pub(super) async fn apply<'a>(mirror: &'a Mirror, request: &mut FilteredRequest<'a>) -> Result<(), LocalReply> {
    if mirror.samples(rand::random()) {
        let routed = request.routed;
        request.hooks.on_request_body(move |parts, body| send_copy(routed, &mirror.target, parts, body));
    }
    Ok(())
}

fn send_copy(routed: Routed<'_>, target: &BackendTarget, parts: &request::Parts, body: &mut OutgoingBody) {
    let local = Arc::clone(routed.local);
    let metrics = &local.context().metrics;
    let BackendTarget::Service { service, port } = target else {
        return metrics.mirrored("invalid");
    };
    let Some(slot) = local.mirrors.try_acquire() else {
        return metrics.mirrored("skipped");
    };
    let body = body.copy();
    let lagged = body.lagged();
    let subrequest = Subrequest {
        local: Arc::clone(&local),
        connection: Arc::clone(routed.connection),
        view: Arc::clone(routed.view),
        service: service.clone(),
        port: *port,
        rpc: routed.rpc,
        parts: clone_head(parts),
        body: Replay::new(body, &local.mirrors.retained),
    };
    let timeout = timeout(routed.matched.action.timeouts());
    tokio::spawn(async move {
        let sent = async {
            match subrequest.run().await {
                Ok((_, inner, _in_flight)) => {
                    discard(inner).await;
                    "sent"
                }
                Err(outcome) => outcome,
            }
        };
        let outcome = tokio::time::timeout(timeout, sent).await.unwrap_or("timeout");
        local.context().metrics.mirrored(if lagged() { "lagged" } else { outcome });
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
