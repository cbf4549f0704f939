//! Mesh resources: Services with attached routes, and the pods that call them.

use std::fmt;
use std::net::IpAddr;

use super::{Key, Kind, Labels, PodMesh, Transport};

/// Takes the place of the routes' namespace in the frontend of implicit routes. No namespace can have this name.
const ENROLLED_PODS: &str = "enrolled pods";

impl Kind {
    /// The route of a Service's HTTP port that has no declared one, named `service:port`. It is never published: each
    /// table derives it from the Service.
    pub const IMPLICIT_ROUTE: Kind = Kind::Other(43);
}

impl Key {
    /// Whether this is the [`Kind::Frontend`] of a Service's implicit routes.
    #[inline]
    pub fn is_implicit_frontend(&self) -> bool {
        self.kind == Kind::Frontend && &*self.namespace == ENROLLED_PODS
    }
}

/// The parsed key of a [`Kind::Frontend`]: a Service with routes, and the clients to which those routes apply.
///
/// Routes in the Service's own namespace apply to all clients. Routes in another namespace apply only to the clients in
/// that namespace (GEP-1294, "Namespace boundaries").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frontend<'k> {
    /// The Service's namespace.
    pub namespace: &'k str,
    /// The Service's name.
    pub service: &'k str,
    /// The routes' namespace.
    pub routes: &'k str,
}

impl<'k> Frontend<'k> {
    /// The label of namespaces and Services that turns implicit routes on or off.
    pub const HTTP_LABEL: &'static str = "meshgate.dev/http";

    /// The frontend of a Service's implicit routes.
    pub(crate) fn implicit(service: &'k Key) -> Self {
        Frontend { namespace: &service.namespace, service: &service.name, routes: ENROLLED_PODS }
    }

    /// Parses a key; `None` for a key of another kind.
    pub fn of(key: &'k Key) -> Option<Self> {
        let (namespace, service) = key.name.split_once('/').filter(|_| key.kind == Kind::Frontend)?;
        Some(Frontend { namespace, service, routes: &key.namespace })
    }

    /// The key that stands for all frontends when a peer reports that it serves none.
    pub fn all() -> Key {
        Key::new(Kind::Frontend, "", "")
    }

    /// The resource key of this frontend.
    pub fn key(self) -> Key {
        Key::new(Kind::Frontend, self.routes, &format!("{}/{}", self.namespace, self.service))
    }

    /// The namespace of the clients that it applies to, or `enrolled pods`; `None` if it applies to all.
    pub fn clients(self) -> Option<&'k str> {
        (self.routes != self.namespace).then_some(self.routes)
    }
}

impl fmt::Display for Frontend<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Service {}/{}", self.namespace, self.service)?;
        self.clients().map_or(Ok(()), |clients| write!(f, " for clients in {clients}"))
    }
}

/// A pod. Its namespace and name are those of its key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Workload {
    /// Its addresses, at most one per IP family; empty for a host-network pod.
    pub addresses: Vec<IpAddr>,
    /// The node it runs on.
    pub node: String,
    /// Its service account, which is its identity.
    pub service_account: String,
    /// Its creation time in Unix seconds. If two pods have the same address, the newer one owns it.
    pub created: Option<i64>,
    /// Its labels, by which policies select it.
    pub labels: Labels,
    /// Its named ports, for policies that refer to them.
    pub ports: Vec<NamedPort>,
    /// Its enrollment in the ambient mesh.
    pub mesh: PodMesh,
}

/// A named container port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPort {
    /// The name.
    pub name: String,
    /// The number.
    pub port: u16,
    /// The transport protocol.
    pub transport: Transport,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_says_whose_routes_serve_whom() {
        for (routes, words) in [("shop", "Service shop/cart"), ("web", "Service shop/cart for clients in web")] {
            let frontend = Frontend { namespace: "shop", service: "cart", routes };
            let key = frontend.key();
            assert_eq!((key.to_string().as_str(), Frontend::of(&key)), (words, Some(frontend)));
        }
        assert_eq!(Frontend::of(&Key::new(Kind::Gateway, "shop", "a/b")), None);
    }
}
