//! Joining a mesh on Kubernetes. A node presents its service account token to a reconciler, and gets a certificate for
//! the node that the token names.
//!
//! The reconciler is authenticated by its certificate ([`JoinTls`]). The node is authenticated by the token alone,
//! which the API server reviews ([`Reviewer`]). Renewal uses the same call.
//!
//! [`JoinTls`]: crate::JoinTls

mod client;
mod server;

use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;

pub use client::{JoinGrant, join};
pub use server::{JoinService, serve};

use crate::NodeName;

/// Maximum message size in either direction. A token takes a few KiB, and a seed a few dozen bytes.
const MAX_MESSAGE: usize = 64 * 1024;

/// Maximum gossip seeds in a response. Any one seed leads to all members.
pub const MAX_SEEDS: usize = 256;

/// Timeout of a token review.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of a whole join, from connecting to the response.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Authenticates a service account token.
#[async_trait]
pub trait Reviewer: Send + Sync {
    /// Returns the node on which the token's pod runs.
    async fn review(&self, token: &str) -> Result<NodeName, JoinError>;

    /// Also returns the UID of that node's Node, if it is known.
    async fn review_with_uid(&self, token: &str) -> Result<(NodeName, Option<String>), JoinError> {
        Ok((self.review(token).await?, None))
    }
}

/// The reason why a node could not join.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The request was refused. Retrying without a change will not help.
    #[error("refused: {0}")]
    Refused(String),
    /// The request could not be decided, and should be retried.
    #[error("{0}")]
    Unavailable(String),
}

/// Formats at most [`MAX_SEEDS`] seeds for a response.
fn to_text(seeds: Vec<SocketAddr>) -> Vec<String> {
    seeds.into_iter().take(MAX_SEEDS).map(|seed| seed.to_string()).collect()
}
