//! The nodes that were removed from the cluster, and which certificates that revokes.
//!
//! A record is never withdrawn, so it does not matter from where or in which order a peer learns of them. It lapses
//! when no certificate that it revokes could be accepted any more.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use meshgate_core::resource::Resource;
use meshgate_core::snapshot::RemovedNode;
use meshgate_wire::{Snapshot, decode_resource};
use tokio::sync::watch;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::authority::{BACKDATED, NODE_LIFE};
use super::files::{read_if_present, replace_private};
use super::{EXPIRED_GRACE, IdentityError, NodeName, Role, SpiffeId};

const FILE: &str = "removed-nodes.json";

/// How far the clocks of two reconcilers may differ, in seconds.
const CLOCK_SKEW: u64 = BACKDATED.as_secs();

/// For how many seconds after a removal new certificates are revoked too. Clocks differ, and a released reconciler
/// admits a deleted Node until Kubernetes removes its pod, about a minute later. After that a certificate is valid even
/// with the same UID, because a restore of etcd can bring a Node back.
const REVOKED_AFTER_REMOVAL: u64 = CLOCK_SKEW;

/// How long a record is kept, in seconds.
const RETENTION: u64 = REVOKED_AFTER_REMOVAL + NODE_LIFE.as_secs() + EXPIRED_GRACE.as_secs() + CLOCK_SKEW;

/// The removed nodes that this process knows of. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct RemovedNodes(watch::Sender<BTreeSet<RemovedNode>>);

impl RemovedNodes {
    /// Adds records, and drops those that have lapsed.
    pub fn add(&self, nodes: impl IntoIterator<Item = RemovedNode>) {
        let now = unix_now();
        let is_needed = |node: &RemovedNode| now <= node.removed_at.saturating_add(RETENTION);
        self.0.send_if_modified(|all| {
            let before = all.len();
            all.retain(is_needed);
            let kept = all.len();
            all.extend(nodes.into_iter().filter(is_needed));
            kept != before || kept != all.len()
        });
    }

    /// Records that a Node was found deleted just now.
    pub fn add_deleted(&self, name: &str, uid: &str) {
        self.add([RemovedNode::new(name, uid, unix_now())]);
    }

    /// Adds the records that a leader has published.
    pub fn add_published(&self, snapshot: &Snapshot) {
        let resources =
            RemovedNode::keys().filter_map(|key| decode_resource(key.kind, &snapshot.get(&key)?.value).ok());
        let records = resources.filter_map(|resource| match resource {
            Resource::RemovedNodes(nodes) => Some(nodes),
            _ => None,
        });
        self.add(Vec::from_iter(records.flatten()));
    }

    /// The records.
    pub fn all(&self) -> BTreeSet<RemovedNode> {
        self.0.borrow().clone()
    }

    /// Subscribes to changes of the records.
    pub fn subscribe(&self) -> watch::Receiver<BTreeSet<RemovedNode>> {
        self.0.subscribe()
    }

    /// Adds the records that an earlier process saved in the run folder.
    pub fn load(&self, run: &Path) -> Result<(), IdentityError> {
        let path = run.join(FILE);
        let Some(text) = read_if_present(&path)? else { return Ok(()) };
        let saved: Vec<RemovedNode> =
            serde_json::from_str(&text).map_err(|error| IdentityError::Content { path, reason: error.to_string() })?;
        self.add(saved);
        Ok(())
    }

    /// Saves the records in the run folder. The next process finds keys there before it has applied a snapshot.
    pub fn save(&self, run: &Path) -> Result<(), IdentityError> {
        let text = serde_json::to_string(&self.all()).map_err(|error| IdentityError::Issue(error.to_string()))?;
        replace_private(&run.join(FILE), &text)
    }

    /// Whether a node certificate (DER) is revoked.
    pub fn revokes(&self, certificate: &[u8]) -> bool {
        let all = self.0.borrow();
        !all.is_empty() && Holder::of(certificate).is_some_and(|holder| holder.is_among(&all))
    }

    /// Resolves when a node certificate (DER) is revoked.
    pub fn revocation(&self, certificate: &[u8]) -> impl Future<Output = ()> + Send + use<> {
        let holder = Holder::of(certificate);
        let mut records = self.subscribe();
        async move {
            let is_revoked = records.wait_for(|all| holder.as_ref().is_some_and(|it| it.is_among(all))).await.is_ok();
            if !is_revoked {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// What a certificate says about its node.
struct Holder {
    name: NodeName,
    /// `None` if a released reconciler issued it, or the holder itself.
    uid: Option<String>,
    issued_at: u64,
}

impl Holder {
    fn of(certificate: &[u8]) -> Option<Self> {
        let Role::Node(name) = SpiffeId::of_certificate(certificate).ok()?.role else { return None };
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let uid = parsed.subject().iter_organizational_unit().find_map(|unit| unit.as_str().ok()).map(str::to_owned);
        let not_before = u64::try_from(parsed.validity().not_before.timestamp()).unwrap_or_default();
        Some(Holder { name, uid, issued_at: not_before + BACKDATED.as_secs() })
    }

    fn is_among(&self, all: &BTreeSet<RemovedNode>) -> bool {
        let name = &*self.name.0;
        all.range(RemovedNode::new(name, "", 0)..).take_while(|node| node.name == name).any(|node| {
            self.uid.as_ref().is_none_or(|uid| *uid == node.uid)
                && self.issued_at <= node.removed_at.saturating_add(REVOKED_AFTER_REMOVAL)
        })
    }
}

fn unix_now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
