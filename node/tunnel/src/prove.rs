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

use super::codec::{self, Proof};
use super::frame::{FrameReader, FrameWriter, GIVEN_UP, Incoming, Kind, MALFORMED, StreamError};
use super::metrics::TunnelMetrics;
use super::peers::Link;
use super::principals::{FIRST, NODE, Shown, UNSAID, exported};
use super::shared::Shared;
use super::{Refusal, Speaker, TunnelFailureKind};

/// How long an account's first certificate on this node is waited for.
const CERTIFICATE_LIMIT: Duration = Duration::from_secs(2);
/// How long a proof may take to be answered.
const PROOF_LIMIT: Duration = Duration::from_secs(2);

impl Shared {
    /// The number by which a stream on the connection says who speaks.
    pub(super) async fn number(&self, link: &Link, speaker: &Speaker) -> Result<u32, TunnelFailureKind> {
        let account = match speaker {
            Speaker::Unsaid => return Ok(UNSAID),
            Speaker::Node => return Ok(NODE),
            Speaker::Pod(account) => account,
        };
        if let Some(shown) = link.proven.by_account.load().get(account) {
            return Ok(shown.number);
        }
        if link.proven.unheard.load(Ordering::Relaxed) {
            return Ok(UNSAID);
        }
        match self.workloads.wait(account, CERTIFICATE_LIMIT).await {
            // Once a connection: in a box, so that requests have no room for it.
            Some(certificate) => Box::pin(prove(link, certificate, &self.metrics)).await,
            // The leader's word about its address is proof enough to be served, if not to everybody.
            None => {
                self.metrics.shown("no_certificate");
                Ok(UNSAID)
            }
        }
    }

    /// Shows renewed certificates where the ones before were shown, so that streams outlive those.
    pub(super) async fn renew_proofs(&self) {
        let links: Vec<Arc<Link>> = self.peers.all().iter().flat_map(|peer| peer.links()).collect();
        join_all(links.iter().map(|link| self.renew_on(link))).await;
    }

    async fn renew_on(&self, link: &Link) {
        let shown = link.proven.by_account.load_full();
        for (account, shown) in shown.iter() {
            let renewed = self.workloads.get(account).filter(|now| !Arc::ptr_eq(now, &shown.certificate));
            if let Some(certificate) = renewed
                && let Err(error) = prove(link, certificate, &self.metrics).await
            {
                tracing::warn!(%account, %error, "a peer does not take the renewed certificate");
            }
        }
    }
}

/// Proves an account; returns its number.
async fn prove(
    link: &Link,
    certificate: Arc<WorkloadCertificate>,
    metrics: &TunnelMetrics,
) -> Result<u32, TunnelFailureKind> {
    let late = |_| Err(TunnelFailureKind::Unreachable("a proof was not answered in time".to_owned()));
    let result = timeout(PROOF_LIMIT, prove_in_turn(link, certificate)).await.unwrap_or_else(late);
    metrics.shown(match &result {
        Ok(UNSAID) => "older_peer",
        Ok(_) => "ok",
        Err(TunnelFailureKind::Refused(_)) => "refused",
        Err(_) => "broken",
    });
    result
}

async fn prove_in_turn(link: &Link, certificate: Arc<WorkloadCertificate>) -> Result<u32, TunnelFailureKind> {
    let mut last = link.proven.last.lock().await;
    let before = link.proven.by_account.load().get(certificate.account()).cloned();
    let number = match before {
        // Another stream's turn did it.
        Some(shown) if Arc::ptr_eq(&shown.certificate, &certificate) => return Ok(shown.number),
        Some(shown) => shown.number,
        None => last.saturating_add(1).max(FIRST),
    };
    *last = number.max(*last);
    match ask(&link.connection, number, &certificate).await {
        Ok(Incoming::Frame(Kind::Accepted, _)) => {
            let shown = Shown { number, certificate };
            link.proven.by_account.rcu(|all| {
                let mut all = HashMap::clone(all);
                all.insert(shown.certificate.account().clone(), shown.clone());
                all
            });
            Ok(number)
        }
        Ok(Incoming::Frame(Kind::Refused, content)) => {
            Err(TunnelFailureKind::Refused(codec::decode_refusal(content).unwrap_or(Refusal::Denied)))
        }
        Err(StreamError::Reset(MALFORMED)) => {
            link.proven.unheard.store(true, Ordering::Relaxed);
            Ok(UNSAID)
        }
        Ok(_) => Err(TunnelFailureKind::Unreachable("a proof was neither accepted nor refused".to_owned())),
        Err(error) => Err(TunnelFailureKind::Unreachable(error.to_string())),
    }
}

async fn ask(connection: &Connection, number: u32, certificate: &WorkloadCertificate) -> Result<Incoming, StreamError> {
    let lost = |error: String| StreamError::Connection(error);
    let exported = exported(connection, number).map_err(lost)?;
    let signature = certificate.prove(&exported).map_err(|error| lost(error.to_string()))?;
    let (send, receive) = connection.open_bi().await.map_err(|error| lost(error.to_string()))?;
    let (mut writer, mut reader) = (FrameWriter::new(send, GIVEN_UP), FrameReader::new(receive));
    let proof = Proof { number, chain: certificate.chain().to_vec(), signature };
    writer.queue(Kind::Prove, |buffer| buffer.extend_from_slice(&codec::encode_proof(&proof)));
    // Who refuses or does not know it reads no more; the answer says which.
    let _ = writer.finish().await;
    reader.next().await
}
