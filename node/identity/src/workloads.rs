//! Certificates by which this node speaks for the pods that run on it: one a service account.
//!
//! Keys are in memory and, where somebody else issues, on tmpfs (0600), so that a restarted process needs nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use rcgen::KeyPair;
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;

use super::files::{read_if_present, replace_private};
use super::node::{Current, loaded};
use super::x509::{certificates, pem};
use super::{Account, IdentityError, NodeKey, SpiffeId, Trust};

/// How long such a certificate is valid.
pub const WORKLOAD_LIFE: Duration = Duration::from_secs(24 * 3600);

const FILE: &str = "workloads.json";

/// What is signed before the connection's own secret, so that no other signature can stand for it.
pub(super) const CONTEXT: &[u8] = b"meshgate workload 1\0";

/// After a wait in vain nobody waits for as long.
const IN_VAIN: Duration = Duration::from_secs(10);

/// Proves that its holder may speak for a service account.
pub struct WorkloadCertificate {
    account: Account,
    current: Current,
    key: String,
}

impl WorkloadCertificate {
    /// What was issued for a key, checked: it is the account's and fits the key.
    pub fn new(mesh_id: &str, account: &Account, certificate: &[u8], key: &NodeKey) -> Result<Self, IdentityError> {
        Self::of(mesh_id, account, CertificateDer::from(certificate).into_owned(), &key.0)
    }

    fn of(
        mesh_id: &str,
        account: &Account,
        certificate: CertificateDer<'static>,
        key: &KeyPair,
    ) -> Result<Self, IdentityError> {
        let current = loaded(certificate, key, &SpiffeId::workload(mesh_id, account)?)?;
        Ok(WorkloadCertificate { account: account.clone(), current, key: key.serialize_pem() })
    }

    /// Whose it is.
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// The chain, the account's own certificate first (DER).
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.current.certified.cert
    }

    /// Signs what only the two ends of a connection know (RFC 5705).
    pub fn prove(&self, exported: &[u8]) -> Result<Vec<u8>, IdentityError> {
        self.current.sign(&[CONTEXT, exported].concat())
    }
}

impl fmt::Debug for WorkloadCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkloadCertificate").field("account", &self.account).finish_non_exhaustive()
    }
}

type Held = Arc<BTreeMap<Account, Arc<WorkloadCertificate>>>;

/// The certificates that this node holds. Cheap to clone.
#[derive(Clone)]
pub struct Workloads(Arc<Inner>);

struct Inner {
    trust: Trust,
    file: Option<PathBuf>,
    held: watch::Sender<Held>,
    vain: Mutex<Option<Instant>>,
}

#[derive(Serialize, Deserialize)]
struct Kept {
    namespace: String,
    service_account: String,
    certificate: String,
    key: String,
}

impl Workloads {
    /// None yet. `run`: the folder on tmpfs in which they are kept, if they are.
    pub fn new(trust: &Trust, run: Option<PathBuf>) -> Self {
        let file = run.map(|run| run.join(FILE));
        Workloads(Arc::new(Inner {
            trust: trust.clone(),
            file,
            held: watch::Sender::default(),
            vain: Mutex::default(),
        }))
    }

    /// Reads what an earlier process of this node kept; returns how many they are. What is not of this mesh is
    /// passed over.
    pub fn load(&self) -> Result<usize, IdentityError> {
        let Some(path) = &self.0.file else { return Ok(0) };
        let Some(text) = read_if_present(path)? else { return Ok(0) };
        let unusable = |reason: String| IdentityError::Content { path: path.clone(), reason };
        let all: Vec<Kept> = serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))?;
        let held = all.into_iter().filter_map(|kept| {
            let account = Account::new(&kept.namespace, &kept.service_account);
            let key = KeyPair::from_pem(&kept.key).ok()?;
            let certificate = certificates(&kept.certificate).ok()?.swap_remove(0);
            let one = WorkloadCertificate::of(self.mesh_id(), &account, certificate, &key).ok()?;
            Some((account, Arc::new(one)))
        });
        let held: Held = Arc::new(held.collect());
        let count = held.len();
        self.0.held.send_replace(held);
        Ok(count)
    }

    /// The mesh that they are of.
    pub fn mesh_id(&self) -> &str {
        self.0.trust.mesh_id()
    }

    /// Whether all are by the CA that signs now.
    pub fn are_current(&self) -> bool {
        self.0.held.borrow().values().all(|one| self.is_current(one))
    }

    fn is_current(&self, one: &WorkloadCertificate) -> bool {
        one.chain().first().is_some_and(|certificate| self.0.trust.is_current(certificate))
    }

    /// The account's certificate, if it is here.
    pub fn get(&self, account: &Account) -> Option<Arc<WorkloadCertificate>> {
        self.0.held.borrow().get(account).cloned()
    }

    /// The same, and waits for it if it is about to come: an account's first pod on a node is as fast as that.
    pub async fn wait(&self, account: &Account, limit: Duration) -> Option<Arc<WorkloadCertificate>> {
        let vain = || self.0.vain.lock();
        if let Some(held) = self.get(account) {
            return Some(held);
        }
        if vain().is_some_and(|at| at.elapsed() < IN_VAIN) {
            return None;
        }
        let mut held = self.0.held.subscribe();
        let late = timeout(limit, held.wait_for(|held| held.contains_key(account))).await.is_err();
        if late {
            *vain() = Some(Instant::now());
        }
        self.get(account)
    }

    /// Moves when certificates came or went.
    pub fn changed(&self) -> watch::Receiver<Held> {
        self.0.held.subscribe()
    }

    /// Which of these accounts need a certificate now: they have none, half of its life is gone, or the mesh has
    /// another CA.
    pub fn lacking(&self, accounts: &BTreeSet<Account>) -> Vec<Account> {
        let (held, now) = (self.0.held.borrow(), SystemTime::now());
        let fresh = |one: &Arc<WorkloadCertificate>| one.current.spent(now) < 0.5 && self.is_current(one);
        accounts.iter().filter(|account| !held.get(*account).is_some_and(fresh)).cloned().collect()
    }

    /// Takes what was issued, and lets go of all but `accounts`, which have pods here.
    pub fn replace(&self, accounts: &BTreeSet<Account>, issued: Vec<WorkloadCertificate>) -> Result<(), IdentityError> {
        let changed = self.0.held.send_if_modified(|held| {
            let gone = held.keys().any(|account| !accounts.contains(account));
            if !gone && issued.is_empty() {
                return false;
            }
            let mut now = BTreeMap::clone(held);
            now.retain(|account, _| accounts.contains(account));
            now.extend(issued.into_iter().map(|one| (one.account.clone(), Arc::new(one))));
            *held = Arc::new(now);
            true
        });
        if changed { self.keep() } else { Ok(()) }
    }

    fn keep(&self) -> Result<(), IdentityError> {
        let Some(path) = &self.0.file else { return Ok(()) };
        let kept = |one: &Arc<WorkloadCertificate>| Kept {
            namespace: one.account.namespace().to_owned(),
            service_account: one.account.name().to_owned(),
            certificate: one.chain().iter().map(pem).collect(),
            key: one.key.clone(),
        };
        let all: Vec<Kept> = self.0.held.borrow().values().map(kept).collect();
        let text = serde_json::to_string(&all).map_err(|error| IdentityError::Issue(error.to_string()))?;
        replace_private(path, &text)
    }
}

impl fmt::Debug for Workloads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Workloads").field("held", &self.0.held.borrow().len()).finish_non_exhaustive()
    }
}
