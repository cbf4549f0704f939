//! The admin API client: address parsing, connecting, and failover between peers. Every call can be repeated without
//! harm, so retrying it on another peer is always safe.

mod socket;

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, TryFutureExt as _};
use hyper_util::rt::TokioIo;
use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_proto::admin::inspect_client::InspectClient;
use meshgate_proto::admin::{GetSocketRequest, GetStatusRequest};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Response, Status};

use crate::failure::{Attempt, Failure};
use crate::flags::Global;
use crate::kubectl::Kubectl;
use crate::port_forward::Forward;

/// Default path of a peer's admin socket.
const SOCKET: &str = "/run/meshgate/admin.sock";
/// Default admin addresses: that of a peer on this node, then those of the demo's peers.
const DEFAULT_ADDRESSES: [&str; 4] = ["127.0.0.1:15000", "127.1.0.1:15000", "127.2.0.1:15000", "127.3.0.1:15000"];
/// Default timeout for connecting to one peer; `--timeout` overrides it.
const CONNECT: Duration = Duration::from_secs(3);
/// Timeout for one peer's response, after which the next peer is tried.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the response of a peer that asks the others first, and may have to give up on some.
pub const GATHER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum response size, enough for 100,000 routes.
pub const MAX_RESPONSE_SIZE: usize = 64 << 20;
/// The HTTP/2 flow-control window, large enough for several thousand routes without a window update.
const WINDOW: u32 = 4 << 20;

/// The address of a peer's admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Server {
    /// `host:port`
    Tcp(String),
    /// `unix:PATH`
    Unix(PathBuf),
}

impl Server {
    /// Parses `host:port`, `[v6]:port` or `unix:PATH`.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let wrong = || Failure::Usage(format!("--server `{text}` is neither host:port nor unix:PATH"));
        if let Some(path) = text.strip_prefix("unix:") {
            return if path.is_empty() { Err(wrong()) } else { Ok(Server::Unix(PathBuf::from(path))) };
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let bracketed = host.starts_with('[') && host.ends_with(']');
        let odd = host.contains(|c: char| c == '/' || c == '@' || c.is_whitespace()) || host.contains(':') != bracketed;
        if host.is_empty() || odd || port.parse::<u16>().map_or(true, |port| port == 0) {
            return Err(wrong());
        }
        Ok(Server::Tcp(text.to_owned()))
    }

    async fn connect(&self) -> Result<Channel, tonic::transport::Error> {
        match self {
            Server::Tcp(address) => endpoint(format!("http://{address}"))?.connect().await,
            Server::Unix(path) => {
                let path = path.clone();
                connect_with(move || UnixStream::connect(path.clone())).await
            }
        }
    }
}

/// A channel over the streams that `open` returns.
async fn connect_with<F, S>(open: impl Fn() -> F + Send + 'static) -> Result<Channel, tonic::transport::Error>
where
    F: Future<Output = io::Result<S>> + Send + 'static,
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    // Boxed, or the HTTP/2 client would be compiled again for each closure, and so for each call of the admin API.
    let connector: Box<dyn Fn(Uri) -> BoxFuture<'static, io::Result<TokioIo<S>>> + Send> =
        Box::new(move |_| Box::pin(open().map_ok(TokioIo::new)));
    // HTTP/2 requires an authority, although it means nothing here.
    endpoint("http://localhost".to_owned())?.connect_with_connector(tower::service_fn(connector)).await
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Server::Tcp(address) => f.write_str(address),
            Server::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

fn endpoint(uri: String) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(uri)?.initial_stream_window_size(WINDOW).initial_connection_window_size(WINDOW))
}

/// An admin API client that fails over between peers.
#[derive(Clone)]
pub struct Mesh {
    servers: Vec<Server>,
    /// The kubectl fallback, used when none of `servers` responds.
    cluster: Option<Kubectl>,
    /// The port forward through which a peer responded last.
    forward: Rc<RefCell<Option<Arc<Forward>>>>,
    /// The pods were searched for a newer peer than that of `forward`, in vain.
    only_older_pods: Cell<bool>,
    connect: Duration,
    /// Index of the server that responded last, which is tried first.
    first: Cell<usize>,
}

/// Why the peers that were tried so far gave no result.
#[derive(Default)]
struct Misses {
    attempts: Vec<Attempt>,
    /// The peers that do not know the call.
    older: Vec<String>,
}

impl Misses {
    /// Records a failure after which another peer is worth trying, and returns any other.
    fn add(&mut self, failure: Failure) -> Result<(), Failure> {
        match failure {
            Failure::Unreachable(failed) if failed.iter().all(|attempt| attempt.retryable) => {
                self.attempts.extend(failed);
            }
            Failure::Older(servers) => self.older.extend(servers),
            failure => return Err(failure),
        }
        Ok(())
    }

    fn add_kubectl(&mut self, problem: String) {
        self.attempts.push(Attempt {
            server: "kubectl".to_owned(),
            problem,
            timed_out: false,
            retryable: true,
            responded: false,
        });
    }

