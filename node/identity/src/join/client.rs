//! The join client, which runs on the joining node.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::Uri;
use hyper_util::rt::TokioIo;
use meshgate_proto::join as pb;
use parking_lot::Mutex;
use pb::join_client::JoinClient;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Endpoint;

use super::{JOIN_TIMEOUT, JoinError, MAX_MESSAGE, MAX_SEEDS};
use crate::{InstanceId, JoinTls, NodeKey, NodeName, Trust};

/// A reconciler's response to a join request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinGrant {
    /// The node that the certificate is for.
    pub node: NodeName,
    /// The certificate (DER).
    pub certificate: Bytes,
    /// Gossip seed addresses.
    pub seeds: Vec<SocketAddr>,
}

/// Asks the reconciler at `address` for a certificate for this key.
///
/// # Errors
/// The reconciler is unreachable, is not trusted by `trust`, or refuses the request.
pub async fn join(
    address: SocketAddr,
    trust: &Trust,
    key: &NodeKey,
    token: &str,
    instance: InstanceId,
) -> Result<JoinGrant, JoinError> {
    let csr = key.signing_request().map_err(|error| JoinError::Refused(error.to_string()))?;
    let request = pb::JoinRequest { csr: csr.into(), token: token.to_owned(), instance: instance.0 };
    let asked = timeout(JOIN_TIMEOUT, send_request(address, trust, request)).await;
    asked.unwrap_or_else(|_| Err(JoinError::Unavailable(format!("no response from {address} within {JOIN_TIMEOUT:?}"))))
}

async fn send_request(address: SocketAddr, trust: &Trust, request: pb::JoinRequest) -> Result<JoinGrant, JoinError> {
    let unreachable = |error: String| JoinError::Unavailable(format!("reconciler at {address}: {error}"));
    let stream = JoinTls::dial(trust, address).await.map_err(|error| unreachable(error.to_string()))?;
    // The channel gets only this stream, so it cannot reconnect by itself.
    let once = Arc::new(Mutex::new(Some(stream)));
    let connector = tower::service_fn(move |_: Uri| {
        let stream = once.lock().take();
        async move { stream.map(TokioIo::new).ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)) }
    });
    let channel = Endpoint::from_static("http://join").connect_with_connector(connector).await;
    let channel = channel.map_err(|error| unreachable(error.to_string()))?;
    let mut client =
        JoinClient::new(channel).max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE);
    let answer = client.join(request).await.map_err(|status| match status.code() {
        Code::PermissionDenied | Code::InvalidArgument => JoinError::Refused(status.message().to_owned()),
        _ => unreachable(status.message().to_owned()),
    })?;
    let answer = answer.into_inner();
    if answer.mesh_id != trust.mesh_id() {
        return Err(JoinError::Refused(format!(
            "{address} belongs to mesh {}, not {}",
            answer.mesh_id,
            trust.mesh_id()
        )));
    }
    let seeds = answer.seeds.iter().take(MAX_SEEDS).filter_map(|seed| seed.parse().ok()).collect();
    Ok(JoinGrant { node: NodeName::from(answer.node.as_str()), certificate: answer.certificate, seeds })
}
