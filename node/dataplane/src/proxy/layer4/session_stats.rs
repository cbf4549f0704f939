//! What a connection or flow reports: its metrics, its line in the access log, and its events for tap and top.

use std::net::SocketAddr;
use std::sync::Arc;

use meshgate_core::snapshot::Key;
use meshgate_core::table::{EgressRuling, EgressVerdict, OwnedMatch};
use meshgate_http::relay::RelayedBytes;
use meshgate_tunnel::StreamIdCell;
use prometheus_client::metrics::gauge::Gauge;

use super::protocol_label;
use super::session_info::SessionInfo;
use crate::proxy::reason::HANDED_OVER;
use crate::proxy::state::context::LocalState;
use crate::proxy::telemetry::access_log::{BodyBytes, LogOutcome, Record, pod_of, reporter, text, timestamp};
use crate::proxy::telemetry::mesh_metrics::{account_of, gateway_name};
use crate::proxy::telemetry::metrics::{OK, Via, ZoneCounters};
use crate::proxy::telemetry::route_failures::Ending;
use crate::proxy::telemetry::stream_metrics::StreamLabels;
use crate::proxy::telemetry::watch::{Observation, Stage};

/// The data for the metrics and the access log line of a session.
pub(super) struct SessionStats {
    pub(super) started: u64,
    pub(super) connected: u64,
    pub(super) moved: RelayedBytes,
    pub(super) reason: &'static str,
    pub(super) listener: String,
    pub(super) route: String,
    pub(super) rule: Option<OwnedMatch>,
    pub(super) backend: String,
    pub(super) backend_index: Option<usize>,
    /// The policy that has decided about the latest attempt.
    pub(super) policy: Option<Arc<Key>>,
    /// The outside host, if an EgressPolicy has decided.
    host: Option<Arc<str>>,
    egress: Option<EgressVerdict>,
    pub(super) via: Option<Via>,
    pub(super) dst: Option<SocketAddr>,
    pub(super) pod: Option<Arc<str>>,
    pub(super) node: Option<Arc<str>>,
    pub(super) zones: Option<Arc<ZoneCounters>>,
    pub(super) carriage: Option<StreamIdCell>,
    pub(super) retries: u32,
    pub(super) active: Option<Gauge>,
}

/// The default reason: the session was dropped before it finished.
pub(super) const CUT: &str = "cut";

/// Reasons that are not a failure of the mesh or of a backend.
const BENIGN_REASONS: [&str; 8] =
    [OK, CUT, HANDED_OVER, "client_denied", "client_gone", "idle", "no_route", "unanswered"];

impl SessionStats {
    pub(super) fn begin(now: u64) -> Self {
        SessionStats {
            started: now,
            connected: 0,
            moved: RelayedBytes::default(),
            reason: "no_route",
            listener: String::new(),
            route: String::new(),
            rule: None,
            backend: String::new(),
            backend_index: None,
            policy: None,
            host: None,
            egress: None,
            via: None,
            dst: None,
            pod: None,
            node: None,
            zones: None,
            carriage: None,
            retries: 0,
            active: None,
        }
    }

    /// Records the verdict on a connection or flow that leaves the cluster. The peer sees nothing more of it.
    pub(super) fn report_egress(local: &LocalState, info: &SessionInfo, reason: &'static str, ruling: EgressRuling) {
        let mut stats = SessionStats {
            reason,
            policy: Some(ruling.policy),
            host: ruling.host,
            egress: Some(ruling.verdict),
            via: (reason == OK).then_some(Via::Direct),
            dst: Some(info.dialled),
            ..SessionStats::begin(local.context().clock.now())
        };
        stats.end(local, info);
    }

    pub(super) fn end(&mut self, local: &LocalState, info: &SessionInfo) {
        let context = local.context();
        let ended = if self.connected == 0 { Stage::NeverOpened } else { Stage::Closed };
        self.observe(local, info, self.egress.map_or(ended, Stage::Egress));
        // Whatever ends it, a connection or flow has worked if its pod has responded.
        self.record_health(local, if self.moved.received > 0 || self.reason == "idle" { OK } else { self.reason });
        let gateway = gateway_name(&info.gateway);
        if context.access_log.on() {
            context.access_log.write_selected(
                Box::new(self.record(local, info, gateway.clone())),
                self.policy.take(),
                None,
                None,
            );
        }
        let (route, backend) = (std::mem::take(&mut self.route), std::mem::take(&mut self.backend));
        let labels = StreamLabels { gateway, route, backend, protocol: protocol_label(info.protocol) };
        context.metrics.streams.ended(labels, self.reason, self.moved);
        if let Some(zones) = self.zones.take() {
            zones.add(self.moved.sent, self.moved.received);
        }
        if let Some(active) = self.active.take() {
            active.dec();
        }
    }

