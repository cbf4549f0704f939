//! The admin API's gRPC servers, and its `Admin` service.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use meshgate_control::status_store::key_of;
use meshgate_core::object::ObjectKind;
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_proto::admin as pb;
use meshgate_proto::admin::admin_server::{Admin, AdminServer};
use meshgate_proto::admin::ambient_server::AmbientServer;
use meshgate_proto::admin::backends_server::BackendsServer;
use meshgate_proto::admin::egress_server::EgressServer;
use meshgate_proto::admin::failures_server::FailuresServer;
use meshgate_proto::admin::filtered_traffic_server::FilteredTrafficServer;
use meshgate_proto::admin::inspect_server::InspectServer;
use meshgate_proto::admin::logs_server::LogsServer;
use meshgate_proto::admin::nodes_server::NodesServer;
use meshgate_proto::admin::objects_server::ObjectsServer;
use meshgate_proto::admin::plaintext_server::PlaintextServer;
use meshgate_proto::admin::probes_server::ProbesServer;
use meshgate_proto::admin::resources_server::ResourcesServer;
use meshgate_proto::admin::traffic_details_server::TrafficDetailsServer;
use meshgate_proto::admin::traffic_server::TrafficServer;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_wire::admin_messages;
use prost::Message;
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::{Router, TcpIncoming};
use tonic::{Request, Response, Status};

use super::ambient::AmbientService;
use super::backends::{BackendsService, explain};
use super::egress::EgressService;
use super::fan_out::{LEADER_TIMEOUT, ask_leader};
use super::heads::current_members;
use super::inspect::{InspectService, Inspector};
use super::leader::{FINDINGS, MAX_WAIT, WAIT, object_ref};
use super::objects::ObjectsService;
use super::resources::ResourcesService;
use super::socket::AdminSocket;
use super::table_findings::TableFindings;
use super::traffic::{self, LocalTraffic};
use super::{AdminContext, count, head_to_proto, peers, routes};

/// Maximum response size, enough for `ListRoutes` with tens of thousands of routes.
const MAX_MESSAGE: usize = 64 * 1024 * 1024;

/// Maximum concurrent calls on one connection.
const MAX_CALLS: usize = 64;

/// Serves the `Admin` and `Ambient` services until [`Phase::Cut`].
///
/// # Errors
/// The listener failed.
pub async fn serve(context: Arc<AdminContext>, listener: TcpListener, drain: Drain) -> anyhow::Result<()> {
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    Ok(router(&context, &Arc::default()).serve_with_incoming_shutdown(incoming, drain.reached(Phase::Cut)).await?)
}

/// The whole admin API of a peer.
pub(crate) struct AdminApi {
    pub context: Arc<AdminContext>,
    pub inspector: Arc<Inspector>,
    pub traffic: LocalTraffic,
    pub socket: AdminSocket,
}

impl AdminApi {
    /// Serves on `listener` and on the admin socket until [`Phase::Cut`], and accepts only while this process is the
    /// node's active one. Only the socket has the services for live traffic, `Resources` and `Logs`.
    pub(crate) async fn serve(self, listener: TcpListener, drain: Drain, handover: Handover) -> anyhow::Result<()> {
        let AdminApi { context, inspector, traffic, socket } = self;
        let peers_up = inspector.state.peers_up.subscribe();
        let service = Arc::new(InspectService::new(inspector, socket.clone()));
        let nodes = NodesServer::from_arc(Arc::clone(&service)).max_encoding_message_size(MAX_MESSAGE);
        let plaintext = PlaintextServer::from_arc(Arc::clone(&service)).max_encoding_message_size(MAX_MESSAGE);
        let probes = ProbesServer::from_arc(Arc::clone(&service));
        let failures = FailuresServer::from_arc(Arc::clone(&service)).max_encoding_message_size(MAX_MESSAGE);
        let logs = LogsServer::from_arc(Arc::clone(&service));
        let inspect = InspectServer::from_arc(service).max_encoding_message_size(MAX_MESSAGE);
        let (traffic, calls) = traffic::service(Arc::clone(&context), traffic, peers_up);

        let accept = |()| async { Some((handover.accept(&listener).await.map(|(stream, _)| stream), ())) };
        let table_findings = Arc::<TableFindings>::default();
        let on_port = router(&context, &table_findings)
            .add_service(inspect.clone())
            .add_service(nodes.clone())
            .add_service(plaintext.clone())
            .add_service(probes.clone())
            .add_service(failures.clone())
            .add_service(traffic::refused())
            .serve_with_incoming_shutdown(futures_util::stream::unfold((), accept), drain.reached(Phase::Cut));
        let on_socket = router(&context, &table_findings)
            .add_service(inspect)
            .add_service(nodes)
            .add_service(plaintext)
            .add_service(probes)
            .add_service(failures)
            .add_service(logs)
            .add_service(FilteredTrafficServer::from_arc(Arc::clone(&traffic)))
            .add_service(TrafficServer::from_arc(Arc::clone(&traffic)))
            .add_service(TrafficDetailsServer::from_arc(traffic))
            .add_service(ResourcesServer::new(ResourcesService(Arc::clone(&context))))
            .serve_with_incoming_shutdown(socket.incoming(), drain.reached(Phase::Cut));
        tokio::try_join!(on_port, on_socket, calls.map(Ok))?;
        Ok(())
    }
}

