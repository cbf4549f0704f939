//! The peer's side: it tells the helper which pods to capture, and gets their sockets from it.
//!
//! [`open`] returns [`CapturedPods`] for the data path, and two tasks: [`Connection`] talks to the helper, and
//! [`Follower`] keeps the helper and the pods in step with the table.

mod affinity;
mod connection;
mod desired;
mod follower;
mod mesh_scope;
mod pods;
mod requests;
mod roster;
mod spare_sockets;
mod starting;

use std::path::PathBuf;

pub use affinity::Affinities;
pub use connection::Connection;
pub use follower::{Follower, FollowerDeps};
pub use pods::{CapturedPod, CapturedPods, PodListeners, PodStatus};

pub use crate::lookups::Lookups;

/// Prepares the use of the helper at `socket`. Nothing happens until both tasks run.
pub fn open(socket: PathBuf) -> (CapturedPods, Connection, Follower) {
    let (connection, channels) = Connection::new(socket);
    let pods = CapturedPods::enabled(channels.startable.clone());
    (pods.clone(), connection, Follower::new(pods, channels))
}
