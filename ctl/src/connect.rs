//! The admin API client: address parsing, connecting, and failover between peers. Every call is read-only, so retrying
//! it on another peer is always safe.

use std::cell::{Cell, OnceCell};
use std::error::Error;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use meshgate_proto::admin::admin_client::AdminClient;
use tokio::net::UnixStream;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

use crate::failure::{Attempt, Failure};
use crate::flags::Global;
use crate::port_forward::{Forward, Kubectl};

/// Default path of a peer's admin socket.
const SOCKET: &str = "/run/meshgate/admin.sock";
/// Default admin addresses: that of a peer on this node, then those of the demo's peers.
const DEFAULT_ADDRESSES: [&str; 4] = ["127.0.0.1:15000", "127.1.0.1:15000", "127.2.0.1:15000", "127.3.0.1:15000"];
/// Default timeout for connecting to one peer; `--timeout` overrides it.
const CONNECT: Duration = Duration::from_secs(3);
/// Timeout for one peer's response, after which the next peer is tried.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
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

    async fn connect(&self) -> Result<Channel, Box<dyn Error>> {
        match self {
            Server::Tcp(address) => Ok(endpoint(format!("http://{address}"))?.connect().await?),
            Server::Unix(path) => {
                let path = path.clone();
                let connector = tower::service_fn(move |_| {
                    let path = path.clone();
                    async move { Ok::<_, io::Error>(TokioIo::new(UnixStream::connect(path).await?)) }
                });
                // HTTP/2 requires an authority, although it means nothing on a Unix socket.
                Ok(endpoint("http://localhost".to_owned())?.connect_with_connector(connector).await?)
            }
        }
    }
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
pub struct Mesh {
    servers: Vec<Server>,
    /// The kubectl fallback, used when none of `servers` responds.
    cluster: Option<Kubectl>,
    forward: Rc<OnceCell<Forward>>,
    connect: Duration,
    /// Index of the server that responded last, which is tried first.
    first: Cell<usize>,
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
        Ok(Self { servers, cluster, forward: Rc::default(), connect, first: Cell::new(0) })
    }

    /// A copy that uses the default connect timeout, regardless of `--timeout`.
    pub fn with_default_connect_timeout(&self) -> Self {
        let (servers, cluster, forward) = (self.servers.clone(), self.cluster.clone(), Rc::clone(&self.forward));
        Self { servers, cluster, forward, connect: CONNECT, first: self.first.clone() }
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
        let mut attempts = Vec::new();
        let count = self.servers.len();
        // Once kubectl has found a peer, skip the servers that have already failed.
        let known = if self.forward.get().is_some() { 0 } else { count };
        for index in (0..known).map(|n| (self.first.get() + n) % count) {
            match self.ask(&self.servers[index], limit, &ask).await {
                Ok(answer) => {
                    self.first.set(index);
                    return Ok(answer);
                }
                Err(Failure::Unreachable(failed)) if failed.iter().all(|attempt| attempt.retryable) => {
                    attempts.extend(failed);
                }
                Err(failure) => return Err(failure),
            }
        }
        let Some(cluster) = &self.cluster else { return Err(Failure::Unreachable(attempts)) };
        let forwarded = match self.forward.get() {
            Some(forward) => Ok(forward),
            None => cluster.forward().await.map(|forward| self.forward.get_or_init(|| forward)),
        };
        match forwarded {
            Ok(forward) => self.ask(&Server::Tcp(forward.address.clone()), limit, &ask).await,
            Err(problem) => {
                let server = "kubectl".to_owned();
                attempts.push(Attempt { server, problem, timed_out: false, retryable: true });
                Err(Failure::Unreachable(attempts))
            }
        }
    }

    /// Sends the request to one peer.
    async fn ask<T>(
        &self,
        server: &Server,
        limit: Duration,
        ask: &impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let failed = |problem, silent| {
            let attempt = Attempt { server: server.to_string(), problem, timed_out: silent, retryable: true };
            Err(Failure::Unreachable(vec![attempt]))
        };
        let channel = match timeout(self.connect, server.connect()).await {
            Ok(Ok(channel)) => channel,
            Ok(Err(error)) => return failed(root_cause(&*error), false),
            Err(_) => return failed(format!("no connection within {:?}", self.connect), false),
        };
        match timeout(limit, ask(channel)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) if should_try_next_peer(&status) => failed(describe(&status), false),
            Ok(Err(status)) => Err(refusal(server, &status)),
            Err(_) => failed(format!("connected, but no response within {limit:?}"), true),
        }
    }
}

/// The default servers: the local admin socket if it exists, otherwise the default TCP addresses.
fn default_servers(socket: &Path) -> Vec<Server> {
    if socket.exists() {
        return vec![Server::Unix(socket.to_owned())];
    }
    DEFAULT_ADDRESSES.iter().map(|address| Server::Tcp((*address).to_owned())).collect()
}

/// Whether to try another peer, because this one is unavailable or is not meshgate at all.
fn should_try_next_peer(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled) || status.source().is_some()
}

fn refusal(server: &Server, status: &Status) -> Failure {
    match status.code() {
        Code::InvalidArgument => Failure::Usage(describe(status)),
        Code::DeadlineExceeded => Failure::Unreachable(vec![Attempt {
            server: server.to_string(),
            problem: describe(status),
            timed_out: true,
            retryable: false,
        }]),
        _ => Failure::Refused { server: server.to_string(), problem: describe(status) },
    }
}

/// Formats a gRPC status for the user.
fn describe(status: &Status) -> String {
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
    fn the_local_socket_comes_before_the_demo() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("admin.sock");
        assert_eq!(default_servers(&socket).len(), DEFAULT_ADDRESSES.len());
        std::fs::write(&socket, "").unwrap();
        assert_eq!(default_servers(&socket), [Server::Unix(socket)]);
    }
}
