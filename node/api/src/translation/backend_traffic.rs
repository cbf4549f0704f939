//! Translates XBackendTrafficPolicy.

use std::time::Duration;

use meshgate_core::intent::BackendTrafficPolicy;
use meshgate_core::snapshot::RetryConstraint;

use super::backend_tls::whole_targets;
use super::check::Checker;
use super::code;
use super::duration::bounded;
use super::session::session;
use crate::types::experimental;

pub(super) fn policy(policy: experimental::BackendTrafficPolicy, check: &mut Checker) -> BackendTrafficPolicy {
    let spec = policy.spec;
    let mut invalid = Vec::new();
    let session = spec.session_persistence.map(|item| session("spec", item, &mut invalid, check));
    for (field, value) in invalid {
        check.refuse(code::VALUE, &format!("spec.{field}"), format!("{value} cannot be used in a cookie or header"));
    }
    let targets = whole_targets(spec.target_refs, check);
    BackendTrafficPolicy { targets, retry: spec.retry_constraint.map(|item| constraint(item, check)), session }
}

fn constraint(item: experimental::RetryConstraint, check: &mut Checker) -> RetryConstraint {
    let (budget, rate) = (item.budget, item.min_retry_rate);
    let field = |name: &str| format!("spec.retryConstraint.{name}");
    let interval = bounded(&field("budget.interval"), budget.interval.as_deref(), ["1s", "1h"], check);
    let min_interval = bounded(&field("minRetryRate.interval"), rate.interval.as_deref(), ["1ms", "1h"], check);
    RetryConstraint {
        percent: check.number(&field("budget.percent"), budget.percent, 0..=100).unwrap_or(20),
        interval: interval.unwrap_or(Duration::from_secs(10)),
        min_retries: check.number(&field("minRetryRate.count"), rate.count, 1..=1_000_000).unwrap_or(10),
        min_interval: min_interval.unwrap_or(Duration::from_secs(1)),
    }
}
