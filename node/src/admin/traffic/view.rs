//! The loop of one call: feeds the peers' responses to a view, and lets it respond at intervals.

use std::time::Duration;

use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::observe::DetailedWatchResponse;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, interval_at, timeout};

use super::peers::Peers;

/// How long a call waits for all peers to start watching, before it goes on without some.
const START_WAIT: Duration = Duration::from_secs(2);

/// How often the member list is checked and missing peers are asked again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The peers that are not watching, and the number that are.
pub(super) type Coverage = (Vec<pb::MissingNode>, u32);

/// Merges the responses of all peers for one viewer.
pub(super) trait View: Send + 'static {
    type Response: Send + 'static;

    /// The time until the first tick, and between ticks.
    const FIRST_TICK: Duration;
    const TICK: Duration;
    /// The most responses that wait for the viewer.
    const QUEUE: usize;
    /// Whether it also takes what peers send before all of them watch.
    const IS_LOSSLESS: bool = false;

    /// Takes a peer's response, whose contents are not validated yet.
    fn accept(&mut self, node: &NodeName, response: impl Into<DetailedWatchResponse>);

    /// Sends a response if one is due and the viewer's queue is not full.
    fn tick(&mut self, coverage: Coverage, viewer: &mpsc::Sender<Self::Response>);
}

/// Runs until the viewer leaves.
pub(super) async fn run<V: View>(mut view: V, mut peers: Peers, viewer: mpsc::Sender<V::Response>) {
    peers.refresh();
    // Tap and top discard responses until all peers watch, so that they start at one moment for all of them.
    let starting = async {
        while peers.is_starting() {
            if let Some((node, response)) = peers.next().await.filter(|_| V::IS_LOSSLESS) {
                view.accept(&node, response);
            }
        }
    };
    // After a timeout, the first response names the peers that are late.
    let _ = timeout(START_WAIT, starting).await;
    let mut ticks = interval_at(Instant::now() + V::FIRST_TICK, V::TICK);
    let mut refreshes = interval_at(Instant::now() + REFRESH_INTERVAL, REFRESH_INTERVAL);
    loop {
        tokio::select! {
            received = peers.next() => {
                if let Some((node, response)) = received {
                    view.accept(&node, response);
                }
            }
            _ = ticks.tick() => {
                // Merging a large window takes milliseconds, and this thread also serves the health checks.
                let (coverage, viewer) = (peers.coverage(), viewer.clone());
                let ticked = spawn_blocking(move || {
                    view.tick(coverage, &viewer);
                    view
                });
                let Ok(ticked) = ticked.await else { return };
                view = ticked;
            }
            _ = refreshes.tick() => peers.refresh(),
            () = viewer.closed() => return,
        }
    }
}
