//! The client of a peer's Mesh gRPC service, over a stream that is already authenticated.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Uri;
use hyper_util::rt::TokioIo;
use meshgate_identity::NodeName;
use meshgate_proto::replication as pb;
use parking_lot::Mutex;
use pb::mesh_client::MeshClient;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use super::delta_log::MAX_PLAIN_BYTES;
use super::types::{BoxedIo, Dialer, ForwardError};

/// Timeout for connecting to a peer.
const DIAL_WAIT: Duration = Duration::from_secs(2);

/// Timeout of a key fetch, for the connection and for each response. It is short, so that a stalled peer leaves time to
/// ask others before the apply stops waiting.
const FETCH_WAIT: Duration = Duration::from_millis(500);

/// No further batch of keys is requested after this long. The keys received so far are returned.
const FETCH_TOTAL: Duration = Duration::from_secs(1);

/// Maximum message size: the largest plain delta, plus space for its envelope.
pub(super) const MAX_MESSAGE_BYTES: usize = 2 * MAX_PLAIN_BYTES;

/// Maximum keys in one call.
pub(super) const MAX_KEYS: usize = 64;

/// The largest body of a forwarded call.
pub(super) const MAX_FORWARD_BYTES: usize = MAX_PLAIN_BYTES;

/// Connects to a peer's Mesh service.
async fn connect(dialer: &dyn Dialer, node: &NodeName, addr: SocketAddr) -> io::Result<MeshClient<Channel>> {
    channel(dialer, node, addr).await.map(mesh_client)
}

pub(super) fn mesh_client(channel: Channel) -> MeshClient<Channel> {
    MeshClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// Connects to a peer's replication server.
pub(super) async fn channel(dialer: &dyn Dialer, node: &NodeName, addr: SocketAddr) -> io::Result<Channel> {
    let connecting = async {
        let io = dialer.dial(node, addr).await?;
        // The channel gets only this stream, so it cannot reconnect by itself.
        let once = Arc::new(Mutex::new(Some(io)));
        let connector = tower::service_fn(move |_: Uri| {
            let io = once.lock().take();
            async move { io.map(TokioIo::new).ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)) }
        });
        let endpoint = Endpoint::from_static("http://mesh");
        endpoint.connect_with_connector(connector).await.map_err(io::Error::other)
    };
    timeout(DIAL_WAIT, connecting).await.map_err(io::Error::from)?
}

/// Makes one-off calls to a peer: key fetches, forwarded calls and watches of its traffic.
#[derive(Clone)]
pub struct MeshRpcClient {
    pub(super) dialer: Arc<dyn Dialer>,
}

/// The connection of a forwarded call, which saves the next call a TLS handshake. Dropping it closes the connection.
#[derive(Debug, Default)]
pub struct KeptConnection(Option<(NodeName, SocketAddr, MeshClient<Channel>)>);

impl MeshRpcClient {
    /// Creates a client that connects through `dialer`.
    pub fn new(dialer: Arc<dyn Dialer>) -> Self {
        MeshRpcClient { dialer }
    }

    /// Fetches those of the requested private keys that the peer has, as pairs of hash and PKCS#8 DER. A slow fetch may
    /// return only some. The caller must check that each key matches its hash.
    ///
    /// # Errors
    /// The peer is unreachable or does not respond. Retrying is safe.
    pub async fn fetch_keys(
        &self,
        node: &NodeName,
        addr: SocketAddr,
        key_hashes: &[[u8; 32]],
    ) -> Result<Vec<([u8; 32], Bytes)>, ForwardError> {
        let begun = Instant::now();
        let connecting = connect(self.dialer.as_ref(), node, addr);
        let connected = timeout(FETCH_WAIT, connecting).await.map_err(|_| ForwardError::Timeout)?;
        let mut client = connected.map_err(unreachable(node))?;
        let mut found = Vec::new();
        for hashes in key_hashes.chunks(MAX_KEYS) {
            let key_hashes = hashes.iter().map(|hash| Bytes::copy_from_slice(hash)).collect();
            let call = timeout(FETCH_WAIT, client.fetch_keys(pb::FetchKeysRequest { key_hashes })).await;
            let answer = match call.map_or(Err(ForwardError::Timeout), |answer| answer.map_err(from_status)) {
                Ok(answer) => answer.into_inner(),
                Err(error) if found.is_empty() => return Err(error),
                Err(_) => break,
            };
            let wanted = |key: pb::PrivateKey| {
                let hash = <[u8; 32]>::try_from(key.key_hash.as_ref()).ok()?;
                hashes.contains(&hash).then_some((hash, key.der))
            };
            found.extend(answer.keys.into_iter().filter_map(wanted));
            if begun.elapsed() > FETCH_TOTAL {
                break;
            }
        }
        Ok(found)
    }