/// A server with the services that need only the context.
fn router(context: &Arc<AdminContext>, table_findings: &Arc<TableFindings>) -> Router {
    Server::builder()
        .concurrency_limit_per_connection(MAX_CALLS)
        .add_service(
            AdminServer::new(Service { context: Arc::clone(context), table_findings: Arc::clone(table_findings) })
                .max_encoding_message_size(MAX_MESSAGE),
        )
        .add_service(
            ObjectsServer::new(ObjectsService::new(Arc::clone(context), Arc::clone(table_findings)))
                .max_encoding_message_size(MAX_MESSAGE),
        )
        .add_service(EgressServer::new(EgressService(Arc::clone(context))).max_encoding_message_size(MAX_MESSAGE))
        .add_service(BackendsServer::new(BackendsService(Arc::clone(context))).max_encoding_message_size(MAX_MESSAGE))
        .add_service(
            AmbientServer::new(AmbientService::new(Arc::clone(context))).max_encoding_message_size(MAX_MESSAGE),
        )
}

struct Service {
    context: Arc<AdminContext>,
    table_findings: Arc<TableFindings>,
}

impl Service {
    /// The generation of a resource as applied on this peer; 0 if it is absent or has none.
    fn generation(&self, key: &Key) -> u64 {
        let applied = self.context.applied.borrow().clone();
        let resource = applied.and_then(|applied| {
            let leaf = applied.snapshot.get(key)?;
            meshgate_wire::decode_resource(key.kind, &leaf.value).ok()
        });
        match resource {
            Some(Resource::Route(route)) => route.generation,
            Some(Resource::Gateway(gateway)) => gateway.generation,
            _ => 0,
        }
    }

    fn bound(&self) -> BTreeMap<(String, u32), Vec<String>> {
        let mut addresses: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for bound in self.context.surroundings.bound().into_iter().filter(|bound| bound.error.is_empty()) {
            addresses.entry((bound.gateway, bound.port)).or_default().push(bound.address);
        }
        addresses
    }

    /// Counts the live peers that serve `head` or newer, and all live peers.
    async fn live(&self, head: SnapshotId) -> (u32, u32) {
        let members = current_members(&self.context).await;
        let alive = members.nodes().filter(|member| member.alive);
        alive.fold((0, 0), |(live, all), member| {
            let own = member.facts.node == self.context.node;
            (live + u32::from(own || member.facts.head >= head), all + 1)
        })
    }
}

#[tonic::async_trait]
impl Admin for Service {
    async fn list_routes(
        &self,
        request: Request<pb::ListRoutesRequest>,
    ) -> Result<Response<pb::ListRoutesResponse>, Status> {
        let request = request.into_inner();
        let Some(applied) = self.context.applied.borrow().clone() else {
            return Ok(Response::new(pb::ListRoutesResponse::default()));
        };
        let addresses = self.bound();
        let lines = applied.table.lines().into_iter().filter(|line| routes::wanted(line, &request));
        let routes = lines
            .filter_map(|line| admin_messages::requested_route(&applied.table, &request, line, &addresses))
            .collect();
        let (live, expected) = self.live(applied.id()).await;
        let head = Some(head_to_proto(applied.id()));
        Ok(Response::new(pb::ListRoutesResponse { head, routes, live, expected }))
    }

    async fn explain(&self, request: Request<pb::ExplainRequest>) -> Result<Response<pb::ExplainResponse>, Status> {
        explain(&self.context, request.get_ref()).map(Response::new)
    }

    async fn list_peers(&self, _: Request<pb::ListPeersRequest>) -> Result<Response<pb::ListPeersResponse>, Status> {
        let members = current_members(&self.context).await;
        Ok(Response::new(pb::ListPeersResponse { peers: peers::list(&self.context, &members) }))
    }

