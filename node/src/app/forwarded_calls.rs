//! Chains the handlers of the calls that other peers forward to this one.

use std::sync::Arc;

use arc_swap::ArcSwap;
use meshgate_core::table::Table;
use meshgate_dataplane::proxy::ProxyContext;
use meshgate_identity::MeshCa;
use meshgate_replica::replicate::ForwardHandler;

use super::workloads::IssuingHandler;
use super::{availability, key_sets, new_pods};
use crate::admin::ambient::PodReporter;
use crate::admin::heads::HeadReporter;
use crate::admin::inspect::NodeReporter;
use crate::admin::leader::NeverLeads;
use crate::admin::service::AdminApi;

/// Responds to the calls for the leader, with reports on this node, and to certificate requests if there is an `issuer`.
/// `proxy` is that of a gateway, and `ambient` is set too if the gateway has the ambient mesh.
pub(super) fn handler(
    admin: &AdminApi,
    issuer: Option<(MeshCa, Arc<ArcSwap<Table>>)>,
    peer: availability::Peer,
    proxy: Option<Arc<ProxyContext>>,
    ambient: Option<Arc<ProxyContext>>,
) -> Arc<dyn ForwardHandler> {
    let context = &admin.context;
    let others: Arc<dyn ForwardHandler> = match context.reconciler_service() {
        Some(service) => Arc::new(service),
        None => Arc::new(NeverLeads),
    };
    let others = Arc::new(key_sets::RefreshHandler { leader: context.leader.clone(), others });
    let (followers, members) = (context.followers.clone(), context.members.clone());
    let others = Arc::new(new_pods::Handler::new(context.leader.clone(), followers, members, ambient, others));
    let others = Arc::new(availability::Handler { peer, proxy, leader: context.leader.clone(), others });
    let others = Arc::new(HeadReporter { context: Arc::clone(context), others });
    let others = Arc::new(PodReporter { data_plane: Arc::clone(&context.surroundings), others });
    let others: Arc<dyn ForwardHandler> = Arc::new(NodeReporter { inspector: Arc::clone(&admin.inspector), others });
    match issuer {
        Some((ca, table)) => Arc::new(IssuingHandler { ca, table, others }),
        None => others,
    }
}
