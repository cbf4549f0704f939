//! Aliases and stand-ins that keep the public paths of the first release compiling. New code does not use them, and
//! `.ci/api` fails without them.

#![allow(missing_docs)]

pub(crate) mod admin {
    pub use crate::admin::DataPlaneInfo as Surroundings;

    pub(crate) mod leader {
        pub use crate::admin::leader::LeaderService as LeaderSide;
    }
}

pub mod capture {
    pub use meshgate_dataplane::capture::{
        Capture, CaptureDeps as Follows, CaptureStatus as Report, CaptureStatusHandle as Reported,
    };
}

pub mod cluster {
    pub use meshgate_replica::gossip::{
        GossipConfig as ClusterConfig, GossipHandle as Cluster, GossipMetrics as ClusterMetrics,
        GossipRunner as ClusterRunner, INTERVAL, LeaderClaim, MAX_MEMBERS, MAX_METADATA_BYTES as MAX_FACTS, Member,
        Members, NodeMetadata as Facts, Roles,
    };
}

pub mod config {
    pub use meshgate_config::{
        Capture, Config, GatewayAddresses, Kubernetes, MAX_NODE_NAME, Overrides, Ports, Role, ServiceType, Traces,
        base_address,
    };
}

pub mod demo {
    pub use meshgate_demo::{Options, run};
}

pub mod drain {
    pub use meshgate_runtime::drain::{Drain, DrainControl, Phase, channel};
}

pub mod edge {
    pub use meshgate_dataplane::edge::{
        BindError, BoundListener, CaptureSockets as Entrance, Edge, EdgeConfig, EdgeDeps, EdgeStats, LiveReport,
        MAX_CONNECTIONS, MAX_FLOWS, SocketStore,
    };
}

pub mod h1 {
    /// Drops the map. Header maps are no longer recycled.
    pub fn give_headers(_headers: http::HeaderMap) {}

    pub use meshgate_http::h1::{
        Body, BodyError, Closing, Connection, Incoming, Interim, MAX_EXTENSIONS, MAX_FIELDS, MAX_HEAD, MAX_TARGET,
        MAX_TRAILERS, Prefixed, Refused, SendFailure, ServerBody as AnswerBody, Service, Settings, Socket, Upgraded,
        date, serve,
    };
}

pub mod http2 {
    pub use meshgate_http::http2::{
        Client, Duplex, Outgoing, ReceivedBody as Received, Stream, StreamFailure as Failure, ping_timed_out as lost,
        strip_connection_fields,
    };
}

pub mod identity {
    pub use meshgate_identity::{
        Account, Authorities, CaFiles, ClientCertificate, EXPIRED_GRACE, EpochSigner, IdentityError, InstanceId,
        JoinTls, KeyHash, KeyStore, LeaderKey, MeshCa, MeshTls, MeshVerifier, NodeCredentials as Joined, NodeIdentity,
        NodeKey, NodeName, PASSWORDS, ProofError as Unproven, Role, RunDir, SYNC_ALPN, Seal, SpiffeId, StepError,
        Trust, TrustFile, TrustReport as Believes, WORKLOAD_LIFE, WorkloadCertificate, Workloads, addresses, pem,
    };
}

pub mod join {
    pub use meshgate_identity::join::{
        JoinError, JoinGrant as Answer, JoinService as Joining, MAX_SEEDS, Reviewer, join, serve,
    };
}

pub mod proxy {
    pub use meshgate_dataplane::proxy::{
        AccessLog, AccessLogTarget, Caller, ClientBody, ClientLimiter as Used, Clock, ConnectionInfo, ExpectedPeers,
        Layer4Session as Session, LocalState as Local, PodHost, PodSource, ProxyContext, ProxyMetrics, Remote,
        RemoteError, ResponseBody, SessionInfo as Arrived, Source, Spans, Totals, UNKNOWN_POD_GRACE as INTRODUCTION,
        UpstreamTls, WEBSOCKET, handle, refuse,
    };

    pub mod access_log {
        pub use meshgate_dataplane::proxy::access_log::{
            AccessLog, AccessLogTarget, AccessLogWriter, BodyBytes, LogOutcome as Judged, Record, pod_of, reporter,
            text, timestamp, trace,
        };
    }

    pub mod body {
        pub use meshgate_dataplane::proxy::response_body::{BodySource as Inner, ResponseBody};
    }

    pub mod metrics {
        pub use meshgate_dataplane::proxy::metrics::{
            OK, ProxyMetrics, RequestOutcome as End, RuleMetrics, Totals, Via, backend_name,
        };
    }

    pub mod pool {
        pub use meshgate_dataplane::proxy::pool::{Lease, Pool, PooledBody, RequestBody, SendError, Target};
    }
}

pub mod reconcile {
    pub use meshgate_control::{LeaderHandle, ReconcileConfig, ReplicaView, SignerFactory, start};

