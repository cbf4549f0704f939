//! Applies a Gateway's filters to a request that matches no route, as the default server of ingress-nginx does.

use http::{HeaderMap, StatusCode, request};
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::Filter;
use meshgate_core::table::Table;

use super::request::variables_of;
use super::{block, default_headers};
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
    for filter in &traffic.filters {
        match filter {
            Filter::Block(list) if list.blocks_client(variables.client) || list.blocks_headers(&parts.headers) => {
                reply = block::BLOCKED;
            }
            Filter::ResponseDefaults(defaults) => {
                let changes = default_headers::of_response(defaults, connection.tls, || variables);
                default_headers::set(&changes, &mut headers);
            }
            // The others concern a backend, or a body that is compressed.
            _ => {}
        }
    }
    // The reply's own headers describe its text.
    headers.remove(http::header::CONTENT_TYPE);
    reply.headers = Some(Box::new(headers));
    reply
}
