//! Handles requests on a captured connection whose Service's routes have changed since it was accepted.

use std::sync::Arc;

use meshgate_core::snapshot::Kind;
use meshgate_core::table::{OwnedMatch, Table};

use crate::proxy::state::context::ConnectionInfo;

/// Returns the connection as it would be accepted under the current table. If no route applies to the client any more,
/// also returns a rule that passes the request straight to the Service.
///
/// Such connections are being closed, but a request may arrive first.
pub(super) fn refresh(table: &Table, connection: Arc<ConnectionInfo>) -> (Arc<ConnectionInfo>, Option<OwnedMatch>) {
    let is_captured = connection.gateway.kind == Kind::Frontend;
    if !is_captured || table.has_frontend(&connection.gateway, connection.port) {
        return (connection, None);
    }
    match table.frontend(connection.dialled, connection.client.ip()) {
        Some(bind) => (Arc::new(ConnectionInfo { gateway: bind.gateway, ..ConnectionInfo::clone(&connection) }), None),
        None => {
            let passing = table.passing(connection.dialled);
            (connection, passing)
        }
    }
}