    /// Forwards a call to a peer, and waits at most `within` for the response.
    ///
    /// # Errors
    /// The peer returned an error, or did not respond in time. Retrying is safe.
    pub async fn forward(
        &self,
        node: &NodeName,
        addr: SocketAddr,
        method: &str,
        body: Bytes,
        within: Duration,
    ) -> Result<Bytes, ForwardError> {
        let request = pb::ForwardRequest { method: method.to_owned(), body };
        self.forward_on(&mut KeptConnection::default(), node, addr, request, within).await
    }

    /// Like [`MeshRpcClient::forward`], but leaves the connection in `kept` after a success. If a call fails on a kept
    /// connection, it is repeated on a new one.
    ///
    /// # Errors
    /// The peer returned an error, or did not respond in time. Retrying is safe.
    pub async fn forward_on(
        &self,
        kept: &mut KeptConnection,
        node: &NodeName,
        addr: SocketAddr,
        request: pb::ForwardRequest,
        within: Duration,
    ) -> Result<Bytes, ForwardError> {
        let call = async {
            let mut open = kept.0.take().filter(|(to, at, _)| to == node && *at == addr).map(|(.., client)| client);
            loop {
                let is_new = open.is_none();
                let mut client = match open.take() {
                    Some(client) => client,
                    None => connect(self.dialer.as_ref(), node, addr).await.map_err(unreachable(node))?,
                };
                match client.forward(request.clone()).await {
                    Ok(response) => {
                        kept.0 = Some((node.clone(), addr, client));
                        return Ok(response.into_inner().body);
                    }
                    Err(status) if is_new => return Err(from_status(status)),
                    // Another process may have taken over the peer's address.
                    Err(_) => {}
                }
            }
        };
        timeout(within, call).await.unwrap_or(Err(ForwardError::Timeout))
    }
}

fn unreachable(node: &NodeName) -> impl Fn(io::Error) -> ForwardError {
    let node = node.clone();
    move |error| ForwardError::Unavailable(format!("{node} can't be reached: {error}"))
}

/// Converts an error to a gRPC status. [`from_status`] is the inverse.
pub(super) fn to_status(error: ForwardError) -> Status {
    match error {
        ForwardError::UnknownMethod(method) => Status::unimplemented(method),
        ForwardError::Unavailable(why) => Status::unavailable(why),
        ForwardError::Invalid(why) => Status::invalid_argument(why),
        ForwardError::Timeout => Status::deadline_exceeded("the call timed out"),
    }
}

fn from_status(status: Status) -> ForwardError {
    let message = status.message().to_owned();
    match status.code() {
        Code::Unimplemented => ForwardError::UnknownMethod(message),
        Code::InvalidArgument | Code::OutOfRange => ForwardError::Invalid(message),
        Code::DeadlineExceeded => ForwardError::Timeout,
        code if message.is_empty() => ForwardError::Unavailable(code.description().to_lowercase()),
        _ => ForwardError::Unavailable(message),
    }
}

/// An accepted stream, with the node name from its certificate.
pub(super) struct PeerIo {
    pub(super) io: BoxedIo,
    pub(super) peer: PeerIdentity,
}

/// The authenticated peer. The server adds it to the extensions of each request.
#[derive(Clone, Debug)]
pub(super) struct PeerIdentity(pub(super) NodeName);

/// The node that sent a request.
pub(super) fn peer<T>(request: &Request<T>) -> Result<NodeName, Status> {
    let identity = request.extensions().get::<PeerIdentity>();
    identity.map(|identity| identity.0.clone()).ok_or_else(|| Status::unauthenticated("no peer certificate"))
}
