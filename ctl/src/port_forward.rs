//! Reaches a peer in a Kubernetes cluster through kubectl: its admin port with `port-forward`, and its admin socket
//! with `exec`.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::process::Stdio;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader, Lines, ReadBuf};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStderr, ChildStdout};
use tokio::time::timeout;

use crate::kubectl::{Kubectl, Limits, error_line};

/// Timeout for a kubectl command, and for a port forward to start.
pub const KUBECTL: Duration = Duration::from_secs(10);
/// The admin port of a peer, unless its pod has the annotation `meshgate.dev/admin-port`.
const PORT: u16 = 15000;
/// Label selector for the pods of all peers.
const PODS: &str = "app.kubernetes.io/part-of=meshgate";
/// The `app.kubernetes.io/name` of the gateways' pods.
const GATEWAY: &str = "meshgate-gateway";
/// That of the ambient mesh's helper, which is not a peer.
const HELPER: &str = "meshgate-helper";
/// The peer's container in its pod.
const CONTAINER: &str = "meshgate";
/// Maximum number of pods to try.
const TRIES: usize = 5;
/// Maximum size of the list of pods, which has one short line for each.
const MAX_POD_LIST: usize = 16 << 20;

/// The pod of a peer.
pub struct PeerPod {
    /// Its name.
    pub name: String,
    admin_port: u16,
}

/// A running port forward. Dropping it stops kubectl.
pub struct Forward {
    /// The name of the pod.
    pub pod: String,
    address: SocketAddr,
    _kubectl: Child,
    /// Must stay open: kubectl prints a line for each connection and exits if that fails.
    _output: Lines<BufReader<ChildStdout>>,
}

impl Forward {
    /// Opens a connection, which keeps the port forward running.
    pub async fn open(self: Arc<Self>) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        Ok(tokio::io::join(Owning { reader, _owned: self }, writer))
    }
}

/// A reader that owns the process that it depends on.
struct Owning<R, T> {
    reader: R,
    _owned: T,
}

impl<R: AsyncRead + Unpin, T: Unpin> AsyncRead for Owning<R, T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(cx, buf)
    }
}

impl Kubectl {
    /// Runs `meshctl relay` in a pod. Returns its input and output, which stop kubectl when dropped, and its errors.
    pub fn relay(&self, pod: &str) -> io::Result<(impl AsyncRead + AsyncWrite + Send + Unpin + use<>, ChildStderr)> {
        let mut command = self.command();
        command.args(["exec", "--request-timeout=0", "-i", pod, "-c", CONTAINER, "--", "meshctl", "relay"]);
        let mut kubectl = command.stdin(Stdio::piped()).spawn()?;
        match (kubectl.stdin.take(), kubectl.stdout.take(), kubectl.stderr.take()) {
            (Some(writer), Some(reader), Some(errors)) => {
                Ok((tokio::io::join(Owning { reader, _owned: kubectl }, writer), errors))
            }
            _ => Err(io::Error::other("cannot read the output of kubectl")),
        }
    }

    /// The first few peers' pods: ready ones first, and gateways before reconcilers.
    ///
    /// # Errors
    /// A message for the user if kubectl is missing, cannot reach the cluster, or finds no peer.
    pub async fn pods(&self) -> Result<Vec<PeerPod>, String> {
        let ready = concat!(
            r#"{range .items[*]}{.metadata.name}{" "}{.status.conditions[?(@.type=="Ready")].status}{" "}"#,
            r#"{.metadata.labels.app\.kubernetes\.io/name}{" "}"#,
            r#"{.metadata.annotations.meshgate\.dev/admin-port}{"\n"}{end}"#
        );
        let format = format!("jsonpath={ready}");
        let arguments = ["get", "pods", "-l", PODS, "--field-selector=status.phase=Running", "-o", &format];
        let limits = Limits { timeout: KUBECTL, max_bytes: MAX_POD_LIST };
        let output = self.run(&arguments, None, limits).await.map_err(|error| error.in_command("get pods"))?;
        let pods = best_pods(&String::from_utf8_lossy(&output));
        if pods.is_empty() {
            return Err(format!("no running pod with label {PODS} in namespace {}", self.namespace));
        }
        Ok(pods)
    }

    /// Forwards a local port to the admin port of a pod.
    pub async fn forward_to(&self, pod: &PeerPod) -> Result<Forward, String> {
        let PeerPod { name: pod, admin_port } = pod;
        let mut command = self.command();
        // Let kubectl pick a free local port, because several meshctl processes may run at once.
        command.args(["port-forward", "--address=127.0.0.1", &format!("pod/{pod}"), &format!(":{admin_port}")]);
        let mut kubectl = command.spawn().map_err(|error| format!("cannot run kubectl: {error}"))?;
        let lines = kubectl.stdout.take().map(|stdout| BufReader::new(stdout).lines());
        let mut lines = lines.ok_or("cannot read the output of kubectl")?;
        match timeout(KUBECTL, lines.next_line()).await {
            Ok(Ok(Some(line))) => match forwarded(&line) {
                Some(address) => Ok(Forward { pod: pod.to_owned(), address, _kubectl: kubectl, _output: lines }),
                None => Err(format!("unexpected output from kubectl port-forward: {line:?}")),
            },
            Ok(_) => {
                let output = timeout(KUBECTL, kubectl.wait_with_output()).await;
                let stderr = output.ok().and_then(Result::ok).map(|output| output.stderr).unwrap_or_default();
                Err(format!("kubectl port-forward: {}", error_line(&stderr)))
            }
            Err(_) => Err(format!("kubectl port-forward did not start within {KUBECTL:?}")),
        }
    }
}

/// Picks the pods to try from lines of name, readiness, `app.kubernetes.io/name` and admin port.
fn best_pods(lines: &str) -> Vec<PeerPod> {
    let pods = lines.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let (name, ready, app) = (fields.next()?, fields.next()?, fields.next());
        let port = fields.next().and_then(|port| port.parse().ok()).unwrap_or(PORT);
        (app != Some(HELPER)).then_some((ready != "True", app != Some(GATEWAY), name, port))
    });
    let mut pods = Vec::from_iter(pods);
    pods.sort_unstable();
    pods.into_iter().take(TRIES).map(|(.., name, admin_port)| PeerPod { name: name.to_owned(), admin_port }).collect()
}

/// The address in `Forwarding from 127.0.0.1:41321 -> 15000`.
fn forwarded(line: &str) -> Option<SocketAddr> {
    line.strip_prefix("Forwarding from ")?.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ready_gateways_come_first_and_helpers_never() {
        let lines = "a False meshgate-gateway\nb True meshgate-helper\nc True meshgate-reconciler \nd True meshgate-gateway 9\n";
        let pods = best_pods(lines).into_iter().map(|pod| format!("{}:{}", pod.name, pod.admin_port));
        assert_eq!(Vec::from_iter(pods), ["d:9", "c:15000", "a:15000"]);
    }

    #[test]
    fn the_forwarded_address_is_read() {
        assert_eq!(forwarded("Forwarding from 127.0.0.1:41321 -> 15000").unwrap().to_string(), "127.0.0.1:41321");
        assert_eq!(forwarded("error: lost connection"), None);
        assert_eq!(forwarded("Forwarding from nowhere"), None);
    }
}
