//! The sending end of a follower's stream: opens it, and sends acknowledgements.

use std::future::{pending, ready};
use std::time::Instant;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use meshgate_proto::replication as pb;
use meshgate_wire::AckSeal;
use pb::replication_client::ReplicationClient;
use pb::sync_request::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::acks::AckSource;
use super::frames;
use super::rpc::{MAX_MESSAGE_BYTES, mesh_client};
use super::uplink::UplinkStream;

/// Capacity of the request queue to the source.
const REQUESTS: usize = 4;

/// The frames of a stream.
pub(super) type Responses = BoxStream<'static, Result<pb::FollowResponse, Status>>;

/// The request queue of an open stream.
#[derive(Clone)]
pub(super) struct SyncWriter(mpsc::Sender<pb::FollowRequest>);

impl SyncWriter {
    /// Opens a stream. A source of 0.3.0 or earlier gets only the `base` of each request.
    pub(super) async fn open(channel: &Channel, hello: pb::FollowRequest) -> Result<(SyncWriter, Responses), Status> {
        let queue = || {
            let (sender, receiver) = mpsc::channel(REQUESTS);
            (SyncWriter(sender), tokio_stream::once(hello.clone()).chain(ReceiverStream::new(receiver)))
        };
        let mut client = ReplicationClient::new(channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let (writer, requests) = queue();
        match client.follow(requests).await {
            Err(status) if status.code() == Code::Unimplemented => {
                let (writer, requests) = queue();
                let requests = requests.filter_map(|request| ready(request.base));
                let responses = mesh_client(channel.clone()).sync(requests).await?.into_inner();
                Ok((writer, responses.map_ok(Into::into).boxed()))
            }
            response => Ok((writer, response?.into_inner().boxed())),
        }
    }

    /// Queues a request. If the stream has ended, its reader finds out why.
    pub(super) async fn send(&self, request: pb::FollowRequest) {
        let _ = self.0.send(request).await;
    }

    /// Sends this peer's acknowledgements, which have a `seal` if the source is a relay. Never returns.
    pub(super) async fn acknowledge(&self, mut acks: AckSource, mut seal: Option<AckSeal>) {
        loop {
            let base = frames::ack(&acks.next().await);
            let mut request = pb::FollowRequest::default();
            if let Some(Message::Ack(ack)) = &base.message {
                request.sealed = seal.as_mut().map(|seal| seal.seal(Some(ack)));
            }
            request.base = Some(base);
            self.send(request).await;
        }
    }

    /// Sends the acknowledgements of the followers that the leader has redirected to this peer. Never returns.
    pub(super) async fn relay(&self, uplink: Option<&UplinkStream>) {
        let Some(uplink) = uplink else { return pending().await };
        loop {
            self.send(uplink.next().await).await;
        }
    }

    /// Tells the leader when this peer accepts a redirect again, if it does not now. Never returns.
    pub(super) async fn accept_redirect(&self, from: Option<Instant>) {
        if let Some(from) = from {
            tokio::time::sleep_until(from.into()).await;
            let mut request = pb::FollowRequest::default();
            request.accepts_redirect = true;
            self.send(request).await;
        }
        pending().await
    }
}
