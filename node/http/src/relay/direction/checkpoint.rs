//! Saves and restores a direction, for a relay that moves to another process.

use std::os::fd::AsFd as _;

use meshgate_core::resume::Checkpoint;
use meshgate_runtime::migration::Migration;
use tokio::net::TcpStream;

use super::{Direction, Input, Output};
use crate::relay::{End, urgent};

impl Direction {
    /// The checkpoint of the sender's socket.
    pub(in crate::relay) fn checkpoint(&self, to: &mut dyn End, back: &Direction) -> Checkpoint {
        let mut checkpoint = Checkpoint::default();
        checkpoint.start = self.written();
        if let Some(stream) = to.carrier().portable() {
            checkpoint = stream.checkpoint();
        }
        let end = checkpoint.end();
        checkpoint.urgent.extend(self.urgent_at.and_then(|at| Some(end + at.checked_sub(self.written())?)));
        checkpoint.bytes.extend_from_slice(&self.pending);
        checkpoint.written = back.written();
        checkpoint.is_shut_down = back.is_closed();
        checkpoint
    }

    /// Continues between two ends. One without a checkpoint is a stream, which has the bytes that are on their way.
    /// Returns `None` if the receiver lacks bytes that were discarded, because it had failed.
    pub(in crate::relay) fn restore(from: Option<&Checkpoint>, to: Option<&Checkpoint>) -> Option<Direction> {
        let mut direction = Direction { may_lack_error: true, ..Direction::default() };
        direction.bytes = from.map(Checkpoint::end).or(to.map(|to| to.written))?;
        if to.is_some_and(|to| to.is_shut_down) {
            direction.input = Input::Finished;
            direction.output = Output::Closed;
        } else if let Some((from, to)) = from.zip(to) {
            direction.pending = from.bytes.get(to.written.checked_sub(from.start)? as usize..)?.into();
            direction.urgent_at = from.urgent.last().copied().filter(|at| *at >= to.written);
        }
        Some(direction)
    }

    /// The direction towards a socket that had failed.
    pub(in crate::relay) fn restore_discarding() -> Direction {
        Direction { may_lack_error: true, ..Direction::default() }
    }

    pub(in crate::relay) fn begin_log(&mut self, from: &TcpStream, checkpoint: &Checkpoint, migration: &Migration) {
        // Otherwise the kernel could skip an urgent byte, and count it as read.
        urgent::receive_inline(from);
        self.reads_urgent = true;
        self.log = migration.log(from.as_fd(), checkpoint).map(Box::new);
        self.may_lack_error |= self.log.as_ref().is_none_or(|log| log.may_have_taken_error());
    }

    /// Frees the bytes in the log that the receiver's socket has.
    pub(in crate::relay) fn trim_log(&mut self, to: &mut dyn End) {
        let written = self.written();
        if let Some(log) = &mut self.log {
            log.release(to.carrier().portable().map_or(written, |stream| stream.released()));
        }
    }
}
