//! The sending half: keeps bytes until they are acknowledged.

use std::collections::VecDeque;

use super::{Ending, Message, Status, Stop, Violation};

/// The most bytes that are kept, whatever the other end grants.
const MAX_UNACKNOWLEDGED: u64 = 2 * 1024 * 1024;

#[derive(Debug)]
pub(super) struct Sender {
    unacknowledged: VecDeque<u8>,
    /// The positions of the urgent ones among them.
    urgent: VecDeque<u64>,
    acknowledged: u64,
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
        Sender {
            unacknowledged: VecDeque::new(),
            urgent: VecDeque::new(),
            acknowledged: 0,
            sent: 0,
            ever_sent: 0,
            written: 0,
            limit: window.into(),
            ending: None,
            stopped: None,
        }
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> usize {
        if self.has_ended() || self.stopped.is_some() {
            return 0;
        }
        let room = (self.limit.min(self.acknowledged + MAX_UNACKNOWLEDGED) - self.written) as usize;
        let taken = bytes.get(..room).unwrap_or(bytes);
        self.unacknowledged.extend(taken);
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
        self.stopped.is_none() && self.sent < self.written + u64::from(self.has_ended())
    }

    pub(super) fn is_delivered(&self) -> bool {
        self.acknowledged > self.written
    }

    pub(super) fn stopped(&self) -> Option<Stop> {
        self.stopped
    }

    pub(super) fn stop(&mut self, stop: Stop) {
        if !self.is_delivered() {
            self.stopped.get_or_insert(stop);
            self.unacknowledged = VecDeque::new();
            self.urgent = VecDeque::new();
        }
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
        let offset = (position - self.acknowledged) as usize;
        let (front, back) = self.unacknowledged.as_slices();
        let rest = if offset < front.len() { &front[offset..] } else { &back[offset - front.len()..] };
        let next_urgent = self.urgent.get(self.urgent.partition_point(|at| *at < position));
        let length = next_urgent.map_or(rest.len(), |at| rest.len().min((at - position) as usize));
        self.sent += length.max(1) as u64;
        Some(if length == 0 { Message::Urgent(rest[0]) } else { Message::Data(&rest[..length]) })
    }

    pub(super) fn acknowledged(&mut self, status: Status) -> Result<(), Violation> {
        if self.stopped.is_some() {
            return Ok(());
        }
        self.ever_sent = self.ever_sent.max(self.sent);
        if !(self.acknowledged..=self.ever_sent).contains(&status.received) {
            return Err(Violation("an acknowledgement is outdated, or covers bytes that were not sent"));
        }
        if let Some(stop) = status.stop.filter(|_| !self.is_delivered()) {
            self.stop(stop);
            return Ok(());
        }
        let released = ((status.received - self.acknowledged) as usize).min(self.unacknowledged.len());
        self.unacknowledged.drain(..released);
        self.urgent.drain(..self.urgent.partition_point(|at| *at < status.received));
        if self.unacknowledged.is_empty() {
            // An idle stream holds no memory.
            self.unacknowledged = VecDeque::new();
            self.urgent = VecDeque::new();
        }
        self.acknowledged = status.received;
        self.sent = self.sent.max(status.received);
        self.limit = self.limit.max(status.limit);
        Ok(())
    }

    /// Sends again from what the other end has.
    pub(super) fn rewind(&mut self, status: Status) -> Result<(), Violation> {
        self.acknowledged(status)?;
        self.sent = self.acknowledged;
        Ok(())
    }
}
