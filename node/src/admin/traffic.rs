//! The `Traffic`, `TrafficDetails` and `FilteredTraffic` services behind `meshctl tap`, `top` and `policy suggest`.
//!
//! A call watches every gateway ([`peers`]), including this one ([`local`]), and merges what they send into one view
//! ([`tap`], [`top`] or [`calls`]). Calls run apart from their viewers, so one that stops reading only loses responses.

mod calls;
pub(super) mod deleted;
mod hidden;
mod local;
mod peers;
mod tap;
mod top;
mod view;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use meshgate_dataplane::proxy::watch::TapFilter;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::admin::filtered_traffic_server::FilteredTraffic;
use meshgate_proto::admin::traffic_details_server::TrafficDetails;
use meshgate_proto::admin::traffic_server::{Traffic, TrafficServer};
use meshgate_proto::observe::{DetailedWatchRequest, WatchRequest, watch_request};
use meshgate_runtime::drain::Phase;
use meshgate_wire::admin_messages::egress_coverage;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::AdminContext;
use super::mesh_health::PeersUp;
pub(crate) use local::LocalTraffic;
use peers::Peers;
use view::View;

/// The most calls that may be open on one peer.
const MAX_CALLS: usize = 8;

type Responses<T> = BoxStream<'static, Result<T, Status>>;

/// Creates the service for the admin socket, and the future that runs its calls until [`Phase::Cut`].
pub(crate) fn service(
    context: Arc<AdminContext>,
    local: LocalTraffic,
    peers_up: watch::Receiver<PeersUp>,
) -> (Arc<TrafficService>, impl Future<Output = ()> + Send + 'static) {
    let (calls, started) = mpsc::channel::<BoxFuture<'static, ()>>(MAX_CALLS);
    let drain = local.drain.clone();
    let running = ReceiverStream::new(started).for_each_concurrent(None, std::convert::identity).boxed();
    let running = async move {
        tokio::select! {
            () = running => {}
            () = drain.reached(Phase::Cut) => {}
        }
    };
    let service = TrafficService { context, local, peers_up, calls, permits: Arc::new(Semaphore::new(MAX_CALLS)) };
    (Arc::new(service), running)
}

/// Creates the service for the loopback port, which any process on the node can reach.
pub(crate) fn refused() -> TrafficServer<Refused> {
    TrafficServer::new(Refused)
}

/// Serves live traffic.
pub(crate) struct TrafficService {
    context: Arc<AdminContext>,
    local: LocalTraffic,
    peers_up: watch::Receiver<PeersUp>,
    calls: mpsc::Sender<BoxFuture<'static, ()>>,
    permits: Arc<Semaphore>,
}

impl TrafficService {
    /// Starts a call that asks all gateways, or `only` one, for `wanted`.
    fn start<V: View>(
        &self,
        view: V,
        wanted: DetailedWatchRequest,
        only: Option<NodeName>,
    ) -> Result<Response<Responses<V::Response>>, Status> {
        let stopped = || Status::unavailable("this peer is stopping or was replaced; run the command again");
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            Status::resource_exhausted(format!(
                "this peer already serves {MAX_CALLS} viewers of tap, top or the dashboard; close one or use another peer"
            ))
        })?;
        let peers = Peers::new(self.local.clone(), Arc::clone(&self.context), self.peers_up.clone(), wanted, only);
        let (viewer, responses) = mpsc::channel(V::QUEUE);
        let (watching, ended) = (view::run(view, peers, viewer), self.local.ended());
        let call = async move {
            let _permit = permit;
            tokio::select! {
                () = watching => {}
                () = ended => {}
            }
        };
        self.calls.try_send(call.boxed()).map_err(|_| stopped())?;
        Ok(Response::new(ReceiverStream::new(responses).map(Ok).chain(stream::iter([Err(stopped())])).boxed()))
    }

    fn start_tap(
        &self,
        request: pb::TapRequest,
        outcome_filter: String,
    ) -> Result<Response<Responses<pb::DetailedTapResponse>>, Status> {
        let pb::TapRequest { filter, max_rate } = request;
        let filter = filter.unwrap_or_default();
        TapFilter::parse(&filter).and_then(|it| it.with_outcome(&outcome_filter)).map_err(Status::invalid_argument)?;
        let only = (!filter.node.is_empty()).then(|| self.gateway(&filter.node)).transpose()?;
        let gateways = if only.is_some() { 1 } else { self.context.members.borrow().nodes().count() };
        let hidden = hidden::HiddenGateways::new(&self.context, &filter.gateway)?;
        let rate = tap::total_rate(max_rate);
        let wanted = pb::TapRequest { filter: Some(filter), max_rate: tap::peer_rate(rate, gateways) };
        let mut wanted = DetailedWatchRequest::from(WatchRequest { view: Some(watch_request::View::Tap(wanted)) });
        wanted.outcome_filter = outcome_filter;
        let responses = self.start(tap::Tap::new(rate), wanted, only)?;
        Ok(responses.map(|responses| hidden.report_in(responses)))
    }

    fn start_top(
        &self,
        request: pb::TopRequest,
        backends: bool,
    ) -> Result<Response<Responses<pb::DetailedTopResponse>>, Status> {
        let view = top::Top::new(request.window_seconds).map_err(Status::invalid_argument)?;
        let mut wanted = DetailedWatchRequest::from(WatchRequest { view: Some(watch_request::View::Top(request)) });
        wanted.backends = backends;
        self.start(view, wanted, None)
    }

    /// The gateway that a filter names.
    fn gateway(&self, name: &str) -> Result<NodeName, Status> {
        let node = NodeName::from(name);
        let is_gateway = self.context.members.borrow().node(&node).map(|member| member.facts.roles.gateway);
        let problem = match is_gateway {
            Some(true) => return Ok(node),
            Some(false) => "it is not a gateway, so it accepts no traffic",
            None => "no peer has this name; `meshctl peers` lists them",
        };
        Err(Status::invalid_argument(format!("invalid node {:?}: {problem}", shortened(name))))
    }
}

