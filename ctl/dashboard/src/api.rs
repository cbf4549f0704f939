//! The paths below `/api/`. Each is one call of the admin API; a stream is sent as one JSON document per line.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::stream;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use meshgate_proto::admin as pb;
use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_proto::admin::ambient_client::AmbientClient;
use meshgate_proto::admin::backends_client::BackendsClient;
use meshgate_proto::admin::failures_client::FailuresClient;
use meshgate_proto::admin::inspect_client::InspectClient;
use meshgate_proto::admin::nodes_client::NodesClient;
use meshgate_proto::admin::objects_client::ObjectsClient;
use meshgate_proto::admin::traffic_client::TrafficClient;
use meshgate_proto::admin::traffic_details_client::TrafficDetailsClient;
use meshgate_wire::causes::causes;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use crate::json;
use crate::query::Query;
use crate::response::{self, Body, Problem};
use crate::upstream::{self, Connector, RESPONSE_TIMEOUT, Upstream};

/// The most `top` and `tap` streams of all pages together.
const MAX_STREAMS: usize = 8;
/// The largest message from a peer, enough for 100,000 routes.
const MAX_MESSAGE_SIZE: usize = 64 << 20;

/// The findings, and for each one the index of its cause.
#[derive(Serialize)]
struct Findings {
    findings: Vec<pb::Finding>,
    causes: Vec<usize>,
}

impl From<pb::ListFindingsResponse> for Findings {
    fn from(response: pb::ListFindingsResponse) -> Self {
        Self { causes: causes(&response.findings), findings: response.findings }
    }
}

/// The API of one server.
pub(crate) struct Api<C> {
    upstream: Upstream<C>,
    streams: Arc<Semaphore>,
}

impl<C: Connector> Api<C> {
    /// An API that reaches peers through `connector`.
    pub(crate) fn new(connector: C) -> Self {
        Self { upstream: Upstream::new(connector), streams: Arc::new(Semaphore::new(MAX_STREAMS)) }
    }

    /// Responds to `/api/NAME?QUERY`.
    pub(crate) async fn respond(&self, name: &str, query: &str) -> Result<Response<Body>, Problem> {
        let query = Query::parse(query);
        match name {
            "status" => self.call(async |peer| admin(peer).get_status(pb::GetStatusRequest {}).await).await,
            "peers" => self.call(async |peer| admin(peer).list_peers(pb::ListPeersRequest {}).await).await,
            "routes" => self.call(async |peer| admin(peer).list_routes(pb::ListRoutesRequest::default()).await).await,
            "route" => {
                let (namespace, name) = (query.get("namespace"), query.get("name"));
                let request = pb::ListRoutesRequest { namespace, name, ..Default::default() };
                self.call(async |peer| admin(peer).list_routes(request.clone()).await).await
            }
            "findings" => {
                let list = async |peer| admin(peer).list_findings(pb::ListFindingsRequest::default()).await;
                self.call(async |peer| Ok(list(peer).await?.map(Findings::from))).await
            }
            "failures" => {
                let request = pb::ListRouteFailuresRequest::default();
                self.call(async |peer| failures(peer).list_route_failures(request.clone()).await).await
            }
            "explain" => {
                let request = explain_request(&query)?;
                self.call(async |peer| admin(peer).explain(request.clone()).await).await
            }
            "explain-details" => {
                let request = explain_request(&query)?;
                self.call(async |peer| backends(peer).explain_url(request.clone()).await).await
            }
            "endpoints" => {
                let request = pb::ListEndpointsRequest { route: query.get("route"), ..Default::default() };
                self.call(async |peer| inspect(peer).list_endpoints(request.clone()).await).await
            }
            "tunnels" => self.call(async |peer| inspect(peer).list_tunnels(pb::ListTunnelsRequest {}).await).await,
            "edits" => self.call(async |peer| inspect(peer).list_edits(pb::ListEditsRequest {}).await).await,
            "verify" => self.call(async |peer| admin(peer).verify(pb::VerifyRequest {}).await).await,
            "gateways" => {
                self.call(async |peer| inspect(peer).list_gateways(pb::ListGatewaysRequest::default()).await).await
            }
            "certificates" => {
                self.call(async |peer| inspect(peer).list_certificates(pb::ListCertificatesRequest {}).await).await
            }
            "policies" => {
                self.call(async |peer| objects(peer).list_policies(pb::ListPoliciesRequest::default()).await).await
            }
            "namespaces" => {
                let mut request = pb::ListObjectsRequest::default();
                "Namespace".clone_into(&mut request.kind);
                self.call(async |peer| objects(peer).list_objects(request.clone()).await).await
            }
            "pods" => self.call(async |peer| ambient(peer).list_pods(pb::ListPodsRequest::default()).await).await,
            "nodes" => self.call(async |peer| nodes(peer).list_nodes(pb::ListNodesRequest::default()).await).await,
            "top-details" => self.stream(async |peer| details(peer).top(top_request(&query)).await).await,
            "tap-details" => self.stream(async |peer| details(peer).tap(tap_request(&query)).await).await,
            "top" => self.stream(async |peer| traffic(peer).top(top_request(&query)).await).await,
            "tap" => self.stream(async |peer| traffic(peer).tap(tap_request(&query)).await).await,
            _ => Err(Problem::new(StatusCode::NOT_FOUND, "not found")),
        }
    }

