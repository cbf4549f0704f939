//! The Observe gRPC service, by which one peer watches the traffic of another. It shares the replication server and
//! its authentication.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use meshgate_identity::NodeName;
use meshgate_proto::observe as pb;
use pb::observe_client::ObserveClient;
use pb::observe_server::{Observe, ObserveServer};
use tonic::{Request, Response, Status};

use super::rpc::{MeshRpcClient, channel, peer};

/// The largest message of a watch, in either direction.
pub const MAX_WATCH_MESSAGE: usize = 256 * 1024;

/// The responses of a watch. Dropping the stream ends the watch.
pub type WatchStream = BoxStream<'static, Result<pb::WatchResponse, Status>>;

/// The traffic that this peer accepts.
pub trait TrafficSource: Send + Sync + 'static {
    /// Starts a watch for the node `asker`.
    ///
    /// # Errors
    /// The request is invalid, or too many watches are open.
    fn open(&self, asker: &NodeName, request: pb::WatchRequest) -> Result<WatchStream, Status>;
}

pub(super) struct ObserveService(Arc<dyn TrafficSource>);

pub(super) fn server(source: Arc<dyn TrafficSource>) -> ObserveServer<ObserveService> {
    ObserveServer::new(ObserveService(source)).max_decoding_message_size(MAX_WATCH_MESSAGE)
}

#[tonic::async_trait]
impl Observe for ObserveService {
    type WatchStream = WatchStream;

    async fn watch(&self, request: Request<pb::WatchRequest>) -> Result<Response<WatchStream>, Status> {
        let asker = peer(&request)?;
        self.0.open(&asker, request.into_inner()).map(Response::new)
    }
}

impl MeshRpcClient {
    /// Watches a peer's traffic over a connection of its own. The caller applies timeouts.
    ///
    /// # Errors
    /// `Unimplemented` from an older peer, `Unavailable` if the peer is unreachable, or the peer's own error.
    pub async fn watch(
        &self,
        node: &NodeName,
        addr: SocketAddr,
        request: pb::WatchRequest,
    ) -> Result<WatchStream, Status> {
        let connected = channel(self.dialer.as_ref(), node, addr).await;
        let connected = connected.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut client = ObserveClient::new(connected).max_decoding_message_size(MAX_WATCH_MESSAGE);
        let responses = client.watch(request).await?.into_inner();
        // The stream owns the client, so that the connection lasts exactly as long.
        let owning = responses.inspect_ok(move |_| {
            let _client = &client;
        });
        Ok(owning.boxed())
    }
}
