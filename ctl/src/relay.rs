//! `meshctl relay`: copies standard input and output to the local peer's admin socket. Another meshctl runs it in a pod
//! with `kubectl exec`, so Kubernetes decides who may watch traffic.

use tokio::io::{copy, stdin, stdout};
use tokio::net::UnixStream;

use crate::connect::Mesh;
use crate::failure::{Failure, Outcome};

/// Copies in both directions until either side closes.
pub async fn run(mesh: &Mesh) -> Result<Outcome, Failure> {
    let path = mesh.socket_path().await?;
    let socket = UnixStream::connect(&path).await.map_err(|error| Failure::Socket {
        problem: format!("cannot use the admin socket {}: {error}", path.display()),
        advice: "run meshctl as root or as the peer's user".to_owned(),
    })?;
    let (mut from_peer, mut to_peer) = socket.into_split();
    let (mut input, mut output) = (stdin(), stdout());
    let copied = tokio::select! {
        copied = copy(&mut input, &mut to_peer) => copied,
        copied = copy(&mut from_peer, &mut output) => copied,
    };
    copied.map(|_| Outcome::Success).map_err(Failure::Local)
}
