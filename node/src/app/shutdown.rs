//! Graceful shutdown: fail readiness, stop accepting, finish requests, then close what is left.

use std::io::Read;
use std::time::Duration;

use meshgate_config::Config;
use meshgate_runtime::drain::{DrainControl, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_tunnel::Tunnel;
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

/// Runs the drain phases for their configured times. The last one ends early once no edge clients and no inbound tunnel
/// requests are left. A second signal ends the drain at once.
pub(super) async fn drain(
    control: &DrainControl,
    config: &Config,
    mut edge_done: watch::Receiver<bool>,
    tunnel: &Tunnel,
    handover: &Handover,
) {
    control.advance(Phase::Lead);
    let again = requested(false);
    tokio::pin!(again);
    let orderly = async {
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(config.drain_lead_seconds.into())) => {}
            // The node keeps accepting, so load balancers have nothing to notice.
            () = handover.passive() => info!("another process serves this node; waiting for open connections to end"),
        }
        control.advance(Phase::Draining);
        let finished = async {
            // An error means that the edge is gone, which also counts as done.
            let _ = edge_done.wait_for(|done| *done).await;
            while tunnel.hosted() > 0 {
                tokio::time::sleep(HOSTED_POLL).await;
            }
        };
        let bound = Duration::from_secs(config.drain_seconds.into());
        if tokio::time::timeout(bound, finished).await.is_err() {
            warn!("requests are still running after {} s: aborting them", config.drain_seconds);
        }
    };
    tokio::select! {
        () = orderly => {}
        () = &mut again => warn!("second signal: aborting the drain"),
    }
    control.advance(Phase::Cut);
}
