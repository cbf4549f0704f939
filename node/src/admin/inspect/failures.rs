//! `ListRouteFailures`: the rules whose latest requests have failed, on whichever nodes.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use meshgate_core::snapshot::{Key, Kind};
use meshgate_proto::admin as pb;
use meshgate_proto::admin::failures_server::Failures;
use meshgate_wire::admin_messages::is_meant;
use tonic::{Request, Response};

use super::{Budget, InspectService, Inspector, MAX_RESPONSE_BYTES, NODE_FAILURES, Reply, by_node, encode};
use crate::admin::AdminContext;
use crate::admin::fan_out::NodeError;

/// The failures in a row from which a rule counts as failing.
const FAILING_AFTER: u64 = 3;

/// The most nodes that are named for one rule.
const MAX_NODES: usize = 10;

/// The rules that have failed recently on this node, unless their route has been edited or deleted since.
pub(super) fn of_node(context: &AdminContext, route: &str) -> pb::ListRouteFailuresResponse {
    let Some(applied) = context.current() else { return pb::ListRouteFailuresResponse::default() };
    let is_current = |key: &Key, generation: u64| match applied.snapshot.get(key) {
        // The implicit route of a Service is no resource.
        _ if key.kind == Kind::Service => true,
        Some(leaf) => generation == 0 || meshgate_wire::generation(&leaf.value) == Some(generation),
        None => false,
    };
    context.surroundings.route_failures(&|key, generation| is_meant(key, route) && is_current(key, generation))
}

pub(super) fn report(inspector: &Inspector, request: &pb::ListRouteFailuresRequest) -> pb::ListRouteFailuresResponse {
    let mut response = of_node(&inspector.state.context, &request.route);
    let is_for_service = |backend: &str| backend.rsplit_once(':').is_some_and(|(name, _)| name == request.service);
    response.failures.retain(|failure| request.service.is_empty() || is_for_service(&failure.backend));
    response
}

#[tonic::async_trait]
impl Failures for InspectService {
    async fn list_route_failures(
        &self,
        request: Request<pb::ListRouteFailuresRequest>,
    ) -> Reply<pb::ListRouteFailuresResponse> {
        Ok(Response::new(list(&self.for_request(&request), request.get_ref()).await))
    }
}

pub(super) async fn list(
    service: &InspectService,
    request: &pb::ListRouteFailuresRequest,
) -> pb::ListRouteFailuresResponse {
    let mut reports = service.fan_out.ask_each(service.state.gateways(), NODE_FAILURES, encode(request));
    let mut by_rule: BTreeMap<_, Vec<pb::RouteFailure>> = BTreeMap::new();
    let (mut budget, mut missing) = (Budget(MAX_RESPONSE_BYTES), Vec::new());
    while let Some((node, report)) = reports.next().await {
        let added = report.and_then(|report: pb::ListRouteFailuresResponse| {
            if !budget.take(&report.failures) {
                return Err(NodeError::TooLarge);
            }
            for mut failure in report.failures {
                failure.nodes = vec![node.to_string()];
                let rule = (failure.namespace.clone(), failure.name.clone(), failure.kind.clone(), failure.rule);
                by_rule.entry(rule).or_default().push(failure);
            }
            if report.missing.is_empty() { Ok(()) } else { Err(NodeError::TooLarge) }
        });
        missing.extend(added.err().map(|error| error.of(&node)));
    }
    let mut response = pb::ListRouteFailuresResponse::default();
    response.failures.extend(by_rule.into_values().filter_map(merge));
    response.missing = by_node(missing);
    response
}

/// Joins the nodes' reports about one rule. A node's failures count only if no node is known to have succeeded since,
/// because that node may simply have had no further request.
fn merge(mut reports: Vec<pb::RouteFailure>) -> Option<pb::RouteFailure> {
    let last_success = reports.iter().filter_map(|report| report.success_age_ms).min();
    reports.retain(|report| report.count > 0 && last_success.is_none_or(|age| report.age_ms <= age));
    let mut merged = reports.iter().min_by_key(|report| report.age_ms)?.clone();
    merged.count = reports.iter().fold(0, |sum, report| sum.saturating_add(report.count));
    merged.is_failing = merged.count >= FAILING_AFTER;
    merged.success_age_ms = None;
    merged.nodes = reports.into_iter().flat_map(|report| report.nodes).collect();
    merged.nodes.sort();
    merged.nodes.truncate(MAX_NODES);
    Some(merged)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: &str, count: u64, age_ms: u64, success_age_ms: Option<u64>) -> pb::RouteFailure {
        let mut report = pb::RouteFailure::default();
        report.nodes = vec![node.to_owned()];
        report.reason = format!("of {node}");
        (report.count, report.age_ms, report.success_age_ms) = (count, age_ms, success_age_ms);
        report
    }

    #[test]
    fn failures_that_are_spread_over_nodes_add_up() {
        let merged = merge(vec![report("b", 1, 30, None), report("a", 2, 20, Some(40))]).unwrap();
        assert_eq!((merged.count, merged.is_failing, merged.reason.as_str()), (3, true, "of a"));
        assert_eq!(merged.nodes, ["a", "b"]);
    }

    #[test]
    fn a_later_success_on_another_node_ends_the_failures() {
        assert_eq!(merge(vec![report("a", 9, 30, None), report("b", 0, 40, Some(10))]), None);
        let merged = merge(vec![report("a", 9, 30, None), report("b", 1, 5, Some(10))]).unwrap();
        assert_eq!((merged.count, merged.is_failing), (1, false));
    }
}
