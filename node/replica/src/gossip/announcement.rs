//! Signs this node's metadata, and decides which updates the whole mesh must get.
//!
//! All peers get a new head at the same moment. If each told every other, the traffic of an edit would grow with the
//! square of their number. So only the leader's head makes a new revision, and the others reach only the neighbors.

use std::time::Duration;

use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::{IdentityError, NodeIdentity};
use tokio::time::Instant;

use super::flags::NodeFlags;
use super::metadata::{self, Envelope, Incarnation, NodeMetadata, Signed};

/// The least time between two revisions that only have the leader's new head, or refute a suspicion.
const REVISION_PAUSE: Duration = Duration::from_secs(1);

/// What a node says about itself.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct OwnState {
    pub metadata: NodeMetadata,
    /// See [`Envelope::zone`].
    pub zone: u32,
    pub flags: NodeFlags,
}

pub(super) struct Announcement {
    pub signed: Signed,
    pub envelope: Envelope,
    identity: NodeIdentity,
    incarnation: Incarnation,
    state: OwnState,
    /// The head in the last revision.
    revised_head: SnapshotId,
    revised_at: Instant,
}

impl Announcement {
    pub(super) fn new(
        identity: NodeIdentity,
        incarnation: Incarnation,
        state: OwnState,
    ) -> Result<Self, IdentityError> {
        let envelope = Envelope { serial: 1, revision: 1, zone: state.zone, flags: state.flags };
        let signed = metadata::sign(&identity, &state.metadata, incarnation, envelope)?;
        Ok(Announcement {
            signed,
            envelope,
            identity,
            incarnation,
            revised_head: state.metadata.head,
            state,
            revised_at: Instant::now(),
        })
    }

    /// Signs a new state. Returns whether more than its head has changed.
    pub(super) fn update(&mut self, state: OwnState) -> Result<bool, IdentityError> {
        let NodeMetadata { head, roots, .. } = state.metadata.clone();
        let last = std::mem::replace(&mut self.state, state);
        let is_major = OwnState { metadata: NodeMetadata { head, roots, ..last.metadata }, ..last } != self.state;
        self.sign(is_major || self.is_head_due()).map(|()| is_major)
    }

    /// Signs a new revision if the certificate was renewed, the leader's head is due, or others suspect this node.
    pub(super) fn refresh(&mut self, is_suspected: bool) -> Result<(), IdentityError> {
        let is_renewed = self.signed.certificate != metadata::encoded(&self.identity.certificate_der());
        if is_renewed || self.is_head_due() || is_suspected && self.revised_at.elapsed() >= REVISION_PAUSE {
            self.sign(true)?;
        }
        Ok(())
    }

    fn is_head_due(&self) -> bool {
        let NodeMetadata { node, leader, head, .. } = &self.state.metadata;
        let leads = leader.as_ref().is_some_and(|claim| claim.node == *node);
        let revised = self.revised_head;
        leads && *head != revised && (head.epoch != revised.epoch || self.revised_at.elapsed() >= REVISION_PAUSE)
    }

    fn sign(&mut self, is_revision: bool) -> Result<(), IdentityError> {
        self.envelope.serial += 1;
        self.envelope.zone = self.state.zone;
        self.envelope.flags = self.state.flags;
        if is_revision {
            self.envelope.revision = self.envelope.serial;
            self.revised_head = self.state.metadata.head;
            self.revised_at = Instant::now();
        }
        self.signed = metadata::sign(&self.identity, &self.state.metadata, self.incarnation, self.envelope)?;
        Ok(())
    }
}
