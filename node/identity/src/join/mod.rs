//! How a node comes into the mesh on a cluster: it shows a reconciler its service account token, and
//! gets a certificate for the node that the token names, and nobody else's.
//!
//! Who answers is known by its certificate ([`JoinTls`]), who asks by the token alone, which the
//! API server reviews ([`Reviewer`]). Renewal is the same call.
//!
//! [`JoinTls`]: crate::JoinTls

mod client;
mod server;

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;

pub use client::{Answer, join};
pub use server::{Joining, serve};

use crate::NodeName;

/// The largest message either way: a token has at most a few KiB, seeds some dozen bytes each.
const MAX_MESSAGE: usize = 64 * 1024;

/// Gossip seeds in an answer: any of them leads to all.
pub const MAX_SEEDS: usize = 256;

/// How long a review of a token may take.
const REVIEW_WITHIN: Duration = Duration::from_secs(5);

/// How long one join may take, from its connection to its answer.
const JOIN_WITHIN: Duration = Duration::from_secs(10);

/// Says which node a token is from.
#[async_trait]
pub trait Reviewer: Send + Sync {
    /// The node that the token's pod runs on.
    async fn review(&self, token: &str) -> Result<NodeName, JoinError>;
}

/// Why a node did not get in, and what to check.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// It may not. Trying again without a change won't help.
    #[error("refused: {0}")]
    Refused(String),
    /// Nobody could say. Trying again is right.
    #[error("{0}")]
    Unavailable(String),
}

/// A seed as it travels.
fn to_text(seeds: Vec<SocketAddr>) -> Vec<String> {
    seeds.into_iter().take(MAX_SEEDS).map(|seed| seed.to_string()).collect()
}
