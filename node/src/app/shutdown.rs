//! Graceful shutdown: fail readiness, stop accepting, finish requests, then close what is left.

use std::io::Read;
use std::time::{Duration, Instant};

use meshgate_config::Config;
use meshgate_runtime::drain::{DrainControl, Phase};
use meshgate_runtime::handover::Handover;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tracing::{info, warn};

/// Waits for SIGTERM, SIGINT or, if `with_parent` is set, the end of standard input.
pub(super) async fn requested(with_parent: bool) {
    let wait = |kind| async move {
        match signal(kind) {
            Ok(mut signal) => {
                signal.recv().await;
            }
            Err(error) => {
                warn!("cannot wait for a signal: {error}");
                std::future::pending::<()>().await;
            }
        }
    };
    let parent = async {
        if !with_parent {
            std::future::pending::<()>().await;
        }
        // Use a detached thread: a read of standard input cannot be cancelled, and a runtime would wait for it on exit.
        let (ended, end) = tokio::sync::oneshot::channel();
        let reader = std::thread::Builder::new().name("parent".to_owned()).spawn(move || {
            let mut byte = [0];
            while std::io::stdin().read(&mut byte).is_ok_and(|read| read > 0) {}
            // Err: the process is ending for another reason.
            let _ = ended.send(());
        });
        if reader.is_err() || end.await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = wait(SignalKind::terminate()) => info!("SIGTERM: draining"),
        () = wait(SignalKind::interrupt()) => info!("SIGINT: draining"),
        () = parent => info!("the parent process exited: draining"),
    }
}

/// Poll interval while waiting for inbound tunnel requests to finish.
const HOSTED_POLL: Duration = Duration::from_millis(10);
/// How long a replaced process stays after its last stream. QUIC's send buffers, unlike TCP's, end with the process.
const FLUSH: Duration = Duration::from_secs(1);
/// The shortest drain of a node's active process. Gossip needs this time to tell the other peers that it leaves on
/// purpose.
const ANNOUNCE_TIME: Duration = Duration::from_millis(400);
/// The longest lead and drain after a component has failed, when the node is waiting for a restart.
const AFTER_FAILURE: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(30));

/// How long the phases of a drain last.
#[derive(Clone, Copy)]
pub(super) struct DrainTimes {
    pub lead: Duration,
    limit: Duration,
    failed: bool,
}

impl DrainTimes {
    pub(super) fn of(config: &Config, failed: bool) -> DrainTimes {
        let [lead, limit] = [config.drain_lead_seconds, config.drain_seconds].map(|s| Duration::from_secs(s.into()));
        match failed {
            true => DrainTimes { lead: lead.min(AFTER_FAILURE.0), limit: limit.min(AFTER_FAILURE.1), failed },
            false => DrainTimes { lead, limit, failed },
        }
    }
}

/// Runs the drain phases. The last one ends early once no edge clients and no inbound tunnel requests are left, which
/// `hosted` counts. A second signal ends the drain at once.
pub(super) async fn drain(
    control: &DrainControl,
    times: DrainTimes,
    mut edge_done: watch::Receiver<bool>,
    hosted: impl Fn() -> usize,
    handover: &Handover,
) {
    control.advance(Phase::Lead);
    let announced = Instant::now() + ANNOUNCE_TIME;
    let again = requested(false);
    tokio::pin!(again);
    let orderly = async {
        tokio::select! {
            () = tokio::time::sleep(times.lead) => {}
            // The node keeps accepting, so load balancers have nothing to notice.
            () = handover.passive() => info!("another process serves this node; waiting for open connections to end"),
        }
        control.advance(Phase::Draining);
        let finished = async {
            // An error means that the edge is gone, which also counts as done.
            let _ = edge_done.wait_for(|done| *done).await;
            let flush = if handover.is_active() { Duration::ZERO } else { FLUSH };
            let mut busy = Instant::now();
            loop {
                if hosted() > 0 {
                    busy = Instant::now();
                } else if busy.elapsed() >= flush {
                    break;
                }
                tokio::time::sleep(HOSTED_POLL).await;
            }
        };
        if tokio::time::timeout(times.limit, finished).await.is_err() {
            warn!("requests are still running after {} s: aborting them", times.limit.as_secs());
        }
        if handover.is_active() {
            tokio::time::sleep_until(announced.into()).await;
        }
    };
    tokio::select! {
        () = orderly => {}
        // Another process now answers the probes, so this pod would look healthy and its predecessor would be deleted.
        () = handover.passive(), if times.failed => {}
        () = &mut again => warn!("second signal: aborting the drain"),
    }
    control.advance(Phase::Cut);
}

#[cfg(test)]
mod tests;
