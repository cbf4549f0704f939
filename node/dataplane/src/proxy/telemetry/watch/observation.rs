//! What a request, connection or flow tells the watchers about itself.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meshgate_core::snapshot::{Backend, BackendTarget, Key, Kind};
use meshgate_core::table::{Denial, EgressVerdict, OwnedMatch, Table};
use meshgate_core::traffic_filter::Outcome;
use meshgate_proto::admin as pb;

use crate::proxy::reason::{DENIED_BY_PEER, DIRECT_RESPONSE};
use crate::proxy::telemetry::access_log::policy_name;
use crate::proxy::telemetry::access_log::{LogOutcome, pod_of, reporter, text, timestamp};
use crate::proxy::telemetry::mesh_metrics::{account_of, gateway_name};
use crate::proxy::telemetry::metrics::{Via, backend_name};

/// The moment that is observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// An HTTP request has ended.
    Request,
    /// A connection or flow has reached its pod.
    Opened,
    /// A connection or flow has ended after it reached its pod.
    Closed,
    /// A connection or flow has ended without reaching a pod.
    NeverOpened,
    /// EgressPolicies have decided about a connection or flow that leaves the cluster. Nothing more is seen of it.
    Egress(EgressVerdict),
}

impl Stage {
    /// Whether EgressPolicies have let the traffic out of the cluster.
    pub(super) fn has_left_cluster(self) -> bool {
        matches!(self, Stage::Egress(EgressVerdict::Allowed | EgressVerdict::Audited))
    }
}

/// A request, connection or flow. Fields have the meanings of the access log's, with times in nanoseconds.
#[derive(Clone, Copy)]
pub(crate) struct Observation<'a> {
    pub stage: Stage,
    /// The reading of the data plane's clock.
    pub now: u64,
    pub kind: &'static str,
    pub protocol: &'static str,
    /// The Gateway or Service that the client dialled, and its port.
    pub gateway: &'a Key,
    pub port: u16,
    pub rule: Option<&'a OwnedMatch>,
    /// The index of the rule's backend.
    pub backend: Option<usize>,
    pub method: &'a str,
    /// The requested host, or a connection's server name.
    pub host: &'a str,
    pub path: &'a str,
    pub status: u16,
    pub reason: &'static str,
    /// The policy that allowed or denied it.
    pub policy: Option<&'a Key>,
    /// Whether it counts as an error.
    pub failed: bool,
    pub duration: u64,
    pub first_byte: u64,
    pub request_bytes: u64,
    pub response_bytes: u64,
    pub retries: u32,
    pub client: IpAddr,
    pub endpoint: Option<SocketAddr>,
    pub endpoint_pod: Option<&'a str>,
    pub endpoint_node: Option<&'a Arc<str>>,
    pub via: Option<Via>,
}

/// The backend with this index in a rule.
pub(super) fn backend_of(rule: Option<&OwnedMatch>, index: Option<usize>) -> Option<&Backend> {
    rule?.matched().action.backends.get(index?)
}

/// The Service that traffic goes to: that of its backend or, without a route, the one that the client dialled.
pub(super) fn service_of<'a>(gateway: &'a Key, backend: Option<&'a Backend>) -> Option<&'a Key> {
    match backend.map(|backend| &backend.target) {
        Some(BackendTarget::Service { service, .. }) => Some(service),
        Some(BackendTarget::External(target)) => target.service.as_ref(),
        Some(BackendTarget::Invalid { .. }) => None,
        None => (gateway.kind == Kind::Service).then_some(gateway),
    }
}

