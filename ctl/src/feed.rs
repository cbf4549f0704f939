//! A stream of the `Traffic` service that is opened again when it breaks.

use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use meshgate_proto::admin::filtered_traffic_client::FilteredTrafficClient;
use meshgate_proto::admin::traffic_client::TrafficClient;
use meshgate_proto::admin::traffic_details_client::TrafficDetailsClient;
use meshgate_proto::admin::{
    DetailedTapResponse, DetailedTopResponse, FilteredTapRequest, TopRequest, TopResponse, WatchCallsRequest,
    WatchCallsResponse,
};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::connect::{MAX_RESPONSE_SIZE, Mesh, failure_of};
use crate::failure::Failure;

/// A peer sends a message every second. After this time without one, the stream counts as broken.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before each attempt to open a broken stream again.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Stands for the peer in errors.
const SERVER: &str = "the peer's admin socket";

/// The request of a streaming call.
pub trait Call: Clone {
    /// What the stream carries.
    type Message;

    /// Makes the call.
    async fn open(self, channel: Channel) -> Result<Messages<Self::Message>, Status>;
}

type Messages<T> = BoxStream<'static, Result<T, Status>>;

fn traffic(channel: Channel) -> TrafficClient<Channel> {
    TrafficClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE)
}

fn details(channel: Channel) -> TrafficDetailsClient<Channel> {
    TrafficDetailsClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE)
}

impl Call for FilteredTapRequest {
    type Message = DetailedTapResponse;

    async fn open(self, channel: Channel) -> Result<Messages<DetailedTapResponse>, Status> {
        if !self.outcome_filter.is_empty() {
            let mut client = FilteredTrafficClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
            return Ok(client.tap(self).await?.into_inner().boxed());
        }
        let request = self.base.unwrap_or_default();
        match details(channel.clone()).tap(request.clone()).await {
            Err(status) if status.code() == Code::Unimplemented => {
                Ok(traffic(channel).tap(request).await?.into_inner().map_ok(Into::into).boxed())
            }
            response => Ok(response?.into_inner().boxed()),
        }
    }
}

impl Call for TopRequest {
    type Message = DetailedTopResponse;

    async fn open(self, channel: Channel) -> Result<Messages<DetailedTopResponse>, Status> {
        match details(channel.clone()).top(self).await {
            Err(status) if status.code() == Code::Unimplemented => {
                Ok(traffic(channel).top(self).await?.into_inner().map_ok(Into::into).boxed())
            }
            response => Ok(response?.into_inner().boxed()),
        }
    }
}

impl Call for WatchCallsRequest {
    type Message = WatchCallsResponse;

    async fn open(self, channel: Channel) -> Result<Messages<WatchCallsResponse>, Status> {
        Ok(details(channel).watch_calls(self).await?.into_inner().boxed())
    }
}

/// What happened next on a feed.
pub enum Update<T> {
    /// A message arrived.
    Message(T),
    /// The stream broke; this is the warning for the user. The next update is a message again.
    Lost(String),
}

/// The messages of a call.
pub struct Feed<'a, C: Call> {
    mesh: &'a Mesh,
    call: C,
    stream: Option<Messages<C::Message>>,
    /// A message has arrived, so the request is valid and permitted.
    has_worked: bool,
}

impl<'a, C: Call> Feed<'a, C> {
    /// A feed that connects when it is first read.
    pub fn new(mesh: &'a Mesh, call: C) -> Self {
        Self { mesh, call, stream: None, has_worked: false }
    }

    /// The next update. Fails only before the first message; after that it keeps reconnecting.
    pub async fn next(&mut self) -> Result<Update<C::Message>, Failure> {
        loop {
            let was_open = self.stream.is_some();
            if self.has_worked && !was_open {
                sleep(RECONNECT_DELAY).await;
            }
            match self.try_next().await {
                Ok(message) => return Ok(Update::Message(message)),
                Err(failure) if !self.has_worked => return Err(failure),
                Err(failure) if was_open => {
                    return Ok(Update::Lost(format!("warning: {}; reconnecting", failure.summary())));
                }
                Err(_) => {}
            }
        }
    }

    /// The next message, after at most one attempt to connect.
    pub async fn try_next(&mut self) -> Result<C::Message, Failure> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => in_time(self.call.clone().open(self.mesh.socket_channel().await?)).await?,
        };
        let message = in_time(stream.try_next()).await?;
        let message = message.ok_or_else(|| failure_of(SERVER, &Status::unavailable("the peer ended the stream")))?;
        (self.stream, self.has_worked) = (Some(stream), true);
        Ok(message)
    }
}

impl Feed<'_, TopRequest> {
    /// The newest report that has arrived already, if there is any.
    pub fn skip_to_latest(&mut self) -> Option<TopResponse> {
        let stream = self.stream.as_mut()?;
        std::iter::from_fn(|| stream.try_next().now_or_never()?.ok()?).last()?.base
    }

    /// The first report that covers the whole window of the request.
    pub async fn full_window(&mut self) -> Result<TopResponse, Failure> {
        Ok(self.full_window_detailed().await?.base.unwrap_or_default())
    }

    /// The same with details.
    pub async fn full_window_detailed(&mut self) -> Result<DetailedTopResponse, Failure> {
        let mut report = self.try_next().await?;
        // Each report adds a second.
        for _ in 1..self.call.window_seconds {
            if report.base.as_ref().is_some_and(|base| base.seconds.round() >= f64::from(self.call.window_seconds)) {
                break;
            }
            report = self.try_next().await?;
        }
        Ok(report)
    }
}

async fn in_time<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Failure> {
    let silent = |_| Err(Status::deadline_exceeded(format!("no message within {SILENCE_TIMEOUT:?}")));
    timeout(SILENCE_TIMEOUT, call).await.unwrap_or_else(silent).map_err(|status| failure_of(SERVER, &status))
}
