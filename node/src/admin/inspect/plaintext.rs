//! `ListCallers`: who calls permissive pods in plain text, and what a strict pod would make of each.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime};

use futures_util::StreamExt;
use meshgate_ambient::network::PlaintextCaller;
use meshgate_ambient::peer::CapturedPods;
use meshgate_core::snapshot::{Key, MeshMode, Transport, Workload};
use meshgate_core::table::Table;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::admin::plaintext_server::Plaintext;
use prost::Message;
use tonic::{Request, Response};

use super::{Budget, InspectService, Inspector, MAX_REPORT_BYTES, MAX_RESPONSE_BYTES, NODE_CALLERS, Reply};

/// After this time a node reads no further pods, so that its report arrives before the caller gives up.
const READ_TIMEOUT: Duration = Duration::from_millis(1_500);

const NOT_ENROLLED: &str = "its node has not enrolled it as permissive";

fn is_selected(request: &pb::ListCallersRequest, key: &Key, pod: &Workload) -> bool {
    pod.mesh.mode == MeshMode::Permissive && (request.namespace.is_empty() || *key.namespace == *request.namespace)
}

fn existed(pod: &Workload, seconds_ago: u64) -> bool {
    let then = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().saturating_sub(seconds_ago);
    pod.created.is_none_or(|created| created <= then.cast_signed())
}

fn without_callers(pod: &Key, problem: &str) -> pb::PodCallers {
    let mut entry = pb::PodCallers::default();
    entry.namespace = pod.namespace.to_string();
    entry.name = pod.name.to_string();
    entry.problem = problem.to_owned();
    entry
}

fn within_budget(budget: &mut Budget, pod: &Key, entry: pb::PodCallers) -> pb::PodCallers {
    if budget.take([&entry]) { entry } else { without_callers(pod, "the response is too large; ask for one namespace") }
}

pub(super) fn report(inspector: &Inspector, request: &pb::ListCallersRequest) -> pb::ListCallersResponse {
    let context = &inspector.state.context;
    let mut report = pb::ListCallersResponse::default();
    let Some(applied) = context.current() else { return report };
    let captured = context.surroundings.captured_pods();
    let started = Instant::now();
    let mut budget = Budget(MAX_REPORT_BYTES);
    let population = applied.table.population();
    for (key, workload) in population.on(&context.node.0).filter(|(key, pod)| is_selected(request, key, pod)) {
        let entry = if started.elapsed() < READ_TIMEOUT {
            LocalPod { table: &applied.table, key, workload }.callers(&captured, request.since_seconds)
        } else {
            without_callers(key, "its node ran out of time; ask for one namespace")
        };
        report.pods.push(within_budget(&mut budget, key, entry));
    }
    report
}

/// A permissive pod of this node.
struct LocalPod<'t> {
    table: &'t Table,
    key: &'t Key,
    workload: &'t Workload,
}

impl LocalPod<'_> {
    fn callers(&self, captured: &CapturedPods, period: Option<u64>) -> pb::PodCallers {
        let pod = self.workload.addresses.iter().find_map(|address| captured.get(*address));
        let found = match pod.filter(|pod| pod.key == *self.key).map(|pod| pod.plaintext_callers()) {
            Some(Ok(found)) => found,
            Some(Err(error)) => return without_callers(self.key, &error.to_string()),
            None => return without_callers(self.key, NOT_ENROLLED),
        };
        let max_age = period.unwrap_or(u64::MAX);
        let problem = if found.overflow_age.is_some_and(|age| age <= max_age) {
            "its list of callers is full"
        } else if period.is_some_and(|period| found.recorded_for < period) {
            "it has not been permissive for the whole period"
        } else {
            ""
        };
        let mut entry = without_callers(self.key, problem);
        entry.callers = found.callers.iter().filter(|it| it.age <= max_age).map(|it| self.describe(it)).collect();
        entry
    }

    fn describe(&self, caller: &PlaintextCaller) -> pb::PlaintextCaller {
        let mut message = pb::PlaintextCaller::default();
        message.address = caller.address.to_string();
        message.name = self.name_of(caller).unwrap_or_default();
        message.protocol = if caller.transport == Transport::Udp { "UDP" } else { "TCP" }.to_owned();
        message.port = caller.port.into();
        message.age_seconds = caller.age;
        message.open_connections = caller.connections;
        message.if_strict = self.if_strict(caller).to_owned();
        message
    }

    fn name_of(&self, caller: &PlaintextCaller) -> Option<String> {
        if caller.is_own_node {
            return Some(format!("node/{}", self.workload.node));
        }
        let (key, pod) = self.table.workload(caller.address)?;
        // The address may have passed to this pod since.
        existed(pod, caller.age).then(|| format!("pod/{}/{}", key.namespace, key.name))
    }

    /// The kubelet and this peer call from the node's address, so only the port tells them from other programs there.
    fn if_strict(&self, caller: &PlaintextCaller) -> &'static str {
        let Workload { mesh, node, addresses, .. } = self.workload;
        let mut endpoints = addresses.iter().map(|address| SocketAddr::new(*address, caller.port));
        if mesh.plain_ports.contains(&(caller.transport, caller.port)) {
            "exempt"
        } else if caller.is_own_node
            && endpoints.any(|to| !self.table.gateways_to(node, to, caller.transport).is_empty())
        {
            "gateway"
        } else if caller.is_own_node && caller.transport == Transport::Tcp && mesh.probe_ports.contains(&caller.port) {
            "probe"
        } else {
            "refused"
        }
    }
}

#[tonic::async_trait]
impl Plaintext for InspectService {
    async fn list_callers(&self, request: Request<pb::ListCallersRequest>) -> Reply<pb::ListCallersResponse> {
        let request = request.into_inner();
        let population = self.state.context.configured()?.table.population();
        let mut by_node: BTreeMap<NodeName, Vec<&Key>> = BTreeMap::new();
        for (key, pod) in population.iter().filter(|(key, pod)| is_selected(&request, key, pod)) {
            by_node.entry(pod.node.as_str().into()).or_default().push(key);
        }
        let nodes = by_node.keys().cloned().collect();
        let mut reports =
            self.fan_out.ask_each::<pb::ListCallersResponse>(nodes, NODE_CALLERS, request.encode_to_vec().into());
        let mut response = pb::ListCallersResponse::default();
        let mut budget = Budget(MAX_RESPONSE_BYTES);
        while let Some((node, report)) = reports.next().await {
            // What a node says about the pods of others is ignored.
            for key in by_node.remove(&node).unwrap_or_default() {
                let entry = match &report {
                    Ok(report) => {
                        let own =
                            report.pods.iter().find(|it| *it.namespace == *key.namespace && *it.name == *key.name);
                        own.cloned().unwrap_or_else(|| without_callers(key, NOT_ENROLLED))
                    }
                    Err(error) => without_callers(key, &format!("the peer on its node {error}")),
                };
                response.pods.push(within_budget(&mut budget, key, entry));
            }
        }
        Ok(Response::new(response))
    }
}
