//! The workload certificates with which this node acts for its pods, one for each service account.
//!
//! Keys are held in memory. If another node issues the certificates, they are also stored on tmpfs (mode 0600), so that
//! the process can restart without the issuer.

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
use super::node::{LoadedCertificate, loaded};
use super::x509::{certificates, pem};
use super::{Account, IdentityError, NodeKey, SpiffeId, Trust};

/// Lifetime of a workload certificate.
pub const WORKLOAD_LIFE: Duration = Duration::from_secs(24 * 3600);

const FILE: &str = "workloads.json";

/// Domain separation prefix of a proof, so that no other signature can be used as one.
pub(super) const CONTEXT: &[u8] = b"meshgate workload 1\0";

/// After a wait for a certificate times out, further waits are skipped for this long.
const WAIT_COOLDOWN: Duration = Duration::from_secs(10);

/// A certificate and key that prove that their holder may act for a service account.
pub struct WorkloadCertificate {
    account: Account,
    current: LoadedCertificate,
    key: String,
}

impl WorkloadCertificate {
    /// Pairs an issued certificate with its key. Fails unless it names `account` and matches the key.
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

    /// The service account.
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// The chain, the account's own certificate first (DER).
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.current.certified.cert
    }

    /// Signs keying material exported from a TLS connection (RFC 5705).
    pub fn prove(&self, exported: &[u8]) -> Result<Vec<u8>, IdentityError> {
        self.current.sign(&[CONTEXT, exported].concat())
    }
}

impl fmt::Debug for WorkloadCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkloadCertificate").field("account", &self.account).finish_non_exhaustive()
    }
}

type CertificateMap = Arc<BTreeMap<Account, Arc<WorkloadCertificate>>>;

/// The certificates that this node holds. Cheap to clone.
#[derive(Clone)]
pub struct Workloads(Arc<Inner>);

struct Inner {
    trust: Trust,
    file: Option<PathBuf>,
    held: watch::Sender<CertificateMap>,
    last_timeout: Mutex<Option<Instant>>,
}

#[derive(Serialize, Deserialize)]
struct StoredCertificate {
    namespace: String,
    service_account: String,
    certificate: String,
    key: String,
}

impl Workloads {
    /// Creates an empty set. If `run` is given, certificates are stored in that folder, which should be on tmpfs.
    pub fn new(trust: &Trust, run: Option<PathBuf>) -> Self {
        let file = run.map(|run| run.join(FILE));
        Workloads(Arc::new(Inner {
            trust: trust.clone(),
            file,
            held: watch::Sender::default(),
            last_timeout: Mutex::default(),
        }))
    }

    /// Loads the certificates that an earlier process stored, and returns how many there are. Entries that are invalid
    /// or belong to another mesh are skipped.
    pub fn load(&self) -> Result<usize, IdentityError> {
        let Some(path) = &self.0.file else { return Ok(0) };
        let Some(text) = read_if_present(path)? else { return Ok(0) };
        let unusable = |reason: String| IdentityError::Content { path: path.clone(), reason };
        let all: Vec<StoredCertificate> = serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))?;
        let held = all.into_iter().filter_map(|kept| {
            let account = Account::new(&kept.namespace, &kept.service_account);
            let key = KeyPair::from_pem(&kept.key).ok()?;
            let certificate = certificates(&kept.certificate).ok()?.swap_remove(0);
            let one = WorkloadCertificate::of(self.mesh_id(), &account, certificate, &key).ok()?;
            Some((account, Arc::new(one)))
        });
        let held: CertificateMap = Arc::new(held.collect());
        let count = held.len();
        self.0.held.send_replace(held);
        Ok(count)
    }

    /// The mesh ID.
    pub fn mesh_id(&self) -> &str {
        self.0.trust.mesh_id()
    }

    /// Whether the current signing CA issued all of the certificates.
    pub fn are_current(&self) -> bool {
        self.0.held.borrow().values().all(|one| self.is_current(one))
    }

    fn is_current(&self, one: &WorkloadCertificate) -> bool {
        one.chain().first().is_some_and(|certificate| self.0.trust.is_current(certificate))
    }

    /// The account's certificate, if this node holds one.
    pub fn get(&self, account: &Account) -> Option<Arc<WorkloadCertificate>> {
        self.0.held.borrow().get(account).cloned()
    }

    /// All certificates that this node holds.
    pub fn all(&self) -> Vec<Arc<WorkloadCertificate>> {
        self.0.held.borrow().values().cloned().collect()
    }

    /// Like [`Workloads::get`], but waits up to `limit`, because an account's first pod on a node can send traffic
    /// before its certificate arrives.
    pub async fn wait(&self, account: &Account, limit: Duration) -> Option<Arc<WorkloadCertificate>> {
        let vain = || self.0.last_timeout.lock();
        if let Some(held) = self.get(account) {
            return Some(held);
        }
        if vain().is_some_and(|at| at.elapsed() < WAIT_COOLDOWN) {
            return None;
        }
        let mut held = self.0.held.subscribe();
        let late = timeout(limit, held.wait_for(|held| held.contains_key(account))).await.is_err();
        if late {
            *vain() = Some(Instant::now());
        }
        self.get(account)
    }

    /// Subscribes to changes of the set.
    pub fn changed(&self) -> watch::Receiver<CertificateMap> {
        self.0.held.subscribe()
    }

    /// Returns the accounts that need a certificate: they have none, it is past half of its lifetime, or the CA has
    /// been rotated.
    pub fn lacking(&self, accounts: &BTreeSet<Account>) -> Vec<Account> {
        let (held, now) = (self.0.held.borrow(), SystemTime::now());
        let fresh =
            |one: &Arc<WorkloadCertificate>| !one.current.is_aged(&self.0.trust, 0.5, now) && self.is_current(one);
        accounts.iter().filter(|account| !held.get(*account).is_some_and(fresh)).cloned().collect()
    }

    /// Adds newly issued certificates, and drops those that are not for `accounts`, the accounts with pods on this
    /// node.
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
        if changed { self.persist() } else { Ok(()) }
    }

    fn persist(&self) -> Result<(), IdentityError> {
        let Some(path) = &self.0.file else { return Ok(()) };
        let kept = |one: &Arc<WorkloadCertificate>| StoredCertificate {
            namespace: one.account.namespace().to_owned(),
            service_account: one.account.name().to_owned(),
            certificate: one.chain().iter().map(pem).collect(),
            key: one.key.clone(),
        };
        let all: Vec<StoredCertificate> = self.0.held.borrow().values().map(kept).collect();
        let text = serde_json::to_string(&all).map_err(|error| IdentityError::Issue(error.to_string()))?;
        replace_private(path, &text)
    }
}

impl fmt::Debug for Workloads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Workloads").field("held", &self.0.held.borrow().len()).finish_non_exhaustive()
    }
}
