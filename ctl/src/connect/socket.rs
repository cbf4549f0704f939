//! Reaches a peer's admin socket, which alone serves live traffic: directly if it is on this machine, otherwise through
//! `kubectl exec`.

use std::future::ready;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_proto::admin::inspect_client::InspectClient;
use meshgate_proto::admin::{GetSocketRequest, GetSocketResponse, ListPeersRequest, Peer};
use tokio::io::AsyncReadExt;
use tokio::process::ChildStderr;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::{Mesh, Misses, RESPONSE_TIMEOUT, Server, connect_with};
use crate::failure::Failure;
use crate::kubectl::Kubectl;
use crate::port_forward::KUBECTL;

/// The most bytes that are read from the error output of `kubectl exec`.
const MAX_ERROR_OUTPUT: u64 = 4096;
/// Timeout for reading them.
const ERROR_OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);

async fn get_socket(channel: Channel) -> Result<Response<(Channel, GetSocketResponse)>, Status> {
    Ok(InspectClient::new(channel.clone()).get_socket(GetSocketRequest {}).await?.map(|socket| (channel, socket)))
}

impl Mesh {
    /// A connection to a peer's admin socket, which serves `Traffic` and all other services. It keeps its kubectl
    /// running. When a call on it fails, ask for a new one.
    pub async fn socket_channel(&self) -> Result<Channel, Failure> {
        let mut misses = Misses::default();
        // As in `call_channel`, a mesh that was found through kubectl is kept.
        let by_kubectl = self.forward.borrow().is_some();
        let found =
            if by_kubectl { None } else { self.ask_servers(RESPONSE_TIMEOUT, &get_socket, &mut misses).await? };
        let Some((channel, socket)) = found else {
            return match self.cluster.as_ref().filter(|_| misses.older.is_empty()) {
                Some(cluster) => self.relay(cluster, misses).await,
                None => Err(misses.into_failure()),
            };
        };
        if matches!(self.servers[self.first.get()], Server::Unix(_)) {
            return Ok(channel);
        }
        let problem = match self.open_socket(&socket).await {
            Ok(channel) => return Ok(channel),
            Err(problem) => problem,
        };
        let Some(cluster) = &self.cluster else {
            let advice = "run meshctl on that peer's machine, as root or as the peer's user; \
                          on Kubernetes, leave out --server and MESHCTL_SERVER so that meshctl uses `kubectl exec`";
            return Err(Failure::Socket { problem, advice: advice.to_owned() });
        };
        let other_way = match self.relay(cluster, Misses::default()).await {
            Ok(relayed) if is_same_mesh(channel, relayed.clone()).await => return Ok(relayed),
            Ok(_) => "kubectl leads to a different mesh".to_owned(),
            Err(failure) => failure.summary(),
        };
        let advice = "run meshctl as root or as the peer's user, or name the cluster with --context".to_owned();
        Err(Failure::Socket { problem: format!("{problem}; {other_way}"), advice })
    }

    /// The path of the admin socket of the first server that responds. Never uses kubectl.
    pub async fn socket_path(&self) -> Result<PathBuf, Failure> {
        let mut misses = Misses::default();
        let found = self.ask_servers(RESPONSE_TIMEOUT, &get_socket, &mut misses).await?;
        let (_, socket) = found.ok_or_else(|| misses.into_failure())?;
        path_of(&socket).map_err(|problem| Failure::Socket { problem, advice: "the peer's log".to_owned() })
    }

    /// Connects to the socket that a peer named, if that peer is the one that listens there.
    async fn open_socket(&self, socket: &GetSocketResponse) -> Result<Channel, String> {
        let server = Server::Unix(path_of(socket)?);
        let name = format!("cannot use the admin socket of {}, {}", socket.node, socket.path);
        match self.ask(&name, server.connect(), RESPONSE_TIMEOUT, &get_socket).await {
            Ok((channel, there)) if there.node == socket.node => Ok(channel),
            Ok((_, there)) => Err(format!("{name}: on this machine it belongs to {}", there.node)),
            Err(failure) => Err(failure.summary()),
        }
    }

    /// Runs `meshctl relay` in the pods in turn, until a peer responds through one.
    async fn relay(&self, cluster: &Kubectl, mut misses: Misses) -> Result<Channel, Failure> {
        for pod in cluster.pods().await.map_err(|problem| misses.add_kubectl(problem)).unwrap_or_default() {
            let pod = pod.name;
            let (name, errors) = (format!("pod/{pod}"), Arc::new(Mutex::new(None)));
            let (kubectl, latest_errors) = (cluster.clone(), Arc::clone(&errors));
            let connecting = connect_with(move || {
                ready(kubectl.relay(&pod).map(|(stream, stderr)| {
                    if let Ok(mut latest) = latest_errors.lock() {
                        *latest = Some(stderr);
                    }
                    stream
                }))
            });
            let failure = match self.ask(&name, connecting, KUBECTL, &get_socket).await {
                Ok((channel, _)) => return Ok(channel),
                Err(failure) => failure,
            };
            let stderr = errors.lock().ok().and_then(|mut errors| errors.take());
            match error_output(stderr).await {
                said if said.is_empty() => misses.add(failure)?,
                said if said.contains("unrecognized subcommand") => misses.older.push(name),
                said if said.to_ascii_lowercase().contains("forbidden") => {
                    let advice = "you need the verbs `get` and `create` on pods/exec in meshgate's namespace";
                    return Err(Failure::Socket {
                        problem: format!("kubectl exec: {said}"),
                        advice: advice.to_owned(),
                    });
                }
                said => misses.add_kubectl(format!("exec in {name}: {said}")),
            }
        }
        Err(misses.into_failure())
    }
}

fn path_of(socket: &GetSocketResponse) -> Result<PathBuf, String> {
    if socket.path.is_empty() {
        return Err(format!("{} has no admin socket: {}", socket.node, socket.problem));
    }
    Ok(PathBuf::from(&socket.path))
}

/// Whether the peer behind `other` knows the very process behind `one`.
async fn is_same_mesh(one: Channel, other: Channel) -> bool {
    let peers = async |channel| -> Vec<Peer> {
        let listed = timeout(RESPONSE_TIMEOUT, AdminClient::new(channel).list_peers(ListPeersRequest {})).await;
        listed.ok().and_then(Result::ok).map(|response| response.into_inner().peers).unwrap_or_default()
    };
    let Some(own) = peers(one).await.into_iter().find(|peer| peer.self_) else { return false };
    peers(other).await.iter().any(|peer| peer.node == own.node && peer.instance == own.instance)
}

/// What `kubectl exec` and the command in the pod wrote to stderr, as one line.
async fn error_output(stderr: Option<ChildStderr>) -> String {
    let mut bytes = Vec::new();
    if let Some(stderr) = stderr {
        // After a timeout or an error, what was read so far is still worth showing.
        let _ = timeout(ERROR_OUTPUT_TIMEOUT, stderr.take(MAX_ERROR_OUTPUT).read_to_end(&mut bytes)).await;
    }
    String::from_utf8_lossy(&bytes).split_whitespace().collect::<Vec<_>>().join(" ")
}
