//! The Observe gRPC service, by which one peer watches the traffic of another. It shares the replication server and
//! its authentication.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use meshgate_identity::NodeName;
use meshgate_proto::observe as pb;
use pb::observe_client::ObserveClient;
use pb::observe_details_client::ObserveDetailsClient;
use pb::observe_details_server::{ObserveDetails, ObserveDetailsServer};
use pb::observe_server::{Observe, ObserveServer};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use super::rpc::{MeshRpcClient, channel, peer};

/// The largest message of a watch, in either direction.
pub const MAX_WATCH_MESSAGE: usize = 256 * 1024;

/// The responses of a watch. Dropping the stream ends the watch.
pub type WatchStream = BoxStream<'static, Result<pb::WatchResponse, Status>>;

/// The same with details.
pub type DetailedWatchStream = BoxStream<'static, Result<pb::DetailedWatchResponse, Status>>;

/// The traffic that this peer accepts.
pub trait TrafficSource: Send + Sync + 'static {
    /// Starts a watch for the node `asker`.
    ///
    /// # Errors
    /// The request is invalid, or too many watches are open.
    fn open(&self, asker: &NodeName, request: pb::WatchRequest) -> Result<WatchStream, Status>;

    /// Like [`TrafficSource::open`], with details.
    ///
    /// # Errors
    /// The same, or `Unimplemented` if the source has none.
    fn open_detailed(
        &self,
        _asker: &NodeName,
        _request: pb::DetailedWatchRequest,
    ) -> Result<DetailedWatchStream, Status> {
        Err(Status::unimplemented("this peer has no details of its traffic"))
    }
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

pub(super) fn details_server(source: Arc<dyn TrafficSource>) -> ObserveDetailsServer<ObserveService> {
    ObserveDetailsServer::new(ObserveService(source)).max_decoding_message_size(MAX_WATCH_MESSAGE)
}

#[tonic::async_trait]
impl ObserveDetails for ObserveService {
    type WatchStream = DetailedWatchStream;

    async fn watch(&self, request: Request<pb::DetailedWatchRequest>) -> Result<Response<DetailedWatchStream>, Status> {
        let asker = peer(&request)?;
        self.0.open_detailed(&asker, request.into_inner()).map(Response::new)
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
        watch_on(self.watch_channel(node, addr).await?, request).await
    }

    /// Like [`MeshRpcClient::watch`]. A peer that has no details is asked for the base of the request.
    ///
    /// # Errors
    /// The same.
    pub async fn watch_detailed(
        &self,
        node: &NodeName,
        addr: SocketAddr,
        request: pb::DetailedWatchRequest,
    ) -> Result<DetailedWatchStream, Status> {
        let connected = self.watch_channel(node, addr).await?;
        let mut client = ObserveDetailsClient::new(connected.clone()).max_decoding_message_size(MAX_WATCH_MESSAGE);
        match client.watch(request.clone()).await {
            Err(status) if status.code() == Code::Unimplemented => {
                Ok(watch_on(connected, request.base.ok_or(status)?).await?.map_ok(Into::into).boxed())
            }
            response => Ok(owning(connected, response?.into_inner())),
        }
    }

    async fn watch_channel(&self, node: &NodeName, addr: SocketAddr) -> Result<Channel, Status> {
        channel(self.dialer.as_ref(), node, addr).await.map_err(|error| Status::unavailable(error.to_string()))
    }
}

async fn watch_on(channel: Channel, request: pb::WatchRequest) -> Result<WatchStream, Status> {
    let mut client = ObserveClient::new(channel.clone()).max_decoding_message_size(MAX_WATCH_MESSAGE);
    Ok(owning(channel, client.watch(request).await?.into_inner()))
}

/// Makes the connection last exactly as long as the stream.
fn owning<T: 'static>(channel: Channel, responses: Streaming<T>) -> BoxStream<'static, Result<T, Status>> {
    let owning = responses.inspect_ok(move |_| {
        let _channel = &channel;
    });
    owning.boxed()
}
