//! The proxy: takes a request from its head to the end of its response.
//!
//! There are three entry points: [`handle()`] for HTTP requests of clients, [`PodHost`] for streams that other peers
//! send through the tunnel, and [`Layer4Session`] for TCP, TLS and UDP routes.
//!
//! The folders are layered. Each imports only from those below it, except that `policy` and `state` use each
//! other, and so do `availability` and `telemetry`.
//!
//! | folder | job |
//! |---|---|
//! | [`request`] | sanitizes and routes a client's request, and runs it through the filters to a backend |
//! | [`inbound`] | the receiving side of the tunnel |
//! | [`layer4`] | connections and flows that are not HTTP |
//! | [`filter`] | runs a rule's admission plan, and fulfils its needs |
//! | [`upstream`] | picks endpoints; attempts, retries and timeouts |
//! | [`exchange`] | the record of one request, and its bodies |
//! | [`policy`] | authorization, and revocation of long-lived streams |
//! | [`state`] | what lives for a process, a thread or a connection |
//! | [`transport`] | connections to pods and to other peers |
//! | [`client_chain`] | verifies and describes a client's certificate |
//! | [`availability`] | traffic that waits for an endpoint, skipped backends, and the use of Services that may sleep |
//! | [`telemetry`] | access log, metrics, traces, tap and top |

mod availability;
mod client_chain;
mod compat;
mod exchange;
mod filter;
mod inbound;
mod layer4;
mod local_reply;
mod origin;
mod policy;
mod reason;
mod request;
mod state;
mod telemetry;
mod transport;
mod trust_anchors;
mod upstream;

pub use availability::{Availability, StandbyUse};
pub(crate) use client_chain::{RevocationCache, Revocations, parse as parse_certificate};
pub use exchange::client_body::ClientBody;
pub(crate) use exchange::grpc::{GrpcProtocol, is_trailers_only};
pub use exchange::response_body::{self, ResponseBody};
pub use inbound::pod_host::PodHost;
pub use inbound::source::{PodSource, Source};
pub(crate) use layer4::{
    Adoption, ConnectedSession, Destination, Dialled, Egress, FlowClient, FlowOutcome, NotConnected, OldPath,
    SessionOrigin, return_queued,
};
pub use layer4::{Layer4Session, SessionInfo};
pub use policy::authorization::UNKNOWN_POD_GRACE;
pub use request::{handle, refuse};
pub(crate) use request::{refuse_input, short};
pub use state::authentication::Authentication;
pub use state::caller::Caller;
pub use state::client_certificate::{ForwardedCertificate, PresentedChain};
pub use state::clock::Clock;
pub use state::context::{ConnectionInfo, ExpectedPeers, LocalState, ProxyContext};
pub use state::external_hosts::ExternalHosts;
pub use state::health::Health;
pub use state::limits::ClientLimiter;
pub(crate) use state::limits::client_key;
pub use state::logins::Logins;
pub use state::peer_calls::{Owners, PeerCalls};
pub(crate) use state::plain_text::allows_plain_text;
pub use state::policies::PolicyState;
pub use state::rate_limits::RateLimits;
pub use state::unknown_addresses::{TableCheck, UnknownAddresses};
pub use telemetry::access_log::{self, AccessLog, AccessLogTarget};
pub use telemetry::metrics::{self, ProxyMetrics, Totals};
pub use telemetry::spans::{GatewaySpans, Spans};
pub use telemetry::watch::{self, TrafficWatch};
pub use telemetry::workload_metrics::TrafficPath;
pub use transport::dns::NameServers;
pub use transport::inside::Inside;
pub(crate) use transport::pod_ports::{Delivery, PodPorts, claim_key};
pub use transport::pool;
pub use transport::tls::UpstreamTls;
pub use transport::tunnel::{Remote, RemoteError};
pub use transport::upgrade::WEBSOCKET;
pub(crate) use transport::verifier::verify_tls12_with_key;
pub(crate) use transport::{collecting, frames, reset_gate};
pub(crate) use trust_anchors::TrustAnchors;
pub use upstream::health_checks::run_health_checks;
pub use upstream::span_export::run_span_export;
