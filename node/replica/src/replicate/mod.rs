//! Replication of the routing state. One task owns this peer's copy ([`ReplicaTask`]). A client updates it from the
//! leader or any peer that is ahead, a server passes it on to followers, and a thread persists it.
//!
//! An update is a signed snapshot header with either a delta or a full snapshot. None of it takes effect until its
//! signature, order, digests and limits are verified. The next table is then built separately, swapped in atomically,
//! stored and announced.
//!
//! In a large mesh, the leader redirects most followers to relays (`placement`), which pass on their acknowledgements
//! (`uplink`).

mod acks;
mod apply;
pub mod availability;
mod client;
mod delta_log;
mod expected;
mod frames;
mod inbound;
mod issue;
mod metrics;
pub mod new_pods;
mod observe;
mod outbound;
mod packing;
mod placement;
mod registry;
mod replica;
mod rpc;
mod server;
mod session;
mod start;
mod store;
mod transfer;
mod transfer_slots;
mod types;
mod uplink;

pub use acks::{Ack, Follower, FollowerMap, Followers};
pub use client::ClientTask;
pub use expected::RequiredAcks;
pub use issue::{ISSUE, MAX_ISSUED, decode_issue, encode_issue};
pub use observe::{DetailedWatchStream, MAX_WATCH_MESSAGE, TrafficSource, WatchStream};
pub use rpc::{KeptConnection, MeshRpcClient};
pub use server::ServerTask;
pub use start::{Handles, ReplicaTask, Tasks, start, start_shared};
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use store::fuzzing;
pub use types::{
    Applied, BindError, BoxedIo, Dialer, ForwardError, ForwardHandler, Io, KeyEnsurer, KeyLookup, LiveReport, Origin,
    PeerInfo, PeerView, RefusedCommit, ReplicaConfig,
};
