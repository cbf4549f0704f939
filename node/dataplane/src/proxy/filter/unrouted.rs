//! Applies a Gateway's filters to a request that matches no route, as the default server of ingress-nginx does.

use http::{HeaderMap, StatusCode, request};
use meshgate_core::admission::check_unrouted;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::Filter;
use meshgate_core::table::Table;

use super::default_headers;
use super::request::variables_of;
use crate::proxy::local_reply::LocalReply;
use crate::proxy::state::context::ConnectionInfo;

/// The reply to a request that the table rejected. A 404 gets the default headers, and becomes 403 for a blocked client.
pub(crate) fn reject(
    table: &Table,
    connection: &ConnectionInfo,
    (canonical, parts): (&Canonical, &mut request::Parts),
    (status, reason): (StatusCode, &'static str),
) -> LocalReply {
    let mut reply = LocalReply::rejected(status, reason);
    if status != StatusCode::NOT_FOUND {
        return reply;
    }
    let Some(traffic) = table.gateway_traffic(&connection.gateway) else { return reply };
    // A default header may repeat it.
    if !traffic.omit_request_id {
        default_headers::add_request_id(&mut parts.headers);
    }
    let (variables, mut headers) = (variables_of(connection, canonical, parts, &connection.gateway), HeaderMap::new());
    if let Err(blocked) = check_unrouted(traffic, Some(variables.client), &parts.headers) {
        reply = blocked;
    }
    for filter in &traffic.filters {
        if let Filter::ResponseDefaults(defaults) = filter {
            let changes = default_headers::of_response(defaults, connection.tls, || variables);
            default_headers::set(&changes, &mut headers);
        }
    }
    // The reply's own headers describe its text.
    headers.remove(http::header::CONTENT_TYPE);
    reply.headers = Some(Box::new(headers));
    reply
}
