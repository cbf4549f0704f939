//! What a route or an Ingress is compiled against.

use super::backend_tls::Policies;
use super::gateways::Gateways;
use super::ingress_class::Classes;
use super::rivals::Rivals;
use super::store::Objects;

/// The objects, and what was made of those that others depend on.
#[derive(Debug, Default)]
pub(crate) struct World {
    /// As they are now.
    pub(crate) objects: Objects,
    /// Gateways of ours, with the listeners that routes see.
    pub(crate) gateways: Gateways,
    /// IngressClasses of ours.
    pub(crate) classes: Classes,
    /// Some peer needs them as [`super::older_peers`] says.
    pub(crate) older_peers: bool,
    /// How Services are spoken to over TLS.
    pub(crate) policies: Policies,
    /// Who keeps a route from a listener; `None` without any GRPCRoute.
    pub(crate) rivals: Option<Rivals>,
}
