//! The control message from the leader session to the watches.

/// The requested state of the watches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct WatchRequest {
    /// The session to watch for; 0 stops all watches.
    pub(super) session: u64,
    /// Each increment requests that every kind be brought up to date.
    pub(super) round: u64,
    /// Counts the API server's recoveries from outages.
    pub(super) recoveries: u64,
}
