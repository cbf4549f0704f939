//! Lets the connections of a draining process go to its successor, a few at a time.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use prost::Message as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

use super::{Migration, Saved, Shared};
use crate::future::OnWake;
use crate::handover::Handover;

/// How long a turn lasts beyond its transfer, so that the other nodes keep up with resuming.
const SPACING: Duration = Duration::from_millis(10);

/// The pauses between the turns of a connection that has not moved.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The turns of one connection or flow.
#[derive(Default)]
pub struct Turns {
    shared: Option<Arc<Shared>>,
    next: Option<OnWake<Option<OwnedSemaphorePermit>>>,
    pause: Duration,
}

/// The permission to hand one connection over.
pub struct Turn {
    handover: Handover,
    permit: OwnedSemaphorePermit,
}

impl Migration {
    /// The turns of a new connection or flow.
    pub fn turns(&self) -> Turns {
        Turns { shared: self.0.clone().filter(|shared| shared.handover.is_enabled()), ..Turns::default() }
    }
}

impl Turns {
    /// Resolves when the connection should move, and after a pause again. Cancel-safe.
    pub async fn next(&mut self) -> Turn {
        let Some(shared) = &self.shared else { return std::future::pending().await };
        loop {
            let permit = self.next.get_or_insert_with(|| OnWake::new(wait(Arc::clone(shared), self.pause))).await;
            self.next = None;
            if let Some(permit) = permit {
                if self.pause == MAX_PAUSE {
                    crate::warn_throttled!(
                        "some connections or flows cannot move to the new process; they stay here until the drain limit"
                    );
                }
                self.pause = (self.pause * 2).clamp(FIRST_PAUSE, MAX_PAUSE);
                return Turn { handover: shared.handover.clone(), permit };
            }
        }
    }
}

async fn wait(shared: Arc<Shared>, pause: Duration) -> Option<OwnedSemaphorePermit> {
    if !pause.is_zero() {
        Box::pin(sleep(pause)).await;
    }
    shared.is_leaving.subscribe().wait_for(|is_leaving| *is_leaving).await.ok()?;
    Arc::clone(&shared.turns).acquire_owned().await.ok()
}

impl Turn {
    /// Returns whether the successor has the connection now. If not, it has not touched the sockets.
    pub async fn hand_over(self, saved: &Saved, sockets: Vec<OwnedFd>) -> bool {
        let is_accepted = Box::pin(self.handover.transfer(&saved.encode_to_vec(), &sockets)).await;
        if is_accepted {
            tokio::spawn(sleep(SPACING).map(|()| drop(self.permit)));
        }
        is_accepted
    }
}
