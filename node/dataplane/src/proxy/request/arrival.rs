//! A sanitized request that has no rule yet, and the routing decision.

use std::sync::Arc;

use http::{Version, request};
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::Kind;
use meshgate_core::table::{Decision, Matched, OwnedMatch};

use crate::proxy::filter::{self, Planned, Routed};
use crate::proxy::local_reply::LocalReply;
use crate::proxy::state::context::{ConnectionInfo, LocalState};
use crate::proxy::state::view::View;

/// The properties of a request that are known before it is routed.
#[derive(Clone, Copy)]
pub(super) struct Arrival<'a> {
    pub local: &'a Arc<LocalState>,
    pub connection: &'a Arc<ConnectionInfo>,
    pub view: &'a Arc<View>,
    pub canonical: &'a Canonical,
    /// The rule of a captured connection to which no route applies.
    pub passing: Option<&'a OwnedMatch>,
    /// The length that the client declared for its body, or 0.
    pub declared_length: u64,
}

impl<'a> Arrival<'a> {
    /// Finds the rule, and evaluates its request rules.
    pub(super) fn route(
        self,
        parts: &mut request::Parts,
    ) -> Result<(Matched<'a>, Option<Box<Planned<'a>>>), LocalReply> {
        let Arrival { connection, view, canonical, .. } = self;
        let mut decision = match self.passing {
            Some(passing) => Decision::Rule(passing.matched()),
            None => connection.route(&view.table, canonical, parts),
        };
        let planned = filter::steer(&view.table, connection, (canonical, parts), &mut decision);
        match decision {
            Decision::Rule(matched) => Ok((matched, planned)),
            Decision::Reject(status, reason) => {
                Err(filter::reject(&view.table, connection, (canonical, parts), (status, reason)))
            }
        }
    }

    /// The rule that holds the listener's policies, if it has any.
    pub(super) fn unrouted_rule(self) -> Option<Matched<'a>> {
        self.view.table.unrouted_rule(&self.connection.gateway, self.connection.port, &self.canonical.host)
    }

    /// The request under a rule.
    pub(super) fn routed(self, matched: &'a Matched<'a>, version: Version) -> Routed<'a> {
        let Arrival { local, connection, view, canonical, passing, declared_length } = self;
        Routed {
            local,
            connection,
            view,
            matched,
            canonical,
            gateway_plan: view.table.gateway_plan(&connection.gateway, matched.route),
            // Without a declared route, a pod is assumed to speak HTTP/2 if its client does.
            rpc: matched.route.kind == Kind::GrpcRoute
                || version == Version::HTTP_2 && (passing.is_some() || connection.gateway.is_implicit_frontend()),
            declared_length,
        }
    }
}
