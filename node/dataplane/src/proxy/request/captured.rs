//! Requests on captured connections that outlive the routes which they were accepted by.

use std::sync::Arc;

use meshgate_core::snapshot::Kind;
use meshgate_core::table::{OwnedMatch, Table};

use crate::proxy::state::context::ConnectionInfo;

/// The connection as it would be accepted now, where its Service had other routes then. With nobody's routes left
/// for its client, the request goes to the Service as without a mesh.
///
/// Such connections are being closed; a request may be on its way before that is done.
pub fn now(table: &Table, connection: Arc<ConnectionInfo>) -> (Arc<ConnectionInfo>, Option<OwnedMatch>) {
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
