//! The kinds that 0.3.0 reads.

use crate::object;

/// Declares the released enum, and its conversions.
macro_rules! released_kinds {
    ($($variant:ident)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum ObjectKind {
            $($variant,)*
        }

        impl ObjectKind {
            pub const ALL: &'static [ObjectKind] = &[$(ObjectKind::$variant),*];

            pub const fn to_current(self) -> object::ObjectKind {
                match self {
                    $(ObjectKind::$variant => object::ObjectKind::$variant,)*
                }
            }
        }
    };
}

released_kinds! {
    GatewayClass Gateway HttpRoute GrpcRoute BackendTlsPolicy ListenerSet TlsRoute TcpRoute UdpRoute ReferenceGrant
    IngressClass Ingress Service EndpointSlice Secret ConfigMap Namespace GatewayParameters Pod Mesh NetworkPolicy
    AuthorizationPolicy ExperimentalListenerSet RoutePolicy XBackend BackendTrafficPolicy TelemetryPolicy
}

#[doc(hidden)]
impl object::ObjectKind {
    /// `None` for a kind that 0.3.0 does not read.
    pub fn to_released(self) -> Option<ObjectKind> {
        ObjectKind::ALL.iter().copied().find(|kind| kind.to_current() == self)
    }
}

impl ObjectKind {
    pub const fn name(self) -> &'static str {
        self.to_current().name()
    }

    pub const fn group(self) -> &'static str {
        self.to_current().group()
    }

    pub const fn versions(self) -> &'static [&'static str] {
        self.to_current().versions()
    }

    pub const fn plural(self) -> &'static str {
        self.to_current().plural()
    }

    pub const fn short_names(self) -> &'static [&'static str] {
        self.to_current().short_names()
    }

    pub const fn is_namespaced(self) -> bool {
        self.to_current().is_namespaced()
    }

    pub const fn is_supported(self) -> bool {
        self.to_current().is_supported()
    }

    pub fn is_route(self) -> bool {
        self.to_current().is_route()
    }
}
