//! Output document of `explain`.

use meshgate_proto::admin as proto;
use serde::Serialize;

use super::{Head, ObjectName, Route, some};

/// Output of `explain`: how a request would be routed.
#[derive(Debug, PartialEq, Serialize)]
pub struct Explanation {
    /// The snapshot used; `null` offline.
    pub head: Option<Head>,
    /// The HTTP status, if every Gateway rejects the request before routing it.
    pub refused: Option<u32>,
    /// The reason for that rejection.
    pub reason: Option<String>,
    /// One entry for each Gateway port that has a listener for the host, the most specific host first.
    pub explained: Vec<Explained>,
    /// The client that was assumed, if a source or service account is given.
    pub client: Option<String>,
}

/// The routing decision of one Gateway port.
#[derive(Debug, PartialEq, Serialize)]
pub struct Explained {
    /// The Gateway.
    pub gateway: ObjectName,
    /// The port on which the request arrives.
    pub port: u32,
    /// The status of the local reply that the client gets; `null` if the request can reach a pod.
    pub status: Option<u32>,
    /// The reason for that local reply.
    pub reason: Option<String>,
    /// Matches of the host in the order in which they are tried.
    pub tried: Vec<Tried>,
    /// Endpoints of the rule's backends.
    pub endpoints: Vec<Endpoint>,
    /// Other local replies that the client can get.
    pub possible: Vec<PossibleReply>,
    /// `Gateway`, or `Service` if `gateway` names a Service whose routes handle the request.
    pub gateway_kind: String,
    /// The RoutePolicies and listener filters that cover the request, in the order in which they run.
    pub policies: Vec<AppliedPolicy>,
    /// The settings that result from them.
    pub settings: Vec<AppliedSetting>,
    /// The `Location` of a redirect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The `backend`, `host` and `path` of each rewrite.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rewrites: Vec<proto::RewrittenRequest>,
    /// Why the peer does not listen on the port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind_error: Option<String>,
}

/// A RoutePolicy, or an `ExternalAuth` filter of a listener.
#[derive(Debug, PartialEq, Serialize)]
pub struct AppliedPolicy {
    /// Such as `routepolicy/shop/login`. For the filter of a listener, the Gateway.
    pub object: String,
    /// What it is attached to: `listener filter`, `default`, `gateway`, `listener set`, `listener`, `route` or `rule`.
    pub scope: String,
    /// A summary of each restriction.
    pub restrictions: Vec<String>,
    /// Why it closes the route, if it does.
    pub problem: Option<String>,
}

/// The value that a setting has for the request.
#[derive(Debug, PartialEq, Serialize)]
pub struct AppliedSetting {
    /// Its field in a RoutePolicy, such as `timeouts.request`.
    pub name: String,
    /// Its value.
    pub value: String,
    /// The policy or route that it comes from.
    pub source: String,
    /// The policies whose value it overrides.
    pub overrides: Vec<String>,
}

impl Explained {
    /// Whether the request is forwarded or gets a local reply that is no error, whichever backend is chosen.
    pub fn succeeds(&self) -> bool {
        let shares = self.possible.iter().filter(|reply| reply.percent.is_some());
        self.bind_error.is_none()
            && self.status.into_iter().chain(shares.map(|reply| reply.status)).all(|status| status < 400)
    }

    /// Whether the request is rejected before any rule handles it, even if one matches.
    pub fn is_unrouted(&self) -> bool {
        matches!(self.reason.as_deref(), Some("misdirected" | "path_of_guarded"))
    }
}

/// A local reply that depends on chance, or on something that the configuration and the request do not show.
#[derive(Debug, PartialEq, Serialize)]
pub struct PossibleReply {
    /// The HTTP status.
    pub status: u32,
    /// The reason.
    pub reason: String,
    /// When the client gets it, such as `if the credentials are wrong`.
    pub condition: String,
    /// The percentage of requests that get it, if backend weights decide that.
    pub percent: Option<f64>,
}

