//! Who speaks on a connection. Its dialler proves a service account once, by a certificate and a signature over
//! what only the two ends of the connection know; streams then quote a number.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::join_all;
use meshgate_identity::{Account, Trust, WorkloadCertificate};
use quinn::Connection;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::codec::{self, Proof};
use super::frame::{FrameReader, FrameWriter, GIVEN_UP, Incoming, Kind, MALFORMED, StreamError};
use super::metrics::TunnelMetrics;
use super::peers::Link;
use super::{Refusal, Shared, Speaker, TunnelFailureKind};

/// The number of older peers, which don't say who speaks.
pub(super) const UNSAID: u32 = 0;
/// The number of the node itself.
pub(super) const NODE: u32 = 1;
/// The first number of a service account.
const FIRST: u32 = 2;

/// Accounts that one connection may have proven.
const MAX_PROVEN: usize = 1024;
/// How long an account's first certificate on this node is waited for.
const CERTIFICATE_LIMIT: Duration = Duration::from_secs(2);
/// How long a proof may take to be answered.
const PROOF_LIMIT: Duration = Duration::from_secs(2);
/// Names what is exported from TLS (RFC 5705).
const LABEL: &[u8] = b"EXPORTER-meshgate-workload";

/// What this node has proven on a connection that it dialled.
#[derive(Default)]
pub(super) struct Proven {
    by_account: ArcSwap<HashMap<Account, Shown>>,
    /// The last number that was used; held while an account is proven.
    last: Mutex<u32>,
    /// The peer is older and takes no proofs.
    unheard: AtomicBool,
}

#[derive(Clone)]
struct Shown {
    number: u32,
    certificate: Arc<WorkloadCertificate>,
}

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

fn exported(connection: &Connection, number: u32) -> Result<[u8; 32], String> {
    let mut exported = [0; 32];
    let done = connection.export_keying_material(&mut exported, LABEL, &number.to_be_bytes());
    done.map(|()| exported).map_err(|_| "TLS exports nothing".to_owned())
}

/// What the other side of a connection has proven here. Clones share it.
#[derive(Clone)]
pub(super) struct Heard {
    by_number: Arc<ArcSwap<HashMap<u32, Speaking>>>,
    trust: Trust,
}

/// An account for which the other side may speak.
#[derive(Clone)]
struct Speaking {
    account: Account,
    /// Cancelled when its certificate has ended, and no other one came.
    ended: CancellationToken,
    not_after: SystemTime,
}

impl Heard {
    pub(super) fn new(trust: Trust) -> Self {
        Heard { by_number: Arc::default(), trust }
    }

    /// Who speaks by a number, and what is cancelled when it may not any more. `None`: nobody has proven it.
    pub(super) fn speaker(&self, number: u32) -> Option<(Speaker, Option<CancellationToken>)> {
        match number {
            UNSAID => Some((Speaker::Unsaid, None)),
            NODE => Some((Speaker::Node, None)),
            _ => self.speaking(number).map(|one| (Speaker::Pod(one.account), Some(one.ended))),
        }
    }

    fn speaking(&self, number: u32) -> Option<Speaking> {
        self.by_number.load().get(&number).cloned()
    }

    /// Looks at a proof; returns why it is not believed, if it is not.
    pub(super) fn take(&self, connection: &Connection, content: Bytes) -> Result<Option<&'static str>, StreamError> {
        let Proof { number, chain, signature } = codec::decode_proof(content)?;
        if number < FIRST {
            return Err(codec::Malformed("a number that is no account's").into());
        }
        let exported = exported(connection, number).map_err(StreamError::Connection)?;
        let (account, not_after) = match self.trust.proven(&chain, &exported, &signature) {
            Ok(proven) => proven,
            Err(error) => {
                tracing::debug!(from = %connection.remote_address(), %error, "a peer may not speak for a pod");
                return Ok(Some(error.reason()));
            }
        };
        let before = self.speaking(number);
        if before.as_ref().is_some_and(|before| before.account != account) {
            return Err(codec::Malformed("the number of another account").into());
        }
        if before.is_none() && self.by_number.load().len() >= MAX_PROVEN {
            return Ok(Some("too_many"));
        }
        let ended = before.map_or_else(CancellationToken::new, |before| before.ended);
        let speaking = Speaking { account, ended, not_after };
        self.by_number.rcu(|all| {
            let mut all = HashMap::clone(all);
            all.insert(number, speaking.clone());
            all
        });
        Ok(None)
    }

    /// Lets go of accounts whose certificates have ended, and ends their streams. Returns how many they were.
    pub(super) fn expire(&self) -> usize {
        let lasts = |one: &Speaking| self.trust.lasts(one.not_after);
        if self.by_number.load().values().all(lasts) {
            return 0;
        }
        let before = self.by_number.rcu(|all| {
            let kept = all.iter().filter(|(_, one)| lasts(one));
            kept.map(|(number, one)| (*number, one.clone())).collect::<HashMap<_, _>>()
        });
        let ended: Vec<&Speaking> = before.values().filter(|one| !lasts(one)).collect();
        ended.iter().for_each(|one| one.ended.cancel());
        ended.len()
    }
}
