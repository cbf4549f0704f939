//! The `backend` of a RoutePolicy: load balancing, slow start, health checks, ejection, concurrency and standbys.

use std::time::Duration;

use meshgate_core::snapshot::{BackendSettings, Balancing, HealthCheck, Standby};
use meshgate_core::template::Template;

use super::fields::{self, HOST, LOCAL_TARGET};
use crate::translation::check::Checker;
use crate::translation::code;
use crate::translation::duration::bounded;
use crate::translation::pattern::{self, StringConstraints};
use crate::translation::spelling::is_close;
use crate::types::route_policy::{self as types, HashKey, LoadBalancing};

/// The name of a cookie or query parameter to hash.
const PARAMETER: StringConstraints = StringConstraints {
    test: |text| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)),
    max: types::MAX_TEXT,
    allowed: "letters, digits, '-', '_' and '.' are allowed",
};

/// The name of a header to hash. A template would read '_' in it as '-'.
const HEADER: StringConstraints = StringConstraints {
    test: |text| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'),
    max: types::MAX_TEXT,
    allowed: "letters, digits and '-' are allowed",
};

pub(super) fn settings(item: types::Backend, check: &mut Checker) -> BackendSettings {
    let field = |name: &str| format!("spec.backend.{name}");
    let ejection = item.ejection;
    let max_requests = item.max_requests_per_endpoint;
    BackendSettings {
        balancing: item.load_balancing.and_then(|item| balancing(&field("loadBalancing"), item, check)),
        slow_start: bounded(&field("slowStart"), item.slow_start.as_deref(), types::SLOW_START, check),
        health_check: item.health_check.map(|item| health_check(&field("healthCheck"), item, check)),
        eject_after: check.number(
            &field("ejection.consecutiveFailures"),
            ejection.consecutive_failures,
            types::EJECTION_FAILURES,
        ),
        eject_for: bounded(&field("ejection.duration"), ejection.duration.as_deref(), types::EJECTION_TIME, check),
        max_ejected_percent: check.number(&field("ejection.maxPercent"), ejection.max_percent, types::PERCENT),
        max_requests_per_endpoint: check.number(
            &field("maxRequestsPerEndpoint"),
            max_requests,
            types::REQUESTS_PER_ENDPOINT,
        ),
    }
}

pub(super) fn standbys(items: Vec<types::Standby>, check: &mut Checker) -> Vec<Standby> {
    check.count("spec.backend.standby", items.len(), 0, types::MAX_STANDBYS);
    let kinds = types::STANDBY_KINDS.map(|kind| (kind, kind));
    let mut standbys = Vec::new();
    for (index, item) in items.into_iter().enumerate() {
        let at = format!("spec.backend.standby[{index}]");
        let kind = check.choice(&format!("{at}.kind"), item.kind.as_deref(), &kinds).unwrap_or("Service");
        check.text(&format!("{at}.name"), &item.name, &pattern::OBJECT_NAME);
        check.optional(&format!("{at}.namespace"), item.namespace.as_deref(), &pattern::LABEL);
        standbys.push(Standby::new(kind.to_owned(), item.namespace, item.name));
    }
    standbys
}

fn balancing(at: &str, item: LoadBalancing, check: &mut Checker) -> Option<Balancing> {
    let types = types::BALANCING_TYPES.map(|name| (name, name));
    let kind = check.required_choice(&format!("{at}.type"), item.kind.as_deref(), &types)?;
    let field = format!("{at}.hashKey");
    check.set_only_with(&field, item.hash_key.is_some(), "type: ConsistentHash", kind == "ConsistentHash");
    Some(match kind {
        "LeastLoaded" => Balancing::LeastLoaded,
        "RoundRobin" => Balancing::RoundRobin,
        _ => Balancing::Hash { key: hash_key(&field, item.hash_key?, check)?, subset: 1 },
    })
}

fn hash_key(at: &str, key: HashKey, check: &mut Checker) -> Option<Template> {
    let variable = check.required_choice(&format!("{at}.type"), key.kind.as_deref(), &types::HASH_KEYS)?;
    let field = format!("{at}.name");
    check.set_only_with(&field, key.name.is_some(), "the types Header, Cookie and Query", variable.ends_with('_'));
    let is_header = variable == "http_";
    key.name.iter().for_each(|name| check.text(&field, name, if is_header { &HEADER } else { &PARAMETER }));
    let name = key.name.map(|name| if is_header { name.replace('-', "_") } else { name }).unwrap_or_default();
    // Every name that passes the checks above is valid in a template.
    Template::parse(&format!("${{{variable}{name}}}")).ok()
}

/// Returns `None` if the check is disabled.
fn health_check(at: &str, item: types::HealthCheck, check: &mut Checker) -> Option<HealthCheck> {
    let field = |name: &str| format!("{at}.{name}");
    check.optional(&field("path"), item.path.as_deref(), &LOCAL_TARGET);
    check.optional(&field("host"), item.host.as_deref(), &HOST);
    for (name, is_set) in [("host", item.host.is_some()), ("statuses", item.statuses.is_some())] {
        if is_set && item.path.is_none() {
            check.refuse(code::CONFLICT, &field(name), "needs path: without one, the check only opens a connection");
        }
    }
    let interval = bounded(&field("interval"), item.interval.as_deref(), types::HEALTH_INTERVAL, check);
    let interval = interval.unwrap_or(Duration::from_secs(5));
    let timeout = bounded(&field("timeout"), item.timeout.as_deref(), ["1ms", "1h"], check);
    if timeout.is_some_and(|timeout| timeout > interval) {
        check.refuse(code::CONFLICT, &field("timeout"), format!("must not be longer than interval, {interval:?}"));
    }
    let statuses = item.statuses.map(|items| fields::statuses(&field("statuses"), &items, types::MIN_STATUS, check));
    let health_check = HealthCheck {
        path: item.path,
        host: item.host,
        statuses: statuses.unwrap_or_else(|| Vec::from([200..=399])),
        interval,
        timeout: timeout.unwrap_or(interval.min(Duration::from_secs(2))),
        unhealthy_after: check
            .number(&field("unhealthyThreshold"), item.unhealthy_threshold, types::HEALTH_THRESHOLD)
            .unwrap_or(2),
        healthy_after: check
            .number(&field("healthyThreshold"), item.healthy_threshold, types::HEALTH_THRESHOLD)
            .unwrap_or(1),
    };
    if let Some(intended) = intended_grpc_path(&health_check) {
        let message = format!("is probed with a plain GET; for a gRPC health check, write {intended:?}");
        check.warn(code::VALUE, &field("path"), message);
    }
    item.enabled.unwrap_or(true).then_some(health_check)
}

/// The right spelling of a path that resembles that of a gRPC health check, but does not select one.
fn intended_grpc_path(health_check: &HealthCheck) -> Option<String> {
    const GRPC_PATH: &str = HealthCheck::GRPC_PATH;
    let target = health_check.path.as_deref().filter(|_| health_check.grpc_service().is_none())?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    if !is_close(path, GRPC_PATH) && !path.to_ascii_lowercase().contains("grpc.health.") {
        return None;
    }
    let in_path = path.strip_prefix(GRPC_PATH).and_then(|rest| rest.strip_prefix('/'));
    let in_query = query.split('&').next().and_then(|parameter| parameter.rsplit('=').next());
    let service = in_query.into_iter().chain(in_path).find(|name| !name.is_empty());
    Some(service.map_or_else(|| GRPC_PATH.to_owned(), |name| format!("{GRPC_PATH}?service={name}")))
}