    async fn verify(&self, request: Request<pb::VerifyRequest>) -> Result<Response<pb::VerifyResponse>, Status> {
        Ok(Response::new(peers::verify(&self.context, super::fan_out::extra_time(&request)).await))
    }

    async fn get_leader(&self, _: Request<pb::GetLeaderRequest>) -> Result<Response<pb::GetLeaderResponse>, Status> {
        let rev = self.context.applied.borrow().as_ref().map_or(0, |applied| applied.id().rev);
        let response = self.context.leader_claim().map_or_else(pb::GetLeaderResponse::default, |claim| {
            let since_ms = i64::try_from(claim.since_ms).unwrap_or(i64::MAX);
            pb::GetLeaderResponse { node: claim.node.to_string(), epoch: claim.epoch, since_ms, rev }
        });
        Ok(Response::new(response))
    }

    async fn wait(&self, request: Request<pb::WaitRequest>) -> Result<Response<pb::WaitResponse>, Status> {
        let request = request.into_inner();
        let object = object_ref(&request);
        let key = object.as_ref().and_then(key_of);
        // The table's findings take a look at all routes, and its errors are only about IngressClasses.
        let checks_table = !request.deleted && object.as_ref().is_none_or(|it| it.kind == ObjectKind::IngressClass);
        let numbered = |mut response: pb::WaitResponse| {
            if checks_table && let Some(applied) = self.context.current() {
                super::leader::reject_for(&mut response, &self.table_findings.of(&applied.table), object.as_ref());
            }
            response.generation = key.as_ref().map_or(0, |key| self.generation(key));
            Response::new(response)
        };
        if let Some(side) = self.context.leader_service() {
            return Ok(numbered(side.wait(request).await));
        }
        let timeout = Duration::from_millis(request.timeout_ms).min(MAX_WAIT) + LEADER_TIMEOUT;
        ask_leader(&self.context, WAIT, request.encode_to_vec(), timeout).await.map(numbered)
    }

    async fn list_findings(
        &self,
        request: Request<pb::ListFindingsRequest>,
    ) -> Result<Response<pb::ListFindingsResponse>, Status> {
        let request = request.into_inner();
        let mut response = match self.context.leader_service() {
            Some(side) => side.compiled().await.map_err(Status::unavailable)?.findings(&request),
            None => ask_leader(&self.context, FINDINGS, request.encode_to_vec(), LEADER_TIMEOUT).await?,
        };
        let applied = self.context.applied.borrow().clone();
        let of_table = applied.map(|applied| self.table_findings.of(&applied.table)).unwrap_or_default();
        response.findings.extend(super::leader::in_namespace(&of_table, &request.namespace));
        Ok(Response::new(response))
    }

    async fn get_status(&self, _: Request<pb::GetStatusRequest>) -> Result<Response<pb::GetStatusResponse>, Status> {
        let context = &self.context;
        let applied = context.applied.borrow().clone();
        let totals = context.surroundings.totals();
        let claim = context.leader_claim();
        let not_ready = context.readiness.not_ready();
        let alive = context.members.borrow().nodes().filter(|member| member.alive).count();
        let of_table = || applied.as_ref().map_or(0, |applied| self.table_findings.of(&applied.table).len());
        let findings = self.context.leader_service().map_or(0, |side| side.leader.book().findings_count() + of_table());
        Ok(Response::new(pb::GetStatusResponse {
            node: context.node.to_string(),
            version: meshgate_version::FULL_VERSION.to_owned(),
            ready: not_ready.is_none(),
            not_ready_reason: not_ready.unwrap_or_default(),
            head: applied.as_ref().map(|applied| head_to_proto(applied.id())),
            root: applied.as_ref().map(|applied| peers::short_root(applied.head.roots())).unwrap_or_default(),
            is_leader: claim.as_ref().is_some_and(|claim| claim.node == context.node),
            leader: claim.map(|claim| claim.node.to_string()).unwrap_or_default(),
            requests_total: totals.requests,
            requests_local: totals.local,
            requests_tunnel: totals.tunnel,
            requests_failed: totals.failed,
            routes: applied.as_ref().map_or(0, |applied| count(applied.table.count_lines())),
            peers_alive: count(alive),
            findings: count(findings),
            bound: context.surroundings.bound(),
            uptime_ms: u64::try_from(context.started.elapsed().as_millis()).unwrap_or(u64::MAX),
        }))
    }
}