    fn record_health(&self, local: &LocalState, reason: &'static str) {
        let end = Ending { status: 0, reason, failed: !BENIGN_REASONS.contains(&reason), backend: self.backend_index };
        self.rule.iter().for_each(|rule| local.context().metrics.failures.record(&rule.matched(), &end));
    }

    /// Passes the session to tap and top, if one is open.
    pub(super) fn observe(&self, local: &LocalState, info: &SessionInfo, stage: Stage) {
        if !local.recorder.interest().any() {
            return;
        }
        let now = local.context().clock.now();
        let reason = if stage == Stage::Opened { OK } else { self.reason };
        let seen = Observation {
            stage,
            now,
            kind: protocol_label(info.protocol),
            protocol: info.protocol.name(),
            gateway: &info.gateway,
            port: info.port,
            rule: self.rule.as_ref(),
            backend: self.backend_index,
            method: "",
            host: self.host.as_deref().or(info.sni.as_deref()).unwrap_or_default(),
            path: "",
            status: 0,
            reason,
            policy: self.policy.as_deref(),
            failed: !BENIGN_REASONS.contains(&reason),
            duration: now.saturating_sub(self.started),
            first_byte: self.connected.saturating_sub(self.started),
            request_bytes: self.moved.sent,
            response_bytes: self.moved.received,
            retries: self.retries,
            client: info.client.ip(),
            endpoint: self.dst,
            endpoint_pod: self.pod.as_deref(),
            endpoint_node: self.node.as_ref(),
            via: self.via,
        };
        local.recorder.record(&seen, true);
    }

    fn record(&self, local: &LocalState, info: &SessionInfo, gateway: String) -> Record {
        let context = local.context();
        let now = context.clock.now();
        let table = local.table();
        let head = table.head();
        let waited = if self.connected == 0 { 0 } else { self.connected.saturating_sub(self.started) / 1_000 };
        let sent = BodyBytes::default();
        sent.0.store(self.moved.sent, std::sync::atomic::Ordering::Relaxed);
        let mut judged = LogOutcome::by(self.reason, !BENIGN_REASONS.contains(&self.reason));
        if self.egress == Some(EgressVerdict::Audited) {
            judged.decision = EgressVerdict::Audited.name();
        }
        Record {
            ts: timestamp(context.clock.wall()),
            kind: protocol_label(info.protocol),
            node: Arc::clone(&context.node.0),
            reporter: reporter(&info.gateway),
            gateway,
            listener: self.listener.clone(),
            route: self.route.clone(),
            rule: self.rule.as_ref().map(|rule| rule.matched().rule()),
            backend: Some(self.backend.clone()).filter(|backend| !backend.is_empty()),
            method: String::new(),
            host: self.host.as_deref().unwrap_or_default().to_owned(),
            path: String::new(),
            status: 0,
            dur_us: now.saturating_sub(self.started) / 1_000,
            proxy_us: 0,
            upstream_us: waited,
            ttfb_us: waited,
            req_bytes: sent,
            resp_bytes: self.moved.received,
            retries: self.retries,
            src_ip: info.client.ip(),
            src_pod: pod_of(&table, info.client.ip()),
            src_workload: account_of(&table, info.client.ip()),
            client_cert: None,
            dst: self.dst,
            dst_pod: self.pod.clone(),
            dst_workload: self.dst.and_then(|dst| account_of(&table, dst.ip())),
            dst_node: self.node.clone(),
            via: self.via.map(Via::name),
            tunnel: self.carriage.clone(),
            protocol: info.protocol.name(),
            tls_version: info.tls_version,
            sni: info.sni.as_deref().map(|name| text(name.as_bytes())),
            reason: self.reason,
            judged,
            epoch: head.epoch,
            rev: head.rev,
            trace_id: None,
            span_id: None,
            user_agent: None,
        }
    }
}
