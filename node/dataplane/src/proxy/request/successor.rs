//! Hands a request at the address of an IngressClass to the Gateway that its host has moved to.

use std::sync::Arc;

use http::request;
use meshgate_core::table::Table;

use crate::proxy::state::client_certificate::ForwardedCertificate;
use crate::proxy::state::context::ConnectionInfo;

/// Returns the connection as the Gateway that serves the request sees it. The settings that describe the network in
/// front of the address, such as trusted proxies, stay those of the class.
pub(super) fn connection(table: &Table, own: Arc<ConnectionInfo>, parts: &request::Parts) -> Arc<ConnectionInfo> {
    let Some(successor) = table.successor_of(&own.gateway, own.port, parts, own.sni.as_deref()) else { return own };
    let mut connection = ConnectionInfo::clone(&own);
    if let Some(parameters) = table.parameters(&successor.gateway) {
        connection.canonical.hidden_dots = parameters.allow_hidden_dot_segments == Some(true);
        connection.logged = parameters.access_log.unwrap_or(true);
        if connection.forwarded_certificate.is_none() {
            connection.forwarded_certificate = ForwardedCertificate::new(parameters.forward_client_certificate);
        }
    }
    connection.canonical.generates_request_id = table.generates_request_id(&successor.gateway);
    connection.gateway = successor.gateway;
    connection.port = successor.port;
    connection.verdicts = Arc::default();
    Arc::new(connection)
}