/// Cuts a name to the longest that a node can have, so that an error message stays small.
fn shortened(name: &str) -> &str {
    const MAX_NAME: usize = 253;
    &name[..name.floor_char_boundary(MAX_NAME)]
}

#[tonic::async_trait]
impl Traffic for TrafficService {
    type TapStream = Responses<pb::TapResponse>;
    type TopStream = Responses<pb::TopResponse>;

    async fn tap(&self, request: Request<pb::TapRequest>) -> Result<Response<Self::TapStream>, Status> {
        let detailed = TrafficDetails::tap(self, request).await?;
        Ok(detailed.map(|responses| responses.map_ok(|response| response.base.unwrap_or_default()).boxed()))
    }

    async fn top(&self, request: Request<pb::TopRequest>) -> Result<Response<Self::TopStream>, Status> {
        let detailed = self.start_top(request.into_inner(), false)?;
        Ok(detailed.map(|responses| responses.map_ok(|response| response.base.unwrap_or_default()).boxed()))
    }
}

#[tonic::async_trait]
impl TrafficDetails for TrafficService {
    type TapStream = Responses<pb::DetailedTapResponse>;
    type TopStream = Responses<pb::DetailedTopResponse>;
    type WatchCallsStream = Responses<pb::WatchCallsResponse>;

    async fn top(&self, request: Request<pb::TopRequest>) -> Result<Response<Self::TopStream>, Status> {
        let request = request.into_inner();
        self.start_top(request, request.rules)
    }

    async fn watch_calls(
        &self,
        request: Request<pb::WatchCallsRequest>,
    ) -> Result<Response<Self::WatchCallsStream>, Status> {
        let request = request.into_inner();
        if !self.context.configured()?.table.population().iter().any(|(pod, _)| *pod.namespace == *request.namespace) {
            return Err(Status::invalid_argument(format!(
                "invalid namespace {:?}: the mesh knows no pod there; check its name, or enroll the namespace with \
                 the label meshgate.dev/mesh=permissive",
                shortened(&request.namespace)
            )));
        }
        let mut wanted = DetailedWatchRequest::default();
        wanted.calls = Some(request.clone());
        let responses = self.start(calls::Calls::default(), wanted, None)?;
        if !request.egress {
            return Ok(responses);
        }
        let context = Arc::clone(&self.context);
        let add_coverage = move |mut response: pb::WatchCallsResponse| {
            response.egress = context.current().map(|applied| egress_coverage(&applied.table, &request.namespace));
            response
        };
        Ok(responses.map(|responses| responses.map_ok(add_coverage).boxed()))
    }

    async fn tap(&self, request: Request<pb::TapRequest>) -> Result<Response<Self::TapStream>, Status> {
        self.start_tap(request.into_inner(), String::new())
    }
}

#[tonic::async_trait]
impl FilteredTraffic for TrafficService {
    type TapStream = Responses<pb::DetailedTapResponse>;

    async fn tap(&self, request: Request<pb::FilteredTapRequest>) -> Result<Response<Self::TapStream>, Status> {
        let request = request.into_inner();
        self.start_tap(request.base.unwrap_or_default(), request.outcome_filter)
    }
}

/// Refuses every call.
pub(crate) struct Refused;

fn permission_denied() -> Status {
    Status::permission_denied(
        "live traffic is served only on the peer's admin socket, not on its loopback port; run meshctl as the peer's \
         user on its machine, or with permission to `kubectl exec` into a gateway's pod",
    )
}

#[tonic::async_trait]
impl Traffic for Refused {
    type TapStream = Responses<pb::TapResponse>;
    type TopStream = Responses<pb::TopResponse>;

    async fn tap(&self, _: Request<pb::TapRequest>) -> Result<Response<Self::TapStream>, Status> {
        Err(permission_denied())
    }

    async fn top(&self, _: Request<pb::TopRequest>) -> Result<Response<Self::TopStream>, Status> {
        Err(permission_denied())
    }
}