/// The result of evaluating one match against the request.
#[derive(Debug, PartialEq, Serialize)]
pub struct Tried {
    /// The match.
    pub route: Route,
    /// `taken`, `later` (it also matches, but another takes precedence) or `lacks` (it does not match).
    pub verdict: String,
    /// The condition that the request fails: `path`, `method GET`, `header x-a`, `query a`.
    pub lacks: Option<String>,
}

/// An endpoint that may receive the request.
#[derive(Debug, PartialEq, Serialize)]
pub struct Endpoint {
    /// `name:port` of the backend's Service.
    pub backend: String,
    /// Address and port.
    pub address: String,
    /// Its node, if known.
    pub node: Option<String>,
    /// Its pod, if known.
    pub pod: Option<String>,
    /// The namespace of the Service and the pod, unless the peer is too old to send it.
    #[serde(skip)]
    pub namespace: Option<String>,
}

impl From<proto::ExplainResponse> for Explanation {
    fn from(answer: proto::ExplainResponse) -> Self {
        Self {
            head: answer.head.map(Head::from),
            refused: Some(answer.refused).filter(|status| *status != 0),
            reason: some(answer.reason),
            explained: answer.explained.into_iter().map(Explained::from).collect(),
            client: some(answer.client),
        }
    }
}

impl From<proto::ExplainUrlResponse> for Explanation {
    fn from(detailed: proto::ExplainUrlResponse) -> Self {
        let mut explanation = Self::from(detailed.response.unwrap_or_default());
        for (explained, details) in explanation.explained.iter_mut().zip(detailed.details) {
            explained.location = some(details.location);
            explained.rewrites = details.rewrites;
            explained.bind_error = some(details.bind_error);
        }
        explanation
    }
}

impl From<proto::Explained> for Explained {
    fn from(explained: proto::Explained) -> Self {
        let applied = explained.applied.unwrap_or_default();
        let policy = |proto::AppliedPolicy { object, scope, restrictions, problem }| AppliedPolicy {
            object,
            scope,
            restrictions,
            problem: some(problem),
        };
        let setting = |proto::AppliedSetting { name, value, source, overrides }| AppliedSetting {
            name,
            value,
            source,
            overrides,
        };
        Self {
            gateway: ObjectName { namespace: explained.gateway_namespace, name: explained.gateway_name },
            port: explained.port,
            status: Some(explained.status).filter(|status| *status != 0),
            reason: some(explained.reason),
            tried: explained.tried.into_iter().map(Tried::from).collect(),
            endpoints: explained.endpoints.into_iter().map(Endpoint::from).collect(),
            possible: explained.possible.into_iter().map(PossibleReply::from).collect(),
            gateway_kind: some(explained.gateway_kind).unwrap_or_else(|| "Gateway".to_owned()),
            policies: applied.policies.into_iter().map(policy).collect(),
            settings: applied.settings.into_iter().map(setting).collect(),
            location: None,
            rewrites: Vec::new(),
            bind_error: None,
        }
    }
}

impl From<proto::PossibleReply> for PossibleReply {
    fn from(proto::PossibleReply { status, reason, condition, percent }: proto::PossibleReply) -> Self {
        Self { status, reason, condition, percent: Some(percent).filter(|percent| *percent > 0.0) }
    }
}

impl From<proto::Tried> for Tried {
    fn from(tried: proto::Tried) -> Self {
        let route = Route::from(tried.route.unwrap_or_default());
        Self { route, verdict: tried.verdict, lacks: some(tried.lacks) }
    }
}

impl From<proto::Endpoint> for Endpoint {
    fn from(endpoint: proto::Endpoint) -> Self {
        Self {
            backend: endpoint.backend,
            address: endpoint.address,
            node: some(endpoint.node),
            pod: some(endpoint.pod),
            namespace: some(endpoint.namespace),
        }
    }
}
