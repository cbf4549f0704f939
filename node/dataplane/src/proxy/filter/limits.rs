//! Limits each client's request rate and concurrency (an Ingress's `limit-*` annotations).

use meshgate_core::snapshot::ClientLimits;

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};

pub(super) async fn apply(limits: &ClientLimits, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Routed { local, connection, matched, traffic, .. } = request.routed;
    let (context, client) = (local.context(), connection.client_address(&request.parts.headers));
    let taken = context.used.take(limits, matched.route, client, context.clock.now());
    request.permit = taken.map_err(|_| {
        let (mut reply, status) =
            (local_reply::CLIENT_LIMITED, traffic.and_then(|traffic| traffic.limit_status(limits)));
        reply.status = status.and_then(|status| status.try_into().ok()).unwrap_or(reply.status);
        reply
    })?;
    Ok(())
}
