//! What the session tells the watches.

/// What the watches are to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Wanted {
    /// Watch for this session; 0 is nobody, and then nothing is watched.
    pub(super) session: u64,
    /// Every kind is to be known as it is after this number was set.
    pub(super) round: u64,
    /// Counts how often the API server answered after it did not.
    pub(super) answers: u64,
}
