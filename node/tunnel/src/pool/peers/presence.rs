//! The last probe of a node, which all streams that wait for it share.

use tokio::sync::Mutex;
use tokio::time::Instant;

/// What a probe has found on a node.
#[derive(Clone, Copy)]
pub(crate) enum Presence {
    /// No peer runs there, or one that cannot resume streams.
    Absent,
    Instance(u64),
}

pub(crate) struct PresenceProbe {
    pub started: Instant,
    /// `None` if the node did not respond.
    pub presence: Option<Presence>,
}

/// It is locked during a probe.
pub(crate) type LastProbe = Mutex<Option<PresenceProbe>>;
