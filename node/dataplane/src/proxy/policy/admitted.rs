//! The rules that have admitted a client's request.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::request;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::{Filter, Key};
use meshgate_core::table::{AdmittedTraffic, Denial, Matched, Table};

use super::gateway::OriginalTarget;
use crate::proxy::origin::is_captured;
use crate::proxy::state::authentication::{Identity, VerifiedCredential};
use crate::proxy::state::client_certificate::VerifiedCertificate;
use crate::proxy::state::context::ProxyContext;
use crate::proxy::state::request_origin::RequestOrigin;
use crate::proxy::state::view::View;

/// A request's own rule, and those of other routes that it had to pass.
#[derive(Clone, Copy)]
pub(crate) struct Admitted<'a> {
    pub matched: &'a Matched<'a>,
    pub canonical: &'a Canonical,
    /// The rules of the Services whose restrictions protect its backend.
    pub by_producers: &'a [AdmittedTraffic],
    pub identity: &'a Identity,
}

/// The same for traffic that is still open.
#[derive(Clone, Debug, Default)]
pub(crate) struct PassedRules {
    /// `None` for traffic without a route, and at the far end of the tunnel.
    pub own: Option<AdmittedTraffic>,
    /// It takes the place of `own` for a connection or flow from another process.
    pub earlier: Option<Arc<EarlierRule>>,
    pub by_producers: Vec<AdmittedTraffic>,
    pub credentials: Vec<VerifiedCredential>,
    pub certificate: Option<VerifiedCertificate>,
}

/// Names the rule that has admitted a connection or flow in an earlier process. Its route may be gone by now.
#[derive(Debug)]
pub(crate) struct EarlierRule {
    pub gateway: Key,
    pub port: u16,
    pub sni: Option<String>,
    pub listener: String,
    pub route: Key,
    pub client: IpAddr,
}

impl EarlierRule {
    fn refuses_now(&self, table: &Table) -> bool {
        // A rule that the table has made itself is in no route, and is found only by its port and name.
        let matched = table.connection(&self.gateway, self.port, self.sni.as_deref()).and_then(|found| found.route);
        matched.is_some_and(|matched| *matched.route == self.route && !matched.action.admits_connection(self.client))
            || table.route_refuses_connection(&self.route, &self.gateway, &self.listener, self.client)
    }

    fn has_passed(&self, table: &Table, frontend: &Key, port: u16) -> bool {
        self.port == port && self.gateway == *frontend || table.is_only_restricting_route(&self.route, frontend, port)
    }
}

impl RequestOrigin<'_> {
    /// Denies a request from the mesh, such as a mirror's, that has not passed the routes that protect a pod.
    pub(crate) fn check_producers(
        self,
        table: &Table,
        pod: SocketAddr,
        admitted: Option<Admitted<'_>>,
    ) -> Result<(), Denial> {
        let passed = admitted.map_or(&[][..], |admitted| admitted.by_producers);
        let has_passed = |(frontend, port)| {
            frontend == self.gateway && port == self.port()
                || admitted.is_some_and(|it| table.is_only_restricting_route(it.matched.route, frontend, port))
                || passed.iter().any(|rule| rule.has_passed(table, frontend, port))
        };
        if !is_captured(self.gateway) || table.restricting_frontends(pod).all(has_passed) {
            Ok(())
        } else {
            Err(Denial::Authorization)
        }
    }

    /// Whether the restrictions of a `newer` table refuse a request that has waited since `table` admitted it. The policies
    /// of its pod are left to the attempt.
    pub(crate) fn is_refused_since(
        self,
        context: &ProxyContext,
        (table, newer): (&Table, &View),
        admitted: Admitted<'_>,
        parts: &request::Parts,
    ) -> bool {
        if Arc::ptr_eq(table.judges_by(), newer.table.judges_by()) {
            return false;
        }
        let is_denied_by_gateway = !is_captured(self.gateway) && {
            let enters = newer.table.authorize_client(self.gateway, self.port(), self.client_address(parts));
            let target = OriginalTarget::from(admitted.canonical);
            target.ruling(&enters, &parts.method, parts.extensions.get(), Some(&parts.headers)).result().is_err()
        };
        let passed = self.passed_rules(table, Some(admitted), parts);
        let revocations = &context.policies.authentication.revocations;
        is_denied_by_gateway
            || passed.are_outdated(context, newer, None)
            || passed.certificate.is_some_and(|it| !it.is_trusted(&newer.table, revocations))
    }

    /// Records the rules for later checks.
    pub(crate) fn passed_rules(
        self,
        table: &Table,
        admitted: Option<Admitted<'_>>,
        parts: &request::Parts,
    ) -> PassedRules {
        let (Some(admitted), Some(connection)) = (admitted, self.connection) else { return PassedRules::default() };
        let own =
            table.admitted(self.gateway, connection.port, admitted.matched, connection.client_address(&parts.headers));
        PassedRules {
            own: Some(own.for_request(admitted.canonical, parts)),
            earlier: None,
            by_producers: admitted.by_producers.to_vec(),
            credentials: admitted.identity.credentials.clone(),
            certificate: admitted.identity.certificate.clone(),
        }
    }
}

impl PassedRules {
    /// Whether a restriction of `view` would have refused the traffic. `mesh_pod` is the destination of a mesh client.
    pub(super) fn are_outdated(&self, context: &ProxyContext, view: &View, mesh_pod: Option<SocketAddr>) -> bool {
        let table = &*view.table;
        let all = || self.own.iter().chain(&self.by_producers);
        let mut protecting = mesh_pod
            .filter(|_| self.own.is_some() || self.earlier.is_some())
            .into_iter()
            .flat_map(|pod| table.restricting_frontends(pod));
        let is_unlisted: &dyn Fn(&Filter) -> bool = &|filter| self.is_unlisted(context, view, filter);
        let has_secret = !self.credentials.is_empty();
        all().any(|rule| table.would_refuse(rule, has_secret.then_some(is_unlisted)))
            || self.earlier.as_ref().is_some_and(|rule| rule.refuses_now(table))
            || protecting.any(|(frontend, port)| {
                !all().any(|rule| rule.has_passed(table, frontend, port))
                    && self.earlier.as_ref().is_none_or(|rule| !rule.has_passed(table, frontend, port))
            })
    }

    /// Whether the client has shown credentials of a filter's kind, and the filter lists none of them.
    fn is_unlisted(&self, context: &ProxyContext, view: &View, filter: &Filter) -> bool {
        let keys = context.keys.as_deref();
        let is_listed = |credential: &VerifiedCredential| match (filter, credential) {
            (Filter::BasicAuth(auth), VerifiedCredential::Password(user)) => {
                Some(view.users(keys, auth).is_some_and(|users| users.contains(user)))
            }
            (Filter::ApiKeys(filter), VerifiedCredential::ApiKey(key)) => {
                let clients = view.authentication.clients(&view.table, keys, filter);
                Some(clients.is_some_and(|clients| clients.find(*key).is_some()))
            }
            _ => None,
        };
        let mut results = self.credentials.iter().filter_map(is_listed).peekable();
        results.peek().is_some() && !results.any(|is_listed| is_listed)
    }
}
