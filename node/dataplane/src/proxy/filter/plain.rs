//! Runs the admission plan of a [plain rule](meshgate_core::table::Table::plain_rule) for a request that stays bytes.
//!
//! Core checks the steps as it does for any request, but sees no header except `Authorization`. Every refusal, and every
//! need that is not listed here, leaves the request to the long path.

mod edits;
mod token;

use std::net::IpAddr;
use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{HeaderValue, request};
use meshgate_core::admission::{GatewayPlan, Need, Phase, Progress, Request, Run};
use meshgate_core::balance::Strategy;
use meshgate_core::evaluate::Plan;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::{Balancing, Failover, Filter, Kind};
use meshgate_core::table::Matched;
use meshgate_http::h1::IndexedRequest;

use super::new_request_id;
use crate::proxy::state::authentication::VerifiedToken;
use crate::proxy::state::context::{ConnectionInfo, LocalState};
use crate::proxy::state::view::View;
pub(crate) use edits::EditBuffers;

/// What the steps of a rule do to one request.
pub(crate) struct PlainSteps<'a> {
    local: &'a LocalState,
    view: &'a View,
    connection: &'a ConnectionInfo,
    gateway: Option<&'a GatewayPlan>,
    matched: &'a Matched<'a>,
    request: &'a IndexedRequest,
    /// The request's method. It has only the header `Authorization`, and only if a filter reads that.
    parts: request::Parts,
    canonical: Canonical,
    body_length: u64,
    sets_ingress_headers: bool,
    removes_authorization: bool,
    /// The filters that change the request, in their order.
    of_request: Vec<&'a Filter>,
    /// The filters that change the response, in their order.
    of_response: Vec<&'a Filter>,
    /// The ID that the request is given.
    pub request_id: Option<HeaderValue>,
    /// The token that has admitted the request.
    pub token: Option<Arc<VerifiedToken>>,
    pub strategy: Option<Strategy>,
    pub failover: Option<&'a Failover>,
}

impl<'a> PlainSteps<'a> {
    /// Whether a request has any steps.
    #[inline]
    pub(crate) fn are_needed(connection: &ConnectionInfo, matched: &Matched<'_>) -> bool {
        matched.action.has_steps() || connection.canonical.generates_request_id
    }

    /// Runs the steps before the choice of a backend, for a request that the Gateway's AuthorizationPolicies allow.
    pub(crate) fn admit(
        local: &'a LocalState,
        view: &'a View,
        connection: &'a ConnectionInfo,
        matched: &'a Matched<'a>,
        request: &'a IndexedRequest,
    ) -> Option<Box<Self>> {
        let generates_id = connection.canonical.generates_request_id;
        // The long path replaces these IDs.
        if request.request_id().is_some_and(|sent| generates_id || sent.is_empty()) {
            return None;
        }
        // The edits expect names in lower case.
        let encoded = Some(request.encoded()).filter(|request| request.implicit.is_none())?;
        let mut steps = Box::new(PlainSteps {
            local,
            view,
            connection,
            gateway: view.table.gateway_plan(&connection.gateway, matched.route),
            matched,
            request,
            parts: http::Request::new(()).into_parts().0,
            canonical: Canonical {
                host: request.host().to_owned(),
                port: None,
                path: encoded.path.to_owned(),
                query: encoded.query.map(str::to_owned),
                upgrade: None,
                waits: false,
            },
            body_length: encoded.body_length as u64,
            sets_ingress_headers: false,
            removes_authorization: false,
            of_request: Vec::new(),
            of_response: Vec::new(),
            request_id: generates_id.then(new_request_id),
            token: None,
            strategy: None,
            failover: None,
        });
        steps.parts.method = encoded.method;
        if let Some(value) = encoded.authorization.filter(|_| matched.action.reserves_credentials()) {
            steps.parts.headers.insert(AUTHORIZATION, HeaderValue::from_bytes(value).ok()?);
        }
        steps.run(Phase::Admission)?;
        Some(steps)
    }

    /// Runs the remaining steps for the backend with this index, which must not be replaced by the rule's fallback.
    pub(crate) fn prepare(&mut self, backend: usize) -> Option<()> {
        self.run(Phase::Forwarding(backend))
    }

    fn run(&mut self, phase: Phase) -> Option<()> {
        let mut run = Run::new(&self.view.table, self.gateway, self.matched, phase, Progress::default());
        while let Some(need) = run.next_need(self).ok()? {
            match need {
                // The AuthorizationPolicies have decided without headers, so no identity header can change their verdict.
                Need::Authorization | Need::Reauthorization(_) => {}
                Need::Reserve(reserved) => self.reserve(reserved)?,
                Need::Token(jwt, token, rules) => self.authenticate(jwt, token.as_bytes(), rules)?,
                Need::Claims(rules) if self.token.as_ref().is_some_and(|token| token.claims.follow(rules)) => {}
                // The credential is removed with the other changes to the request.
                Need::RemoveCredentials => {}
                Need::RequestId if self.request.request_id().is_some() => {}
                Need::RequestId => _ = self.request_id.get_or_insert_with(new_request_id),
                Need::IngressHeaders if !self.request.has_ingress_header() => self.sets_ingress_headers = true,
                Need::Apply(filter) => self.add(filter)?,
                _ => return None,
            }
        }
        Some(())
    }

    fn add(&mut self, filter: &'a Filter) -> Option<()> {
        let has_defaults = matches!(self.of_response.first(), Some(Filter::ResponseDefaults(_)));
        match filter {
            // The body has the length that core has checked, and the fallback is not in use.
            Filter::BodySize(_) | Filter::Fallback(_) => {}
            Filter::Balancing(Balancing::RoundRobin) => self.strategy = Some(Strategy::RoundRobin),
            Filter::Failover(when) => self.failover = Some(when),
            Filter::RequestDefaults(_) | Filter::RequestHeaders(_) | Filter::Rewrite(_) => self.of_request.push(filter),
            // The long path restores a default header that a later filter has removed.
            Filter::ResponseHeaders(modifier) if has_defaults && !modifier.remove.is_empty() => return None,
            Filter::ResponseDefaults(_) if has_defaults => return None,
            Filter::ResponseDefaults(_) | Filter::ResponseHeaders(_) => self.of_response.push(filter),
            _ => return None,
        }
        Some(())
    }
}

impl Request for PlainSteps<'_> {
    fn parts(&self) -> &request::Parts {
        &self.parts
    }

    fn canonical(&self) -> &Canonical {
        &self.canonical
    }

    fn client(&self) -> Option<IpAddr> {
        Some(self.connection.client_address(&self.parts.headers))
    }

    fn has_tls(&self) -> bool {
        self.connection.tls
    }

    fn is_secure(&self) -> bool {
        self.connection.is_secure(&self.parts.headers)
    }

    fn is_from_mesh(&self) -> bool {
        self.connection.gateway.kind == Kind::Frontend
    }

    fn public_port(&self) -> u16 {
        self.connection.public_port(&self.parts.headers)
    }

    fn declared_length(&self) -> u64 {
        self.body_length
    }

    fn evaluated_rules(&self) -> Option<&Plan<'_>> {
        None
    }

    fn has_valid_password(&self) -> bool {
        false
    }
}