    fn into_failure(self) -> Failure {
        if self.older.is_empty() { Failure::Unreachable(self.attempts) } else { Failure::Older(self.older) }
    }
}

impl Mesh {
    /// Uses the servers given by the flags, or the default addresses.
    pub fn new(global: &Global) -> Result<Self, Failure> {
        let named = global.servers.iter().map(|text| text.trim()).filter(|text| !text.is_empty());
        let mut servers = named.map(Server::parse).collect::<Result<Vec<_>, _>>()?;
        let named = !servers.is_empty();
        let by_kubectl = global.context.is_some() || global.kubeconfig.is_some();
        if !named && !by_kubectl {
            servers = default_servers(Path::new(SOCKET));
        }
        let cluster = (!named).then(|| Kubectl::new(global));
        let connect = global.timeout.unwrap_or(CONNECT);
        let (only_older_pods, first) = Default::default();
        Ok(Self { servers, cluster, forward: Rc::default(), only_older_pods, connect, first })
    }

    /// A client for the one peer at `address`.
    pub fn at(&self, address: &str) -> Result<Self, Failure> {
        let servers = vec![Server::parse(address)?];
        Ok(Self { servers, cluster: None, forward: Rc::default(), first: Cell::new(0), ..self.clone() })
    }

    /// A copy that uses the default connect timeout, regardless of `--timeout`.
    pub fn with_default_connect_timeout(&self) -> Self {
        Self { connect: CONNECT, ..self.clone() }
    }

    /// A connection to the first peer that responds, preferring one that has the `Inspect` service. It keeps its port
    /// forward running. When a call on it fails, ask for a new one.
    pub async fn channel(&self) -> Result<Channel, Failure> {
        let current = async |channel: Channel| {
            Ok(InspectClient::new(channel.clone()).get_socket(GetSocketRequest {}).await?.map(|_| channel))
        };
        let any = async |channel: Channel| {
            Ok(AdminClient::new(channel.clone()).get_status(GetStatusRequest {}).await?.map(|_| channel))
        };
        match self.call_channel(RESPONSE_TIMEOUT, current).await {
            Err(Failure::Older(_) | Failure::Refused { .. }) => self.call_channel(RESPONSE_TIMEOUT, any).await,
            result => result,
        }
    }

