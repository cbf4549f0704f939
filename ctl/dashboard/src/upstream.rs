//! Calls to a peer's admin API, with a timeout and a new connection after a failure.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::response::Problem;

/// The timeout for a response, and for the next message of a stream, which a peer sends every second.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for finding a peer, which may involve kubectl.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Connects to any peer that responds. The futures need not be `Send`. An error is a message for the user.
pub trait Connector {
    /// A channel to the admin API. It is requested again after a call on it has failed.
    fn channel(&self) -> impl Future<Output = Result<Channel, String>>;

    /// A channel to the admin socket, which alone serves live traffic. It is requested for each stream.
    fn socket_channel(&self) -> impl Future<Output = Result<Channel, String>>;
}

/// The connection to a peer that all calls share.
pub(crate) struct Upstream<C> {
    connector: C,
    current: Mutex<Option<Arc<Channel>>>,
}

impl<C: Connector> Upstream<C> {
    /// Connects at the first call.
    pub(crate) fn new(connector: C) -> Self {
        Self { connector, current: Mutex::new(None) }
    }

    /// Makes a call. If the connection fails, repeats it once on a new one, which is safe because calls only read.
    pub(crate) async fn call<T>(
        &self,
        call: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Problem> {
        let mut failed = None;
        loop {
            let channel = self.channel(failed.as_ref()).await?;
            match attempt(call(Channel::clone(&channel))).await {
                Err(problem) if problem.status == StatusCode::BAD_GATEWAY && failed.is_none() => failed = Some(channel),
                result => return result,
            }
        }
    }

    /// A new connection to an admin socket. Streams do not share one, so a slow page cannot hold up another.
    pub(crate) async fn socket(&self) -> Result<Channel, Problem> {
        connect(self.connector.socket_channel(), StatusCode::SERVICE_UNAVAILABLE).await
    }

    /// The shared channel. It is replaced if it is still the one that `failed`.
    async fn channel(&self, failed: Option<&Arc<Channel>>) -> Result<Arc<Channel>, Problem> {
        let shared = async {
            let mut current = self.current.lock().await;
            let usable = current.take().filter(|channel| !failed.is_some_and(|failed| Arc::ptr_eq(failed, channel)));
            let channel = match usable {
                Some(channel) => channel,
                None => Arc::new(self.connector.channel().await?),
            };
            *current = Some(Arc::clone(&channel));
            Ok(channel)
        };
        connect(shared, StatusCode::BAD_GATEWAY).await
    }
}

async fn connect<T>(connecting: impl Future<Output = Result<T, String>>, status: StatusCode) -> Result<T, Problem> {
    let result = timeout(CONNECT_TIMEOUT, connecting).await;
    let result = result.unwrap_or_else(|_| Err(format!("no connection to a peer within {CONNECT_TIMEOUT:?}")));
    result.map_err(|message| Problem::new(status, message))
}

/// Waits for one response.
pub(crate) async fn attempt<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Problem> {
    match timeout(RESPONSE_TIMEOUT, call).await {
        Ok(result) => result.map(Response::into_inner).map_err(|status| problem(&status)),
        Err(_) => Err(timed_out()),
    }
}

/// The error for a peer that has stopped responding.
pub(crate) fn timed_out() -> Problem {
    Problem::new(StatusCode::BAD_GATEWAY, format!("the peer did not respond within {RESPONSE_TIMEOUT:?}"))
}

/// Converts a failed call. 502 means that the connection failed; other statuses come from the peer.
pub(crate) fn problem(status: &Status) -> Problem {
    if status.source().is_some() || status.code() == Code::Cancelled {
        return Problem::new(StatusCode::BAD_GATEWAY, "the connection to the peer was lost");
    }
    match status.code() {
        Code::Unimplemented => {
            Problem::new(StatusCode::NOT_IMPLEMENTED, "the connected peer runs an older version; upgrade it")
        }
        Code::InvalidArgument => Problem::new(StatusCode::BAD_REQUEST, status.message()),
        _ => Problem::new(StatusCode::SERVICE_UNAVAILABLE, status.message()),
    }
}
