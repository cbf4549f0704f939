//! Limits each client's request rate and concurrency (an Ingress's `limit-*` annotations, and `maxConcurrentRequests`).

use http::StatusCode;
use meshgate_core::snapshot::ClientLimits;

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};

pub(super) fn charge(
    limits: &ClientLimits,
    status: StatusCode,
    request: &mut FilteredRequest<'_>,
) -> Result<(), LocalReply> {
    let Routed { local, connection, matched, .. } = request.routed;
    let context = local.context();
    let client = connection.client_address(&request.parts.headers);
    let charged = context.used.charge(limits, (matched.route, client), context.clock.now(), &mut request.permit);
    charged.map_err(|_| local_reply::CLIENT_LIMITED.with_status(status))
}
