//! The generated protocol buffer types and RPC stubs. The .proto files document their meaning and invariants.

mod compat;
mod detailed;

pub use generated::admin::v1 as admin;
pub use generated::join::v1 as join;
pub use generated::observe::v1 as observe;
pub use generated::replication::v1 as replication;
pub use generated::snapshot::v1 as snapshot;
pub use generated::tunnel::v1 as tunnel;

/// The `problem` of an [`admin::TunnelProbe`] that was never sent. The message is frozen, so this text is all that
/// tells such a probe from a failed one, and every release uses it.
pub const NOT_PROBED: &str = "not probed, because other probes used up the time";

/// The part of Envoy's external authorization protocol that the `ExternalAuth` filter speaks.
pub mod ext_authz {
    tonic::include_proto!("envoy.service.auth.v3");
}

/// Modules nested as the packages are, because messages of one refer to another's by path.
mod generated {
    pub mod admin {
        /// The admin API that `meshctl` talks to.
        pub mod v1 {
            tonic::include_proto!("meshgate.admin.v1");
        }
    }
    pub mod join {
        /// The service that issues node certificates.
        pub mod v1 {
            tonic::include_proto!("meshgate.join.v1");
        }
    }
    pub mod observe {
        /// How one peer watches the traffic of another.
        #[allow(clippy::large_enum_variant, reason = "a request is sent once for each watch")]
        pub mod v1 {
            tonic::include_proto!("meshgate.observe.v1");
        }
    }
    pub mod replication {
        /// Replication between peers.
        pub mod v1 {
            tonic::include_proto!("meshgate.replication.v1");
        }
    }
    pub mod snapshot {
        /// Snapshot resources and headers, as they are hashed, stored and relayed.
        pub mod v1 {
            tonic::include_proto!("meshgate.snapshot.v1");
        }
    }
    pub mod tunnel {
        /// Headers and frames inside tunnel streams.
        pub mod v1 {
            tonic::include_proto!("meshgate.tunnel.v1");
        }
    }
}
