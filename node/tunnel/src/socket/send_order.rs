//! Chooses the priorities with which the streams of a connection send.
//!
//! quinn sends one packet of each stream in turn. A small message then waits for every download, and the receiver gets
//! each body in pieces of one packet, with a wake-up and a write for each. So there are three rules:
//!
//! 1. A small message of an idle stream is urgent, and goes first. Urgent messages get at most half of a full link.
//! 2. Other streams send one after another, by earliest deadline. A write's deadline is when it would be sent if all busy
//!    streams took turns. Later writes overtake it only until then, so no stream starves.
//! 3. While that queue would take many round trips, streams do take turns, so that none pauses for long.

/// The priority of an urgent message. It is quinn's default, so a stream with only such messages never sets one.
pub(super) const URGENT: i32 = 0;

/// The largest urgent message. It is about what a new TCP connection may send at once.
const MAX_URGENT: u64 = 16 * 1024;

/// The most urgent bytes in a row while other streams wait.
const MAX_URGENT_BURST: u64 = 256 * 1024;

/// The longest queue, in congestion windows, in which streams send one after another.
const MAX_QUEUED_WINDOWS: u64 = 8;

/// The bytes between two ranks.
const RANK_BYTES: u64 = 1024;

/// A write that is about to be made.
pub(super) struct Write {
    pub bytes: u64,
    /// The bytes that its stream has queued already.
    pub behind: u64,
    /// The streams that share the link, including its own.
    pub streams: u64,
}

/// The order of a connection's streams. A stream with a lower rank sends first.
#[derive(Debug, Default)]
pub(super) struct SendOrder {
    /// The urgent bytes that acknowledgements have yet to make up for.
    urgent_debt: u64,
    /// The urgent bytes since the last acknowledgement.
    recent_urgent: u64,
    /// The clock for deadlines: the bytes that were acknowledged since the ranks began at zero.
    acknowledged: u64,
    /// The rank of all writes while streams take turns. Later writes get no lower one, so that they overtake none of these.
    shared_rank: u64,
    highest_rank: u64,
    takes_turns: bool,
    /// A write has had a rank since the connection was last idle.
    has_ranked_write: bool,
}

impl SendOrder {
    /// Chooses the priority for a write.
    pub(super) fn assign(&mut self, Write { bytes, behind, streams }: Write) -> i32 {
        if behind == 0 && bytes <= MAX_URGENT && self.urgent_debt + bytes <= MAX_URGENT_BURST {
            return URGENT;
        }
        let own = (self.acknowledged + (behind + bytes) * streams) / RANK_BYTES;
        let rank = if self.takes_turns { self.shared_rank } else { own.max(self.shared_rank) };
        // The rank applies to the stream's earlier bytes at once, even if this write must wait.
        self.highest_rank = self.highest_rank.max(rank);
        // A connection that is never idle uses up the ranks, and its streams then take turns.
        -1 - i32::try_from(rank).unwrap_or(i32::MAX)
    }

    /// Records a write that has had this priority.
    pub(super) fn record_write(&mut self, priority: i32, bytes: u64) {
        if priority == URGENT {
            self.urgent_debt += bytes;
            self.recent_urgent += bytes;
        } else {
            self.has_ranked_write = true;
        }
    }

    /// Records that quinn has nothing in flight or to send, and lets the ranks begin at zero again. A recent write may be
    /// so new that quinn has not seen it. Its rank then still counts, so the ranks go on until the next call.
    pub(super) fn record_idle(&mut self) {
        if !std::mem::take(&mut self.has_ranked_write) {
            *self = SendOrder::default();
        }
    }

    /// Records the bytes that all streams have queued, and the congestion window.
    pub(super) fn record_queue(&mut self, queued: u64, window: u64) {
        self.takes_turns = queued > window.saturating_mul(MAX_QUEUED_WINDOWS);
        if self.takes_turns {
            self.shared_rank = self.highest_rank;
        }
    }

    /// Records an acknowledgement. `is_drained` means that no stream waits to send.
    pub(super) fn acknowledge(&mut self, bytes: u64, is_drained: bool) {
        self.urgent_debt = if is_drained { 0 } else { self.urgent_debt.saturating_sub(bytes / 2) };
        self.recent_urgent = 0;
        self.acknowledged += bytes;
    }

    /// The urgent bytes that may be sent although the congestion window is full.
    pub(super) fn beyond_window(&self) -> u64 {
        self.recent_urgent.min(MAX_URGENT)
    }
}
