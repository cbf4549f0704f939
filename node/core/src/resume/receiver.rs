//! The receiving half: buffers bytes for its reader, and grants credit as they are read.

use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes};

use super::queue::ByteQueue;
use super::{Checkpoint, Ending, Read, Status, Stop, Violation};

/// Credit is granted in steps of this part of the window.
const CREDIT_STEPS: u64 = 8;

#[derive(Debug)]
pub(super) struct Receiver {
    unread: ByteQueue,
    /// The positions of the urgent ones among them.
    urgent: VecDeque<u64>,
    /// The position of the first of them.
    consumed: u64,
    released: u64,
    window: u64,
    ending: Option<Ending>,
    stop: Option<Stop>,
    /// The highest limit that the other end may have heard.
    granted: u64,
    reported: Status,
    is_status_wanted: bool,
}

impl Receiver {
    pub(super) fn new(window: u32) -> Self {
        let window = u64::from(window);
        Receiver {
            unread: ByteQueue::default(),
            urgent: VecDeque::new(),
            consumed: 0,
            released: 0,
            window,
            ending: None,
            stop: None,
            granted: window,
            reported: Status::new(0, 0, window, None),
            is_status_wanted: false,
        }
    }

    /// It has no window until it is resumed.
    pub(super) fn restore(checkpoint: &Checkpoint) -> Self {
        Receiver {
            consumed: checkpoint.written,
            released: checkpoint.written + u64::from(checkpoint.is_shut_down),
            ending: checkpoint.is_shut_down.then_some(Ending::Close),
            ..Receiver::new(0)
        }
    }

    /// The position after the last byte.
    fn arrived(&self) -> u64 {
        self.consumed + self.unread.len() as u64
    }

    pub(super) fn push(&mut self, bytes: &[u8], is_urgent: bool) -> Result<(), Violation> {
        if self.takes(bytes.len())? {
            self.urgent.extend(is_urgent.then_some(self.arrived()));
            self.unread.push_copy(bytes);
        }
        Ok(())
    }

    pub(super) fn push_shared(&mut self, bytes: Bytes) -> Result<(), Violation> {
        if self.takes(bytes.len())? {
            self.unread.push(bytes);
        }
        Ok(())
    }

    /// Whether this many further bytes are kept for the reader. They are discarded if it has stopped.
    fn takes(&self, length: usize) -> Result<bool, Violation> {
        if self.stop.is_none() && (self.ending.is_some() || self.arrived() + length as u64 > self.granted) {
            return Err(Violation("bytes exceed the window, or follow the end"));
        }
        Ok(self.stop.is_none())
    }

    pub(super) fn end(&mut self, ending: Ending) -> Result<(), Violation> {
        if self.ending.is_some() {
            return Err(Violation("a direction has ended twice"));
        }
        if self.stop.is_none() {
            self.ending = Some(ending);
            self.is_status_wanted = true;
        }
        Ok(())
    }

    pub(super) fn read(&mut self, into: &mut [u8]) -> Read {
        if self.unread.is_empty() {
            return self.ending.filter(|_| self.stop.is_none()).map_or(Read::Pending, Read::End);
        }
        let through_urgent = self.urgent.front().map(|at| (at + 1 - self.consumed) as usize);
        let length = into.len().min(through_urgent.unwrap_or(self.unread.len()));
        let mut rest = into;
        self.unread.take(length, |part| rest.put_slice(part));
        self.consumed += length as u64;
        let is_urgent = through_urgent == Some(length);
        if is_urgent {
            self.urgent.pop_front();
        }
        if self.unread.is_empty() {
            self.free_buffers();
        }
        Read::Bytes { length, is_urgent }
    }

    pub(super) fn release(&mut self) {
        self.released = self.released.max(self.consumed);
    }

    pub(super) fn release_end(&mut self) {
        self.release();
        if self.is_read_to_end() && self.released == self.consumed {
            self.released += 1;
            self.is_status_wanted = true;
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.ending == Some(Ending::Close)
    }

    fn is_read_to_end(&self) -> bool {
        self.ending.is_some() && self.unread.is_empty()
    }

    pub(super) fn stop(&mut self, stop: Stop) {
        if self.is_read_to_end() {
            self.release_end();
        } else if self.stop.is_none() {
            self.stop = Some(stop);
            self.is_status_wanted = true;
            self.consumed = self.arrived();
            self.free_buffers();
        }
    }

    pub(super) fn discard_incomplete(&mut self) {
        if self.ending.is_none() {
            self.free_buffers();
        }
    }

    /// An idle stream holds no memory.
    fn free_buffers(&mut self) {
        self.unread = ByteQueue::default();
        self.urgent = VecDeque::new();
    }

    fn received(&self) -> u64 {
        self.arrived() + u64::from(self.ending.is_some())
    }

    /// The status for a message that may be lost.
    pub(super) fn status(&mut self) -> Status {
        self.granted = self.granted.max(self.consumed + self.window);
        Status::new(self.received(), self.released, self.granted, self.stop)
    }

    /// The status for the current connection.
    pub(super) fn report(&mut self) -> Status {
        self.is_status_wanted = false;
        self.reported = self.status();
        self.reported
    }

    pub(super) fn is_status_due(&self) -> bool {
        let credit = (self.consumed + self.window).saturating_sub(self.reported.limit);
        self.is_status_wanted || credit >= self.window.div_ceil(CREDIT_STEPS).max(1)
    }

    pub(super) fn owes_acknowledgement(&self) -> bool {
        self.released > self.reported.released
    }

    pub(super) fn acknowledge(&mut self) {
        self.is_status_wanted |= self.owes_acknowledgement();
    }

    pub(super) fn set_window(&mut self, window: u32) {
        self.window = window.into();
    }

    /// The last status may have been lost with its connection.
    pub(super) fn restart(&mut self, window: u32) {
        self.set_window(window);
        self.is_status_wanted = true;
    }
}
