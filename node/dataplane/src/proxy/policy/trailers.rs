//! Filters a request's trailers for the policies of the pod that gets them. Some backends merge trailers into headers.

use std::sync::Arc;

use http::request;
use meshgate_core::sanitize::{Inspection, UnverifiedProxyHeaders};
use meshgate_core::snapshot::Transport;
use meshgate_core::table::{Endpoint, Table};
use meshgate_http::replay::TrailerFilter;

use super::authorization::{flow, origin};
use crate::proxy::state::context::ProxyContext;
use crate::proxy::state::request_origin::RequestOrigin;

/// How far a request's head was sanitized, if its trailers depend on the pod's policies. All other trailers are
/// sanitized in one fixed way, on both nodes.
pub(crate) fn head_inspection(table: &Table, parts: &request::Parts) -> Option<Inspection> {
    let of_implicit_route = parts.extensions.get::<UnverifiedProxyHeaders>().map(|mark| mark.inspection);
    of_implicit_route.or(table.has_header_policies().then_some(Inspection::Everything))
}

impl RequestOrigin<'_> {
    /// Sanitizes trailers for the policies that the endpoint has when the trailers arrive.
    pub(crate) fn trailer_filter(self, context: Arc<ProxyContext>, to: &Endpoint, head: Inspection) -> TrailerFilter {
        let gateway = self.gateway.clone();
        let client = self.client.ip();
        let address = to.address;
        let node = to.node.clone();
        Box::new(move |fields| {
            let table = context.table.load();
            let origin = origin(&context, &table, &gateway, client);
            let flow = flow(&context, &table, origin, (address, Transport::Tcp), node.as_deref());
            table.authorize(&flow, context.source).sanitize_trailers(fields, head);
        })
    }
}
