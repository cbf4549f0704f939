//! Calls to the peer that owns a login or a session. If that peer does not respond, this one uses its own records.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use meshgate_identity::NodeName;
use serde::{Deserialize, Serialize};

use super::site::{LoginState, Site};
use crate::proxy::state::authentication::{Event, LedgerCall, LedgerReply, RecordId};
use crate::proxy::state::context::LocalState;
use crate::proxy::state::peer_calls::{self, Topic};

/// How long a call to the owner may take.
const OWNER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Deserialize, Serialize)]
struct Message {
    policy: String,
    id: RecordId,
    call: LedgerCall,
}

/// Serves another peer's call. The reply to a call that this version does not know is empty.
pub(crate) async fn serve_call(local: &Arc<LocalState>, _from: &NodeName, body: Bytes) -> Bytes {
    let Ok(Message { policy, id, call }) = serde_json::from_slice(&body) else { return Bytes::new() };
    let reply = local.context().policies.authentication.ledger.serve(&policy, id, call, Instant::now());
    serde_json::to_vec(&reply).unwrap_or_default().into()
}

/// The owner of one record.
pub(super) struct Owner<'s> {
    site: &'s Site,
    id: RecordId,
    /// `None` is this peer.
    node: Option<NodeName>,
}

impl<'s> Owner<'s> {
    pub(super) fn of(site: &'s Site, id: RecordId) -> Self {
        let context = site.local.context();
        let view = site.local.view();
        let nodes = view.table.node_set(&site.connection.gateway);
        Owner { site, id, node: peer_calls::owner(&context.policies.peer_calls, nodes, &context.node, &id) }
    }

    /// Sends a call to the owner. After a failure, this peer serves it and all later ones.
    pub(super) async fn call(&mut self, call: LedgerCall) -> LedgerReply {
        if let Some(node) = &self.node {
            if let Some(reply) = self.call_peer(node, call.clone()).await {
                return reply;
            }
            self.site.state().count(Event::OwnerUnreachable);
            self.node = None;
        }
        self.call_here(call)
    }

    /// Serves a call from this peer's own records.
    pub(super) fn call_here(&self, call: LedgerCall) -> LedgerReply {
        self.site.state().ledger.serve(&self.site.oidc.policy, self.id, call, Instant::now())
    }

    /// Whether the owner is another peer.
    pub(super) fn is_remote(&self) -> bool {
        self.node.is_some()
    }

    async fn call_peer(&self, node: &NodeName, call: LedgerCall) -> Option<LedgerReply> {
        let body = serde_json::to_vec(&Message { policy: self.site.oidc.policy.clone(), id: self.id, call }).ok()?;
        let context = self.site.local.context();
        let reply = peer_calls::call(
            &context.policies.peer_calls,
            &*context.remote,
            node,
            Topic::Login,
            body.into(),
            OWNER_TIMEOUT,
        )
        .await;
        serde_json::from_slice(&reply.ok()?).ok()
    }
}

/// Marks a state as used, here and at its owner. Returns `false` if either has seen it before.
pub(super) async fn use_state(site: &Site, state: &LoginState) -> bool {
    let mut id = RecordId::default();
    blake3::Hasher::new().update(state.nonce.as_bytes()).finalize_xof().fill(&mut id);
    let owner = Owner::of(site, id);
    if !matches!(owner.call_here(LedgerCall::UseState), LedgerReply::Granted) {
        return false;
    }
    let Some(node) = &owner.node else { return true };
    let reply = owner.call_peer(node, LedgerCall::UseState).await;
    if reply.is_none() {
        // The provider still accepts the code only once.
        site.state().count(Event::OwnerUnreachable);
    }
    matches!(reply, None | Some(LedgerReply::Granted))
}