    async fn call<T: Serialize>(
        &self,
        call: impl AsyncFn(Channel) -> Result<tonic::Response<T>, Status>,
    ) -> Result<Response<Body>, Problem> {
        Ok(response::document(&self.upstream.call(call).await?))
    }

    /// Relays a stream. A message is read only when the page has room for it, so the peer drops what a slow page
    /// cannot take. When the page disconnects, the body is dropped, which cancels the call.
    async fn stream<T: Serialize + Send + 'static>(
        &self,
        open: impl AsyncFnOnce(Channel) -> Result<tonic::Response<Streaming<T>>, Status>,
    ) -> Result<Response<Body>, Problem> {
        let permit = Arc::clone(&self.streams).try_acquire_owned().map_err(|_| {
            let message = format!("{MAX_STREAMS} live streams are open already; close another dashboard tab");
            Problem::new(StatusCode::TOO_MANY_REQUESTS, message)
        })?;
        let channel = self.upstream.socket().await?;
        let messages = upstream::attempt(open(channel.clone())).await?;
        let lines = stream::unfold(Some((messages, (channel, permit))), |state| async move {
            let (mut messages, held) = state?;
            let (line, next) = match timeout(RESPONSE_TIMEOUT, messages.message()).await {
                Ok(Ok(Some(message))) => (json::line(&message), Some((messages, held))),
                Ok(Ok(None)) => return None,
                Ok(Err(status)) => (json::line(&upstream::problem(&status)), None),
                Err(_) => (json::line(&upstream::timed_out()), None),
            };
            Some((Ok::<_, Infallible>(Frame::data(line)), next))
        });
        Ok(response::ok("application/x-ndjson", BodyExt::boxed_unsync(StreamBody::new(lines))))
    }
}

fn admin(channel: Channel) -> AdminClient<Channel> {
    AdminClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE)
}

fn inspect(channel: Channel) -> InspectClient<Channel> {
    InspectClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE)
}

fn failures(channel: Channel) -> FailuresClient<Channel> {
    FailuresClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE)
}

fn traffic(channel: Channel) -> TrafficClient<Channel> {
    TrafficClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE)
}

fn details(channel: Channel) -> TrafficDetailsClient<Channel> {
    TrafficDetailsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE)
}

fn backends(channel: Channel) -> BackendsClient<Channel> {
    BackendsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE)
}

fn objects(channel: Channel) -> ObjectsClient<Channel> {
    ObjectsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE)
}

fn ambient(channel: Channel) -> AmbientClient<Channel> {
    AmbientClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE)
}

fn nodes(channel: Channel) -> NodesClient<Channel> {
    NodesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_SIZE)
}

fn explain_request(query: &Query) -> Result<pb::ExplainRequest, Problem> {
    let header = |line: &str| match line.split_once(':') {
        Some((name, value)) => Ok(pb::Header { name: name.trim().to_owned(), value: value.trim().to_owned() }),
        None => Err(Problem::new(StatusCode::BAD_REQUEST, format!("the header `{line}` is not `name: value`"))),
    };
    Ok(pb::ExplainRequest {
        method: query.get("method"),
        url: query.get("url"),
        headers: query.all("header").map(header).collect::<Result<_, _>>()?,
        gateway: String::new(),
        source: query.get("source"),
        service_account: query.get("serviceAccount"),
    })
}

fn top_request(query: &Query) -> pb::TopRequest {
    let by = |grouping: &str| query.all("by").any(|wanted| wanted == grouping);
    pb::TopRequest {
        routes: by("routes"),
        rules: by("rules"),
        calls: by("calls"),
        links: by("links"),
        ..Default::default()
    }
}

fn tap_request(query: &Query) -> pb::TapRequest {
    let filter = pb::TrafficFilter {
        route: query.get("route"),
        host: query.get("host"),
        path: query.get("path"),
        status: query.get("status"),
        source: query.get("source"),
        destination: query.get("destination"),
        namespace: query.get("namespace"),
        ..Default::default()
    };
    pb::TapRequest { filter: Some(filter), ..Default::default() }
}
