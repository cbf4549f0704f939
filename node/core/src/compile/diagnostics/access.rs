//! The findings that only a whole routing table shows.

use super::codes;
use crate::object::{Finding, ObjectKind, ObjectRef};
use crate::table::{BypassKind, Table};

impl Table {
    /// Warnings about restrictions that clients can get around, and errors for moved hosts that nothing serves.
    pub fn analyze(&self) -> Vec<Finding> {
        let code = |kind| match kind {
            BypassKind::Path => codes::PATH_UNPROTECTED,
            BypassKind::IdentityHeader => codes::IDENTITY_FORGEABLE,
            BypassKind::NoClaims => codes::CLAIMS_UNVERIFIED,
            BypassKind::UnverifiedHeader => codes::IDENTITY_UNVERIFIED,
            BypassKind::LockedOut => codes::CLIENTS_LOCKED_OUT,
            BypassKind::CancelledException => codes::EXCEPTION_CANCELLED,
            BypassKind::NoPod => codes::AUTHORIZATION_UNUSED,
            BypassKind::WrongPort => codes::DENY_PORT_UNUSED,
            BypassKind::UnknownStandby => codes::STANDBY_UNKNOWN,
            BypassKind::PodAddress => codes::PODS_NOT_STRICT,
        };
        let unserved = self.moved_hosts_without_routes().map(|(class, gateway, host)| {
            let message = format!("spec.ingress.movedHosts: {gateway} has no route for {host}, so nothing serves it");
            codes::SUCCESSOR_NOT_FOUND.at(
                &ObjectRef::new(ObjectKind::IngressClass, "", &class.name),
                "spec.parameters",
                message,
            )
        });
        self.bypasses()
            .into_iter()
            .map(|it| code(it.kind).at(&it.object, it.field, it.message))
            .chain(unserved)
            .chain(self.gateways().flat_map(|gateway| super::node_sets::findings(self, gateway)))
            .collect()
    }
}
