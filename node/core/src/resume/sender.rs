//! The sending half: keeps bytes until the other end releases them.

use std::collections::VecDeque;

use bytes::Bytes;

use super::queue::ByteQueue;
use super::{Checkpoint, Ending, Message, Status, Stop, Violation};

/// The most bytes that are kept, whatever the other end grants.
const MAX_KEPT: u64 = 2 * 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct Sender {
    kept: ByteQueue,
    /// The positions of the urgent ones among them.
    urgent: VecDeque<u64>,
    /// The position of the first of them.
    released: u64,
    received: u64,
    /// The position up to which the current connection has been given messages.
    sent: u64,
    /// The same for any connection.
    ever_sent: u64,
    /// The position after the last byte.
    written: u64,
    limit: u64,
    ending: Option<Ending>,
    stopped: Option<Stop>,
}

impl Sender {
    pub(super) fn new(window: u32) -> Self {
        Sender { limit: window.into(), ..Sender::default() }
    }

    pub(super) fn restore(checkpoint: &Checkpoint) -> Self {
        let mut kept = ByteQueue::default();
        kept.push_copy(&checkpoint.bytes);
        Sender {
            kept,
            urgent: checkpoint.urgent.clone().into(),
            released: checkpoint.start,
            sent: checkpoint.start,
            // The end may have been sent too.
            ever_sent: checkpoint.end() + 1,
            written: checkpoint.end(),
            ..Sender::default()
        }
    }

    pub(super) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            start: self.released(),
            bytes: self.kept.to_vec(),
            urgent: self.urgent.clone().into(),
            ..Checkpoint::default()
        }
    }

    pub(super) fn released(&self) -> u64 {
        self.written - self.kept.len() as u64
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> usize {
        if self.has_ended() || self.has_arrived() || self.stopped.is_some() {
            return 0;
        }
        let room = self.limit.min(self.released + MAX_KEPT).saturating_sub(self.written) as usize;
        let taken = bytes.get(..room).unwrap_or(bytes);
        self.kept.push_copy(taken);
        self.written += taken.len() as u64;
        taken.len()
    }

    pub(super) fn write_urgent(&mut self, byte: u8) -> bool {
        let is_taken = self.write(&[byte]) == 1;
        self.urgent.extend(is_taken.then(|| self.written - 1));
        is_taken
    }

    pub(super) fn end(&mut self, ending: Ending) {
        self.ending.get_or_insert(ending);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ending.is_some()
    }

    pub(super) fn has_unsent(&self) -> bool {
        let is_end_next = self.sent == self.written && self.has_ended();
        self.stopped.is_none() && (self.sent < self.written.min(self.limit) || is_end_next)
    }

    pub(super) fn keeps_nothing(&self) -> bool {
        self.kept.is_empty()
    }

    pub(super) fn has_arrived(&self) -> bool {
        self.received > self.written
    }

    pub(super) fn is_delivered(&self) -> bool {
        self.released > self.written
    }

    pub(super) fn stopped(&self) -> Option<Stop> {
        self.stopped
    }

    pub(super) fn stop(&mut self, stop: Stop) {
        if !self.is_delivered() {
            self.stopped.get_or_insert(stop);
            self.free_buffers();
        }
    }

    /// An idle stream holds no memory.
    fn free_buffers(&mut self) {
        self.kept = ByteQueue::default();
        self.urgent = VecDeque::new();
    }

    pub(super) fn next_message(&mut self) -> Option<Message<'_>> {
        if !self.has_unsent() {
            return None;
        }
        let position = self.sent;
        if position == self.written {
            self.sent += 1;
            return self.ending.map(Message::End);
        }
        let (offset, length) = self.next_data();
        let bytes = self.kept.slice(offset, length.max(1));
        self.sent += bytes.len() as u64;
        if length == 0 { bytes.first().copied().map(Message::Urgent) } else { Some(Message::Data(bytes)) }
    }

    pub(super) fn next_shared_data(&mut self) -> Option<Bytes> {
        if !self.has_unsent() || self.sent == self.written {
            return None;
        }
        let (offset, length) = self.next_data();
        let bytes = self.kept.share(offset, length).filter(|bytes| !bytes.is_empty())?;
        self.sent += bytes.len() as u64;
        Some(bytes)
    }

    /// Where the next byte to send is among the kept ones, and how many may follow before an urgent byte or the limit.
    fn next_data(&self) -> (usize, usize) {
        let next_urgent = self.urgent.get(self.urgent.partition_point(|at| *at < self.sent));
        let until = next_urgent.map_or(self.limit, |at| self.limit.min(*at)).min(self.written);
        ((self.sent - self.released) as usize, (until - self.sent) as usize)
    }

    pub(super) fn acknowledged(&mut self, status: Status) -> Result<(), Violation> {
        if let Some(stop) = self.stopped.or(status.stop) {
            self.stop(stop);
            return Ok(());
        }
        self.ever_sent = self.ever_sent.max(self.sent);
        if ![self.released, status.released, status.received, self.ever_sent].is_sorted() {
            return Err(Violation("an acknowledgement is outdated, or covers bytes that were not sent"));
        }
        self.kept.advance((status.released - self.released) as usize);
        self.urgent.drain(..self.urgent.partition_point(|at| *at < status.released));
        if self.kept.is_empty() {
            self.free_buffers();
        }
        self.released = status.released;
        self.received = status.received;
        self.sent = self.sent.max(status.received);
        self.limit = self.limit.max(status.limit);
        Ok(())
    }

    /// Sends again from what the other end has. Another process there may have less than the last, and grant less.
    pub(super) fn rewind(&mut self, status: Status) -> Result<(), Violation> {
        self.acknowledged(status)?;
        self.sent = self.received.max(self.released);
        self.limit = status.limit;
        Ok(())
    }
}
