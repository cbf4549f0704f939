//! Keeps chitchat's own rounds from waking a calm peer of a large mesh, which leaves out all of their exchanges anyway.
//!
//! chitchat's interval is fixed once it runs, but its loop waits for each `send` of the transport. So the transport
//! returns from `send` only when there is work, and chitchat then makes up for its missed rounds while it is awake anyway.

use std::sync::Arc;

use tokio::sync::watch;

/// Of this many rounds of the runner, one lets chitchat run freely. Otherwise its missed rounds could pile up, and all
/// begin exchanges when the mesh becomes small.
const FREE_EVERY: u32 = 12;

/// Whether chitchat's loop is held. The runner and the transport share it.
#[derive(Clone, Default)]
pub(super) struct Rest(Arc<watch::Sender<State>>);

#[derive(Default)]
struct State {
    is_resting: bool,
    rounds: u32,
}

impl Rest {
    /// Records a round of the runner, and decides about the time until the next.
    pub(super) fn round(&self, is_calm: bool) {
        self.0.send_modify(|state| {
            state.rounds = (state.rounds + 1) % FREE_EVERY;
            state.is_resting = is_calm && state.rounds != 0;
        });
    }

    /// Lets chitchat run freely until the next round.
    pub(super) fn end(&self) {
        self.0.send_if_modified(|state| std::mem::take(&mut state.is_resting));
    }

    /// Waits while chitchat may rest. `has_exchanges` is asked again after each round of the runner.
    pub(super) async fn wait(&self, has_exchanges: impl Fn() -> bool) {
        // This holds the sender, so the channel stays open.
        let _ = self.0.subscribe().wait_for(|state| !state.is_resting || has_exchanges()).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn only_a_calm_peer_rests_and_never_for_long() {
        let rest = Rest::default();
        let is_held = |has_exchanges: bool| rest.wait(|| has_exchanges).now_or_never().is_none();
        assert!(!is_held(false));
        let free = (0..3 * FREE_EVERY).filter(|_| {
            rest.round(true);
            !is_held(false)
        });
        assert_eq!(free.count(), 3);
        rest.round(true);
        assert_eq!([is_held(false), is_held(true)], [true, false]);
        rest.round(false);
        assert!(!is_held(false));

        rest.round(true);
        let mut waiting = std::pin::pin!(rest.wait(|| false));
        assert!(waiting.as_mut().now_or_never().is_none());
        rest.end();
        assert!(waiting.now_or_never().is_some());
    }
}
