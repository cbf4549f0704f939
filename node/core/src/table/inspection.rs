//! Finds out what policies read of a client's requests on an implicit route.

use std::net::IpAddr;

use super::{Endpoint, Flow, Origin, Permission, Table};
use crate::header_name::is_covered;
use crate::sanitize::{Inspection, PROXY_HEADERS};
use crate::snapshot::{BackendTarget, Frontend, Key, Kind, RequestMatch, Transport};

impl Table {
    /// What the enforced policies and restricted routes read of a client's requests to a port of an implicit frontend. A
    /// request is sanitized before its endpoint is picked, so every endpoint counts.
    pub fn inspection(&self, frontend: &Key, port: u16, client: IpAddr) -> Inspection {
        let Some(Frontend { namespace, service, .. }) = Frontend::of(frontend) else { return Inspection::Everything };
        let route = Key::new(Kind::IMPLICIT_ROUTE, namespace, &format!("{service}:{port}"));
        let service = Key::new(Kind::Service, namespace, service);
        if self.has_producer_rules(frontend, port, &route, &BackendTarget::Service { service, port }) {
            return Inspection::Everything;
        }
        self.endpoint_permissions(frontend, port, client).map(|it| it.inspection()).fold(Inspection::Nothing, Ord::max)
    }

    /// The client's permission at each endpoint, if there are AuthorizationPolicies.
    fn endpoint_permissions(&self, frontend: &Key, port: u16, client: IpAddr) -> impl Iterator<Item = Permission> {
        let frontend = Frontend::of(frontend).filter(|_| self.mesh.policies.counts.authorization > 0);
        let port = frontend.and_then(|it| self.service(&Key::new(Kind::Service, it.namespace, it.service), port));
        port.into_iter()
            .flat_map(|port| &port.endpoints)
            .map(move |endpoint| self.endpoint_permission(endpoint, client))
    }

    fn endpoint_permission(&self, endpoint: &Endpoint, client: IpAddr) -> Permission {
        let flow = Flow {
            origin: Origin::Client(client),
            to: endpoint.address,
            transport: Transport::Tcp,
            node: endpoint.node.as_deref(),
            // A denial of egress would hide the conditions of a host-network pod that the client may reach.
            to_own_node: true,
        };
        self.authorize(&flow, None)
    }
}

impl Permission {
    /// What the conditions read of a request.
    pub fn inspection(&self) -> Inspection {
        let least = if self.depends_on_request() { Inspection::Requests } else { Inspection::Nothing };
        self.conditions().into_iter().map(|(condition, _)| needed_by(condition)).fold(least, Ord::max)
    }
}

fn needed_by(condition: &RequestMatch) -> Inspection {
    let mut headers = condition.headers.iter().chain(&condition.not_headers);
    if headers.any(|header| PROXY_HEADERS.iter().any(|pattern| is_covered(pattern, &header.name))) {
        Inspection::Everything
    } else if condition.paths.is_empty() && condition.not_paths.is_empty() {
        Inspection::Requests
    } else {
        Inspection::Paths
    }
}
