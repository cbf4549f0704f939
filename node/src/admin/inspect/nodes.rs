//! `ListNodes`: whether each node has what meshgate needs.

use bytes::Bytes;
use futures_util::StreamExt;
use meshgate_proto::admin as pb;
use meshgate_proto::admin::nodes_server::Nodes;
use meshgate_runtime::socket_buffers;
use tonic::{Request, Response};

use super::{Budget, InspectService, Inspector, MAX_RESPONSE_BYTES, NODE_STATUS, Reply, by_node};
use crate::admin::fan_out::NodeError;

pub(super) fn report(inspector: &Inspector, (): &()) -> pb::NodeStatus {
    let mut status = inspector.state.context.surroundings.node_status();
    status.socket_buffer = socket_buffers::granted().unwrap_or(0) as u64;
    status.wanted_socket_buffer = socket_buffers::WANTED as u64;
    status
}

#[tonic::async_trait]
impl Nodes for InspectService {
    async fn list_nodes(&self, request: Request<pb::ListNodesRequest>) -> Reply<pb::ListNodesResponse> {
        let (mut response, mut budget) = (pb::ListNodesResponse::default(), Budget(MAX_RESPONSE_BYTES));
        let fan_out = self.for_request(&request).fan_out;
        let mut reports = fan_out.ask_each::<pb::NodeStatus>(self.state.gateways(), NODE_STATUS, Bytes::new());
        while let Some((node, report)) = reports.next().await {
            match report.and_then(|status| if budget.take([&status]) { Ok(status) } else { Err(NodeError::TooLarge) }) {
                Ok(mut status) => {
                    status.node = node.to_string();
                    response.nodes.push(status);
                }
                Err(error) => response.missing.push(error.of(&node)),
            }
        }
        response.nodes.sort_by(|a, b| a.node.cmp(&b.node));
        response.missing = by_node(response.missing);
        Ok(Response::new(response))
    }
}
