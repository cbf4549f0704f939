//! Who speaks on a connection. Its dialler proves a service account once, by a certificate and a signature over
//! what only the two ends of the connection know; streams then quote a number.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use bytes::Bytes;
use meshgate_identity::{Account, Trust, WorkloadCertificate};
use quinn::Connection;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::Speaker;
use super::codec::{self, Proof};
use super::frame::StreamError;

/// The number of older peers, which don't say who speaks.
pub(super) const UNSAID: u32 = 0;
/// The number of the node itself.
pub(super) const NODE: u32 = 1;
/// The first number of a service account.
pub(super) const FIRST: u32 = 2;

/// Accounts that one connection may have proven.
const MAX_PROVEN: usize = 1024;
/// Names what is exported from TLS (RFC 5705).
const LABEL: &[u8] = b"EXPORTER-meshgate-workload";

/// What this node has proven on a connection that it dialled.
#[derive(Default)]
pub(super) struct Proven {
    pub by_account: ArcSwap<HashMap<Account, Shown>>,
    /// The last number that was used; held while an account is proven.
    pub last: Mutex<u32>,
    /// The peer is older and takes no proofs.
    pub unheard: AtomicBool,
}

/// A certificate that the peer accepted, and the principal number that it was given.
#[derive(Clone)]
pub(super) struct Shown {
    pub number: u32,
    pub certificate: Arc<WorkloadCertificate>,
}

/// Derives the TLS keying material that a proof signs. It binds the proof to this connection and principal number.
pub(super) fn exported(connection: &Connection, number: u32) -> Result<[u8; 32], String> {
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
