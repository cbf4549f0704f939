//! The sender's side of workload identity: proves a service account on a connection, and proves it again when its
//! certificate is renewed.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use meshgate_identity::WorkloadCertificate;
use quinn::Connection;
use tokio::time::timeout;

use crate::metrics::TunnelMetrics;
use crate::pool::peers::Link;
use crate::principals::{AcceptedProof, FIRST_ACCOUNT, NODE, UNSPECIFIED, exported};
use crate::protocol::codec::{self, Proof};
use crate::protocol::frame::{ABANDONED, FrameReader, FrameWriter, Incoming, Kind, MALFORMED, StreamError};
use crate::shared::Shared;
use crate::socket::congestion::backlog_of;
use crate::{StreamPrincipal, StreamRefusal, TunnelFailureKind};

const LOG: &str = "meshgate_tunnel::prove";

/// How long to wait for this node's first certificate of a service account.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the peer to accept or refuse a proof.
const PROOF_TIMEOUT: Duration = Duration::from_secs(2);

impl Shared {
    /// Returns the principal's number on the connection. Proves a service account first if it is new there.
    pub(crate) async fn principal_number(
        &self,
        link: &Link,
        speaker: &StreamPrincipal,
        earlier: Option<&Arc<WorkloadCertificate>>,
    ) -> Result<u32, TunnelFailureKind> {
        let account = match speaker {
            StreamPrincipal::Unsaid => return Ok(UNSPECIFIED),
            StreamPrincipal::Node => return Ok(NODE),
            StreamPrincipal::Pod(account) => account,
        };
        if let Some(shown) = link.proven.by_account.load().get(account) {
            return Ok(shown.number);
        }
        if !link.proven.is_supported() {
            return Ok(UNSPECIFIED);
        }
        let timeout = if earlier.is_some() { Duration::ZERO } else { CERTIFICATE_TIMEOUT };
        match self.config.workloads.wait(account, timeout).await.or_else(|| earlier.cloned()) {
            // Boxed: a proof is rare, and should not enlarge the future of every request.
            Some(certificate) => Box::pin(prove(link, certificate, &self.metrics)).await,
            // The receiver can still identify the pod by its address in the snapshot, which some policies accept.
            None => {
                self.metrics.shown("no_certificate");
                Ok(UNSPECIFIED)
            }
        }
    }

    /// Proves renewed certificates wherever their predecessors were proven, so that streams outlive the old ones.
    pub(crate) async fn renew_proofs(&self) {
        let links: Vec<Arc<Link>> = self.peers.all().iter().flat_map(|peer| peer.links()).collect();
        join_all(links.iter().map(|link| self.renew_on(link))).await;
    }

    async fn renew_on(&self, link: &Link) {
        let shown = link.proven.by_account.load_full();
        for (account, shown) in shown.iter() {
            let renewed = self.config.workloads.get(account).filter(|now| !Arc::ptr_eq(now, &shown.certificate));
            if let Some(certificate) = renewed
                && let Err(error) = prove(link, certificate, &self.metrics).await
            {
                tracing::warn!(target: LOG, %account, %error, "peer did not accept the renewed workload certificate");
            }
        }
    }
}

/// Proves a service account and returns its principal number.
async fn prove(
    link: &Link,
    certificate: Arc<WorkloadCertificate>,
    metrics: &TunnelMetrics,
) -> Result<u32, TunnelFailureKind> {
    let late = |_| Err(TunnelFailureKind::Unreachable("timed out proving a workload identity".to_owned()));
    let result = timeout(PROOF_TIMEOUT, prove_locked(link, certificate)).await.unwrap_or_else(late);
    metrics.shown(match &result {
        Ok(UNSPECIFIED) => "older_peer",
        Ok(_) => "ok",
        Err(TunnelFailureKind::Refused(_)) => "refused",
        Err(_) => "broken",
    });
    result
}

async fn prove_locked(link: &Link, certificate: Arc<WorkloadCertificate>) -> Result<u32, TunnelFailureKind> {
    let mut last = link.proven.last.lock().await;
    let before = link.proven.by_account.load().get(certificate.account()).cloned();
    let number = match before {
        // Another stream proved it while this one waited for the lock.
        Some(shown) if Arc::ptr_eq(&shown.certificate, &certificate) => return Ok(shown.number),
        Some(shown) => shown.number,
        None => last.saturating_add(1).max(FIRST_ACCOUNT),
    };
    *last = number.max(*last);
    match send_proof(&link.connection, number, &certificate).await {
        Ok(Incoming::Frame(Kind::Accepted, _)) => {
            let shown = AcceptedProof { number, certificate };
            link.proven.by_account.rcu(|all| {
                let mut all = HashMap::clone(all);
                all.insert(shown.certificate.account().clone(), shown.clone());
                all
            });
            Ok(number)
        }
        Ok(Incoming::Frame(Kind::Refused, content)) => {
            Err(TunnelFailureKind::Refused(codec::decode_refusal(content).unwrap_or(StreamRefusal::Denied)))
        }
        Err(StreamError::Reset(MALFORMED)) => {
            link.proven.unsupported.store(true, Ordering::Relaxed);
            Ok(UNSPECIFIED)
        }
        Ok(_) => Err(TunnelFailureKind::Unreachable("unexpected reply to a workload identity proof".to_owned())),
        Err(error) => Err(TunnelFailureKind::Unreachable(error.to_string())),
    }
}

async fn send_proof(
    connection: &Connection,
    number: u32,
    certificate: &WorkloadCertificate,
) -> Result<Incoming, StreamError> {
    let lost = |error: String| StreamError::Connection(error);
    let exported = exported(connection, number).map_err(lost)?;
    let signature = certificate.prove(&exported).map_err(|error| lost(error.to_string()))?;
    let (send, receive) = connection.open_bi().await.map_err(|error| lost(error.to_string()))?;
    let (mut writer, mut reader) =
        (FrameWriter::new(send, &backlog_of(connection), ABANDONED), FrameReader::new(receive));
    let proof = Proof { number, chain: certificate.chain().to_vec(), signature };
    writer.queue(Kind::Prove, |buffer| buffer.extend_from_slice(&codec::encode_proof(&proof)));
    // A peer that refuses or does not support proofs stops reading. Its reply says which it was.
    let _ = writer.finish().await;
    reader.next().await
}
