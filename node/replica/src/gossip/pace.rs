//! How gossip slows down in a large mesh. Without neighbors, every exchange lists all members, and every member verifies
//! every announcement, so each costs more as the mesh grows. docs/design/scale.md has the arithmetic.

use std::time::Duration;

/// Up to this many live members, gossip runs at full speed.
const SMALL_MESH: usize = 17;
/// Minimum time between two announcements of a head to the neighbors.
pub(super) const NEIGHBORS_HEAD_PAUSE: Duration = Duration::from_secs(1);
/// The time that a suspected member has to refute that.
const REFUTATION: Duration = Duration::from_secs(3);
const REFUTATION_EACH: Duration = Duration::from_millis(1);
/// How long a member that is alive in the directory may take to appear in chitchat, once all gossip with all.
const HEARTBEAT_WAIT: Duration = Duration::from_secs(10);
const HEARTBEAT_WAIT_EACH: Duration = Duration::from_millis(50);
/// A calm mesh leaves out a round for this many members, but never more than `MAX_SKIPPED` in a row.
const MEMBERS_PER_SKIP: usize = 32;
const MAX_SKIPPED: usize = 2;
/// Minimum time between two announcements of a head. In a large mesh it is `HEAD_PAUSE_EACH` for each member.
const HEAD_PAUSE: Duration = Duration::from_millis(200);
const HEAD_PAUSE_EACH: Duration = Duration::from_millis(10);
/// Minimum time between two rebuilds of the member list. It batches the announcements that follow an edit.
const READ_PAUSE: Duration = Duration::from_millis(25);
const READ_PAUSE_EACH: Duration = Duration::from_micros(200);
/// In a large mesh, a member is dead only after this long without a newer heartbeat.
const MIN_SILENCE: Duration = Duration::from_secs(3);
const SILENCE_PER_SKIP: Duration = Duration::from_millis(1500);

/// While this peer is starved, it takes no member for dead before this time. The missing messages may be in its own queues.
const STARVED_SILENCE: Duration = Duration::from_secs(30);

/// The times after which a member counts as dead.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub min_silence: Duration,
    pub heartbeat_wait: Duration,
    pub refutation: Duration,
}

/// The pace for a number of live members, this one included.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace(pub(super) usize);

impl Pace {
    pub(super) fn is_large(self) -> bool {
        self.0 > SMALL_MESH
    }

    /// The rounds without an exchange that follow each exchange, while the mesh is calm.
    pub(super) fn skipped_rounds(self) -> u32 {
        (self.0 / MEMBERS_PER_SKIP).min(MAX_SKIPPED) as u32
    }

    pub(super) fn head_pause(self) -> Duration {
        self.scaled(HEAD_PAUSE, HEAD_PAUSE_EACH)
    }

    pub(super) fn read_pause(self) -> Duration {
        self.scaled(READ_PAUSE, READ_PAUSE_EACH)
    }

    /// The failure detector expects heartbeats as often as they came in the past. Without this minimum, it would take
    /// the slower rounds of a mesh that has just grown for failures.
    fn min_silence(self) -> Duration {
        if self.is_large() { MIN_SILENCE + SILENCE_PER_SKIP * self.skipped_rounds() } else { Duration::ZERO }
    }

    pub(super) fn limits(self, is_starved: bool) -> Limits {
        let least = if is_starved { STARVED_SILENCE } else { Duration::ZERO };
        Limits {
            min_silence: self.min_silence().max(least),
            heartbeat_wait: (HEARTBEAT_WAIT + self.scaled(Duration::ZERO, HEARTBEAT_WAIT_EACH)).max(least),
            refutation: (REFUTATION + self.scaled(Duration::ZERO, REFUTATION_EACH)).max(least),
        }
    }

    fn scaled(self, least: Duration, each: Duration) -> Duration {
        if self.is_large() { least.max(each * u32::try_from(self.0).unwrap_or(u32::MAX)) } else { least }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_mesh_runs_at_full_speed() {
        for pace in (0..=SMALL_MESH).map(Pace) {
            assert_eq!((pace.head_pause(), pace.read_pause()), (HEAD_PAUSE, READ_PAUSE));
            assert_eq!((pace.skipped_rounds(), pace.min_silence()), (0, Duration::ZERO));
        }
    }

    #[test]
    fn a_large_mesh_announces_at_most_a_hundred_heads_a_second() {
        for members in [18, 100, 400, 1000] {
            assert!(Pace(members).head_pause().as_millis() * 100 >= members as u128 * 1000, "{members}");
        }
    }
}
