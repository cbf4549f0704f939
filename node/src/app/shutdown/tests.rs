//! Tests of the drain of a process that shares its node with another one.

use std::cell::Cell;
use std::path::Path;

use meshgate_runtime::drain::{Drain, channel};

use super::*;

/// Longer than any test, so that neither the lead nor the limit ends a drain.
const HOUR: Duration = Duration::from_secs(3600);

struct Process {
    handover: Handover,
    control: DrainControl,
    phases: Drain,
}

impl Process {
    /// Starts a process, and waits until it has taken over.
    async fn start(folder: &Path) -> Process {
        let (handover, coordinator) = Handover::join(folder, 0).await.unwrap();
        let (control, phases) = channel();
        tokio::spawn(coordinator.run(async {}, phases.clone()));
        soon(handover.active()).await;
        Process { handover, control, phases }
    }

    async fn drain(&self, failed: bool, edge_done: bool, hosted: impl Fn() -> usize) {
        let (_edge, edge_done) = watch::channel(edge_done);
        drain(&self.control, DrainTimes { lead: HOUR, limit: HOUR, failed }, edge_done, hosted, &self.handover).await;
    }
}

async fn soon(future: impl Future<Output = ()>) {
    tokio::time::timeout(Duration::from_secs(30), future).await.unwrap();
}

#[tokio::test]
async fn a_failed_successor_hands_the_sockets_back_and_does_not_wait_for_its_connections() {
    let folder = tempfile::tempdir().unwrap();
    let (old, new) = (Process::start(folder.path()).await, Process::start(folder.path()).await);
    soon(new.drain(true, false, || 1)).await;
    assert_eq!(new.phases.phase(), Phase::Cut);
    soon(old.handover.active()).await;
}

#[tokio::test]
async fn a_successor_that_is_stopped_hands_the_sockets_back_and_waits_for_its_connections() {
    let folder = tempfile::tempdir().unwrap();
    let (old, new) = (Process::start(folder.path()).await, Process::start(folder.path()).await);
    let replaced = async {
        old.handover.active().await;
        new.phases.reached(Phase::Draining).await;
    };
    tokio::select! {
        () = new.drain(false, false, || 1) => {}
        () = soon(replaced) => {}
    }
    assert_eq!(new.phases.phase(), Phase::Draining);
}

#[tokio::test]
async fn a_replaced_process_stays_for_a_second_after_its_last_tunnel_stream() {
    let folder = tempfile::tempdir().unwrap();
    let (old, _new) = (Process::start(folder.path()).await, Process::start(folder.path()).await);
    // The stream is open for the first 20 polls.
    let (polls, last_open) = (Cell::new(0), Cell::new(None));
    let hosted = || {
        let open = polls.replace(polls.get() + 1) < 20;
        if open {
            last_open.set(Some(Instant::now()));
        }
        usize::from(open)
    };
    soon(old.drain(false, true, hosted)).await;
    assert!(polls.get() > 20, "it waits for the stream");
    assert!(last_open.get().unwrap().elapsed() >= Duration::from_secs(1));
}
