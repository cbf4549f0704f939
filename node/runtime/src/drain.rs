//! The phases of a graceful shutdown. After SIGTERM a peer reports not ready, gives load balancers time to notice,
//! stops accepting, lets requests in flight finish, and finally closes the remaining connections.

use tokio::sync::watch;

/// The shutdown phase of a process. Phases are ordered and only advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Phase {
    /// Serving.
    #[default]
    Serving,
    /// No longer ready, but still accepting.
    Lead,
    /// No longer accepting. Requests in flight may finish (`Connection: close`, GOAWAY).
    Draining,
    /// The remaining connections are closed.
    Cut,
}

/// Advances the phase. Only `app` holds one.
#[derive(Debug)]
pub struct DrainControl(watch::Sender<Phase>);

/// Observes the phase.
#[derive(Clone, Debug)]
pub struct Drain(watch::Receiver<Phase>);

/// Creates a control and an observer, in [`Phase::Serving`].
pub fn channel() -> (DrainControl, Drain) {
    let (sender, receiver) = watch::channel(Phase::Serving);
    (DrainControl(sender), Drain(receiver))
}

impl DrainControl {
    /// Advances to `phase`. An earlier phase is ignored.
    pub fn advance(&self, phase: Phase) {
        self.0.send_if_modified(|now| {
            let later = phase > *now;
            if later {
                *now = phase;
            }
            later
        });
    }
}

impl Drain {
    /// Returns the current phase.
    pub fn phase(&self) -> Phase {
        *self.0.borrow()
    }

    /// Returns once `phase` or a later one is reached, or the [`DrainControl`] is dropped.
    pub async fn reached(&self, phase: Phase) {
        let mut receiver = self.0.clone();
        // An error means that the control was dropped: the process is ending.
        let _ = receiver.wait_for(|now| *now >= phase).await;
    }
}
