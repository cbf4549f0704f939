//! The shared input for compiling a route or Ingress.

use super::backend_tls::Policies;
use super::gateways::Gateways;
use super::ingress_class::Classes;
use super::rivals::Rivals;
use super::store::Objects;

/// All objects, and the compiled state that routes and Ingresses depend on.
#[derive(Debug, Default)]
pub(crate) struct World {
    /// The current objects.
    pub(crate) objects: Objects,
    /// This controller's Gateways, as parents of routes.
    pub(crate) gateways: Gateways,
    /// This controller's IngressClasses.
    pub(crate) classes: Classes,
    /// Whether some peer needs the form of TLS hosts that [`super::older_peers`] describes.
    pub(crate) older_peers: bool,
    /// The upstream TLS and protocol settings of Services.
    pub(crate) policies: Policies,
    /// Hostname conflicts between HTTPRoutes and GRPCRoutes. `None` while there is no GRPCRoute.
    pub(crate) rivals: Option<Rivals>,
}