    pub mod book {
        pub use meshgate_control::status_store::{
            ChangeStamp as Changed, PassRecord as Entry, StatusReader as BookReader, StatusStore as Book, object,
            resource_key,
        };
    }

    pub mod elect {
        pub use meshgate_control::elect::{FileCandidate as Candidate, KnownEpochs, Term, run};
    }

    pub mod kube {
        pub use meshgate_control::kubernetes::{
            KubeSource, MANAGED_BY, ObjectsView, ObservedObject as Seen, OpenedSource as Opened, start,
        };

        pub mod addresses {
            pub use meshgate_control::kubernetes::addresses::{
                Address, AddressError as Unreached, AddressOptions as Options, Addresses,
                PublishedGateway as Published, PublishedState as Scene, ServiceWriter as Writer, ServingPeer as Peer,
            };
        }

        pub mod bootstrap {
            pub use meshgate_control::kubernetes::bootstrap::{
                AUTHORITIES_SECRET, AuthoritiesVersion as KeptAt, Bootstrap, CA_SECRET, JOIN_SERVICE, ROTATE,
                TRUST_CONFIG_MAP,
            };
        }

        pub mod client {
            pub use meshgate_control::kubernetes::client::{requests, watches};
        }

        pub mod lease {
            pub use meshgate_control::kubernetes::lease::{EPOCH, LEASE, LeaseCandidate as Candidate, run};
        }

        pub mod status {
            pub use meshgate_control::kubernetes::status::{
                PeerAck as Answer, PeerAcks as PeersNow, Peers, Programmed, StatusInputs as Facts,
                StatusVerdict as Verdict, StatusWriter as Writer, patch,
            };
        }

        pub mod tokens {
            pub use meshgate_control::kubernetes::tokens::{AUDIENCE, SERVICE_ACCOUNT, TokenError as Unknown, node_of};
        }
    }

    pub mod lease_file {
        pub use meshgate_control::lease_file::{LeaseFile, Locked};
    }

    pub mod source {
        pub use meshgate_control::source::{Nodes, Source, SourceConfig, Wake};
    }
}

pub mod relay {
    pub use meshgate_http::relay::{
        Copied, Flow, IDLE, Interim, Io, MAX_INTERIM, MAX_INTERIM_READ, PodStream as Wire, QueuedBytes as Waiting,
        RelayError as Broken, RelayedBytes as Moved, ResetOnDrop as Abrupt, Stream, Upgraded, both_ways, copy,
        datagrams,
    };
}

pub mod replicate {
    pub use meshgate_replica::replicate::{
        Ack, Applied, BindError, BoxedIo, ClientTask, Dialer, Follower, FollowerMap, Followers, ForwardError,
        ForwardHandler, Handles, ISSUE, Io, KeyEnsurer, KeyLookup, LiveReport, MAX_ISSUED, MeshRpcClient as Caller,
        Origin, PeerInfo, PeerView, RefusedCommit, ReplicaConfig, ReplicaTask, RequiredAcks as Expected, ServerTask,
        Tasks, decode_issue, encode_issue, start,
    };
}

pub mod seats {
    pub use meshgate_runtime::conn_limit::{ConnectionLimiter as Seats, ConnectionPermit as Seat};
}

pub mod telemetry {
    pub use meshgate_runtime::telemetry::{OPENMETRICS, TEXT, Telemetry, init_logs};
}

pub mod timer {
    pub use meshgate_runtime::timer::{CoarseTimer, Deadline, TICK, every, within};
}

pub mod tunnel {
    pub use meshgate_http::replay::{
        AttemptBody as Attempt, FRAME_OVERHEAD as PIECE, RETAIN_BODY, RETAIN_TOTAL, Replay, empty,
    };
    pub use meshgate_http::{Body, BodyError};
    pub use meshgate_tunnel::{
        Admitted, Connected, ConnectionName, GossipChannel, InboundConnector as Host, InvalidResponse as Garbled,
        MAX_GOSSIP_MESSAGE, PeerDirectory, PodConnection as Hosted, Received, Revoked, StreamHeader,
        StreamIdCell as Carriage, StreamName, StreamPrincipal as Speaker, StreamRefusal as Refusal, Transport, Tunnel,
        TunnelConfig, TunnelError, TunnelFailure, TunnelFailureKind, TunnelMetrics, TunnelRunner, TunnelStats, Unsent,
        UpstreamTlsTarget as SecureTarget,
    };
}

pub mod turn {
    pub use meshgate_runtime::coop::{YieldOnce as Turn, yield_once as wait};
}

pub mod watchdog {
    pub use meshgate_runtime::watchdog::{
        CHECK_INTERVAL as LOOK, EXIT_STALLED, Heartbeat as Pulse, LivenessCheck as Vitals, Watch, Watchdog,
    };
}

pub mod huge_pages {
    /// Returns at once. The heap is no longer moved to huge pages.
    pub async fn keep(_drain: meshgate_runtime::drain::Drain) {}
}