impl Observation<'_> {
    /// The duration that top counts. `None` for the end of a connection that was counted when it opened.
    pub(super) fn latency(&self) -> Option<u64> {
        (self.stage != Stage::Closed).then_some(self.duration)
    }

    /// What top counts besides the duration.
    pub(super) fn outcomes(&self) -> pb::TrafficOutcomes {
        let denied = self.reason == DENIED_BY_PEER || Denial::named(self.reason).is_some();
        let is_client_error = (400..500).contains(&self.status);
        // A connection has no status, and that of a limit can be configured.
        let refused = denied
            || matches!(self.reason, "client_denied" | "client_limited" | "rate_limited")
            || is_client_error && self.via.is_none() && self.reason != DIRECT_RESPONSE;
        let via = self.via.filter(|_| !refused);
        let mut outcomes = pb::TrafficOutcomes::default();
        outcomes.known = 1;
        outcomes.successes = u64::from((100..300).contains(&self.status));
        outcomes.redirects = u64::from((300..400).contains(&self.status));
        outcomes.client_errors = u64::from(is_client_error);
        outcomes.server_errors = u64::from(self.status >= 500);
        outcomes.refused = u64::from(refused);
        outcomes.denied = u64::from(denied);
        outcomes.tunneled = u64::from(via == Some(Via::Tunnel));
        outcomes.local = u64::from(via == Some(Via::Local));
        outcomes.direct = u64::from(matches!(via, Some(Via::Direct | Via::Fallback)));
        outcomes
    }

    /// What the filter of the access log tests.
    pub(super) fn outcome(&self) -> Outcome<'_> {
        let mut outcome = Outcome::default();
        outcome.status = self.status;
        outcome.level = LogOutcome::by(self.reason, self.failed).level;
        outcome.method = self.method;
        outcome.duration = Duration::from_nanos(self.duration);
        outcome
    }

    pub(super) fn route(&self) -> Option<&Key> {
        self.rule.map(|rule| rule.matched().route)
    }

    /// The namespace of the route or, for traffic that leaves the cluster, of the EgressPolicy.
    pub(super) fn namespace(&self) -> Option<&str> {
        let owner = if matches!(self.stage, Stage::Egress(_)) { self.policy } else { self.route() };
        owner.map(|key| &*key.namespace)
    }

    pub(super) fn service(&self) -> Option<&Key> {
        service_of(self.gateway, backend_of(self.rule, self.backend))
    }

    /// The fields that the frozen event lacks.
    pub(super) fn details(&self) -> pb::TapEventDetails {
        let mut details = pb::TapEventDetails::default();
        details.policy_name = self.policy.map(policy_name).unwrap_or_default();
        if let Stage::Egress(verdict) = self.stage {
            verdict.name().clone_into(&mut details.egress);
        }
        details
    }

    /// Builds the event for a tap.
    pub(super) fn event(&self, node: &str, table: &Table) -> pb::TapEvent {
        // As in the access log, a request has the time of its arrival.
        let age = Duration::from_nanos(if self.stage == Stage::Request { self.duration } else { 0 });
        let now = SystemTime::now();
        let backend = match backend_of(self.rule, self.backend) {
            Some(backend) => Some(backend_name(backend)),
            None => self.service().map(|service| format!("{}/{}:{}", service.namespace, service.name, self.port)),
        };
        let route = self.route();
        pb::TapEvent {
            ts: timestamp(now.checked_sub(age).unwrap_or(now)),
            kind: self.kind.to_owned(),
            phase: if self.stage == Stage::Opened || self.stage.has_left_cluster() { "open" } else { "end" }.to_owned(),
            node: node.to_owned(),
            reporter: reporter(self.gateway).to_owned(),
            gateway: gateway_name(self.gateway),
            route: route.map(|route| format!("{}/{}", route.namespace, route.name)).unwrap_or_default(),
            route_kind: route.map_or("", |route| route.kind.name()).to_owned(),
            rule: self.rule.and_then(|rule| u32::try_from(rule.matched().rule()).ok()),
            backend: backend.unwrap_or_default(),
            method: text(self.method.as_bytes()),
            host: text(self.host.as_bytes()),
            path: text(self.path.as_bytes()),
            protocol: self.protocol.to_owned(),
            status: self.status.into(),
            reason: self.reason.to_owned(),
            dur_us: self.duration / 1_000,
            ttfb_us: self.first_byte / 1_000,
            req_bytes: self.request_bytes,
            resp_bytes: self.response_bytes,
            retries: self.retries,
            src_ip: self.client.to_string(),
            src_pod: pod_of(table, self.client).unwrap_or_default(),
            src_workload: account_of(table, self.client).unwrap_or_default(),
            dst: self.endpoint.map(|endpoint| endpoint.to_string()).unwrap_or_default(),
            dst_pod: self.endpoint_pod.unwrap_or_default().to_owned(),
            dst_workload: self.endpoint.and_then(|endpoint| account_of(table, endpoint.ip())).unwrap_or_default(),
            dst_node: self.endpoint_node.map(|node| node.to_string()).unwrap_or_default(),
            via: self.via.map_or("", Via::name).to_owned(),
        }
    }
}
