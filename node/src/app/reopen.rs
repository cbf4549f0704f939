//! SIGHUP and SIGUSR1, which log rotation sends: they reopen the access log, and never end the process.

use std::io;

use meshgate_dataplane::proxy::AccessLog;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives the two signals. Once this has been created, neither ends the process, even after it is dropped.
pub(super) struct ReopenSignals {
    hangup: Signal,
    user: Signal,
}

impl ReopenSignals {
    pub(super) fn listen() -> io::Result<Self> {
        Ok(ReopenSignals { hangup: signal(SignalKind::hangup())?, user: signal(SignalKind::user_defined1())? })
    }

    /// Reopens the log at each signal.
    pub(super) async fn reopen(mut self, log: AccessLog) {
        loop {
            let name = tokio::select! {
                Some(()) = self.hangup.recv() => "SIGHUP",
                Some(()) = self.user.recv() => "SIGUSR1",
                else => return,
            };
            tracing::info!(
                "{name}: reopening the access log if it has been moved; the configuration is not read again"
            );
            log.reopen();
        }
    }
}