    /// Like [`Mesh::call`], for the `Inspect` service. Fails with [`Failure::Older`] if only older peers respond.
    pub async fn inspect<T>(
        &self,
        ask: impl AsyncFn(InspectClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let client = |channel: Channel| InspectClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
        self.call_channel(GATHER_TIMEOUT, async |channel| ask(client(channel)).await).await
    }

    /// Tries the peers in turn, giving each one `limit` to respond.
    pub async fn call<T>(
        &self,
        limit: Duration,
        ask: impl AsyncFn(AdminClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let client = |channel: Channel| AdminClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
        self.call_channel(limit, async |channel| ask(client(channel)).await).await
    }

    /// Like [`Mesh::call`], for any service of the admin API.
    pub async fn call_channel<T>(
        &self,
        limit: Duration,
        ask: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let mut misses = Misses::default();
        let forward = self.forward.borrow().clone();
        // Once kubectl has found a peer, skip the servers that have already failed.
        if let Some(forward) = forward {
            match self.ask_pod(&forward, limit, &ask).await {
                Ok(answer) => return Ok(answer),
                Err(failure @ Failure::Older(_)) if self.only_older_pods.get() => return Err(failure),
                Err(Failure::Older(_)) => {}
                Err(failure) => misses.add(failure)?,
            }
        } else if let Some(answer) = self.ask_servers(limit, &ask, &mut misses).await? {
            return Ok(answer);
        }
        // If an older peer responded here, kubectl might lead to another mesh.
        let Some(cluster) = self.cluster.as_ref().filter(|_| misses.older.is_empty()) else {
            return Err(misses.into_failure());
        };
        let answer = self.ask_pods(cluster, limit, &ask, &mut misses).await?;
        self.only_older_pods.set(answer.is_none() && !misses.older.is_empty());
        answer.ok_or_else(|| misses.into_failure())
    }

    /// Tries the servers in turn.
    async fn ask_servers<T>(
        &self,
        limit: Duration,
        ask: &impl AsyncFn(Channel) -> Result<Response<T>, Status>,
        misses: &mut Misses,
    ) -> Result<Option<T>, Failure> {
        let (first, count) = (self.first.get(), self.servers.len());
        for index in (0..count).map(|n| (first + n) % count) {
            let server = &self.servers[index];
            match self.ask(&server.to_string(), server.connect(), limit, ask).await {
                Ok(answer) => {
                    self.first.set(index);
                    return Ok(Some(answer));
                }
                Err(failure) => misses.add(failure)?,
            }
        }
        Ok(None)
    }

    /// Tries the pods in turn, each through a new port forward, and keeps the last one through which a peer responded.
    async fn ask_pods<T>(
        &self,
        cluster: &Kubectl,
        limit: Duration,
        ask: &impl AsyncFn(Channel) -> Result<Response<T>, Status>,
        misses: &mut Misses,
    ) -> Result<Option<T>, Failure> {
        for pod in cluster.pods().await.map_err(|problem| misses.add_kubectl(problem)).unwrap_or_default() {
            let forward = match cluster.forward_to(&pod).await {
                Ok(forward) => Arc::new(forward),
                Err(problem) => {
                    misses.add_kubectl(format!("{}: {problem}", pod.name));
                    continue;
                }
            };
            let result = self.ask_pod(&forward, limit, ask).await;
            if !matches!(result, Err(Failure::Unreachable(_))) {
                self.forward.replace(Some(forward));
            }
            match result {
                Ok(answer) => return Ok(Some(answer)),
                Err(failure) => misses.add(failure)?,
            }
        }
        Ok(None)
    }

    async fn ask_pod<T>(
        &self,
        forward: &Arc<Forward>,
        limit: Duration,
        ask: &impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let (name, forward) = (format!("pod/{}", forward.pod), Arc::clone(forward));
        self.ask(&name, connect_with(move || Arc::clone(&forward).open()), limit, ask).await
    }

    /// Sends the request to one peer.
    async fn ask<T>(
        &self,
        server: &str,
        connecting: impl Future<Output = Result<Channel, tonic::transport::Error>>,
        limit: Duration,
        ask: &impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let failed = |problem, silent| {
            let attempt =
                Attempt { server: server.to_owned(), problem, timed_out: silent, retryable: true, responded: false };
            Err(Failure::Unreachable(vec![attempt]))
        };
        let channel = match timeout(self.connect, connecting).await {
            Ok(Ok(channel)) => channel,
            Ok(Err(error)) => return failed(root_cause(&error), false),
            Err(_) => return failed(format!("no connection within {:?}", self.connect), false),
        };
        match timeout(limit, ask(channel)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(failure_of(server, &status)),
            Err(_) => failed(format!("connected, but no response within {limit:?}"), true),
        }
    }
}

/// The default servers: the local admin socket if it exists, then the default TCP addresses. The socket may be left
/// over from another version, or belong to another user.
fn default_servers(socket: &Path) -> Vec<Server> {
    let socket = socket.exists().then(|| Server::Unix(socket.to_owned()));
    socket.into_iter().chain(DEFAULT_ADDRESSES.iter().map(|address| Server::Tcp((*address).to_owned()))).collect()
}

/// Whether to try another peer, because this one is unavailable or is not meshgate at all.
fn should_try_next_peer(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled) || status.source().is_some()
}

/// The failure that a call to `server` ended with.
pub fn failure_of(server: &str, status: &Status) -> Failure {
    let (server, problem) = (server.to_owned(), describe(status));
    let responded = status.source().is_none() && status.code() != Code::Cancelled;
    if should_try_next_peer(status) {
        return Failure::Unreachable(vec![Attempt { server, problem, timed_out: false, retryable: true, responded }]);
    }
    match status.code() {
        Code::InvalidArgument => Failure::Usage(problem),
        Code::Unimplemented => Failure::Older(vec![server]),
        Code::DeadlineExceeded => {
            Failure::Unreachable(vec![Attempt { server, problem, timed_out: true, retryable: false, responded }])
        }
        _ => Failure::Refused { server, problem },
    }
}

/// Formats a gRPC status for the user.
pub fn describe(status: &Status) -> String {
    let message = match status.source() {
        Some(source) => root_cause(source),
        None => status.message().to_owned(),
    };
    let text = match (status.code(), message.is_empty()) {
        (code, true) => code.to_string(),
        (Code::InvalidArgument, false) => message,
        (code, false) => format!("{message} ({code:?})"),
    };
    crate::table::clean(&text)
}

/// The innermost error, which has the most specific message.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        assert_eq!(Server::parse("127.0.0.1:15000").unwrap(), Server::Tcp("127.0.0.1:15000".into()));
        assert_eq!(Server::parse("[::1]:15000").unwrap(), Server::Tcp("[::1]:15000".into()));
        assert_eq!(Server::parse("unix:/run/a.sock").unwrap(), Server::Unix("/run/a.sock".into()));
        for wrong in ["", "host", "host:", ":1", "host:0", "host:65536", "::1:15000", "unix:", "http://host:1"] {
            assert!(Server::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_local_socket_comes_first_but_does_not_hide_loopback() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("admin.sock");
        assert_eq!(default_servers(&socket).len(), DEFAULT_ADDRESSES.len());
        std::fs::write(&socket, "").unwrap();
        assert_eq!(default_servers(&socket)[..2], [Server::Unix(socket), Server::Tcp("127.0.0.1:15000".into())]);
    }
}
