//! The `backend` settings of a rule's policies, as they apply to one request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use http::{HeaderMap, HeaderValue, StatusCode, header};
use meshgate_core::balance::Balancer;
use meshgate_core::snapshot::{BackendSettings, BackendTarget, Key};
use meshgate_core::table::{Action, ServicePort};

use crate::proxy::local_reply::LocalReply;
use crate::proxy::state::context::ProxyContext;

/// The settings, with the results of their health check.
#[derive(Clone)]
pub(crate) struct BackendPolicy<'a> {
    settings: &'a BackendSettings,
    unhealthy: Option<Arc<[SocketAddr]>>,
}

impl<'a> BackendPolicy<'a> {
    /// Looks up the endpoints of the backend that fail the health check. `None` if the rule has no policies.
    #[inline]
    pub(crate) fn of(
        context: &ProxyContext,
        route: &Key,
        rule: &'a Action,
        target: &BackendTarget,
        endpoints: &ServicePort,
    ) -> Option<Self> {
        let settings = &rule.policies.as_ref()?.backend;
        let health = &context.policies.health;
        let unhealthy = match target {
            BackendTarget::Service { service, port } => health.unhealthy(service, *port, route.kind, rule),
            _ => None,
        };
        let policy = BackendPolicy { settings, unhealthy };
        if policy.unhealthy.is_some() && policy.balancer(context).are_all_unhealthy(endpoints) {
            health.metrics().ignored.inc();
        }
        Some(policy)
    }

    /// The balancer for these settings.
    pub(crate) fn balancer(&self, context: &ProxyContext) -> Balancer<'_> {
        let unix_time = || context.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
        Balancer::new(self.settings, self.unhealthy.as_deref().unwrap_or_default(), unix_time)
    }

    /// The most concurrent requests to one endpoint, if the policy replaces the peer's limit.
    pub(crate) fn limit(&self) -> Option<u32> {
        self.settings.max_requests_per_endpoint.map(|limit| if limit == 0 { u32::MAX } else { limit })
    }
}

/// The reply when every endpoint is at a policy's limit.
pub(super) fn endpoint_limit_reply() -> LocalReply {
    let text = "every endpoint of the backend is at the backend.maxRequestsPerEndpoint of the route's RoutePolicy; \
                nothing was sent to the backend, so it is safe to retry shortly";
    let headers = HeaderMap::from_iter([(header::RETRY_AFTER, HeaderValue::from_static("1"))]);
    let mut reply = LocalReply::error(StatusCode::SERVICE_UNAVAILABLE, "endpoint_limit", text);
    reply.headers = Some(Box::new(headers));
    reply
}
