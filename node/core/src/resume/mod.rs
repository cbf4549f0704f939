//! The protocol of a byte stream that outlives the connection that carries it. See `docs/design/resume.md`.
//!
//! Each end keeps what it has sent until the other has written it to its socket. On a new connection the ends first exchange
//! their [`Status`], and then send again from there. Positions count payload bytes, and the end of a direction counts as one more.
//!
//! An end moves to another process as a [`Checkpoint`].

mod queue;
mod receiver;
mod sender;

use bytes::Bytes;
use receiver::Receiver;
use sender::Sender;

/// How a direction ends, after its last byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// As with TCP's FIN.
    Close,
    /// As with TCP's RST.
    Reset,
}

/// Why an end takes no more bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stop {
    /// Its application has failed, or the stream is lost.
    Failed,
    /// Its pod has left.
    Left,
}

/// What an end says about the direction that it receives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The position before which it has everything.
    pub received: u64,
    /// The position before which its socket has everything. A process that replaces it may ask for the rest again.
    pub released: u64,
    /// The position up to which it takes bytes.
    pub limit: u64,
    /// Set if it discards the rest.
    pub stop: Option<Stop>,
}

impl Status {
    /// For a decoder.
    pub fn new(received: u64, released: u64, limit: u64, stop: Option<Stop>) -> Self {
        Status { received, released, limit, stop }
    }
}

/// How far an application's socket has been relayed. The end of its input is left out, because it can be read again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkpoint {
    /// The position of the first of `bytes`.
    pub start: u64,
    /// What was read from the socket, and may not have reached the other application's.
    pub bytes: Vec<u8>,
    /// The positions of the urgent ones among them, in order.
    pub urgent: Vec<u64>,
    /// The number of bytes that were written to the socket.
    pub written: u64,
    /// Whether a FIN has followed them.
    pub is_shut_down: bool,
}

impl Checkpoint {
    /// The position of the next byte to read.
    pub fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

/// What the ends send each other. A connection must deliver these in order, and may split `Data`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Message<'a> {
    /// The next bytes.
    Data(&'a [u8]),
    /// The next byte, which is TCP's urgent one.
    Urgent(u8),
    /// The end of the direction.
    End(Ending),
    /// An acknowledgement, with credit for more bytes.
    Status(Status),
}

/// The result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Read {
    /// Bytes were copied.
    Bytes {
        /// Their number.
        length: usize,
        /// Whether the last one is urgent.
        is_urgent: bool,
    },
    /// All bytes have been read.
    End(Ending),
    /// Nothing has arrived yet.
    Pending,
}

/// The other end has said something that cannot be true. The state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Violation(&'static str);

/// One end of a stream. It buffers at most the other end's window for sending, and its own for receiving.
#[derive(Debug)]
pub struct StreamState {
    sender: Sender,
    receiver: Receiver,
    /// The number of the latest attempt to resume.
    attempt: u64,
}

impl StreamState {
    /// The windows are the bytes that this end and the other buffer for their readers.
    pub fn new(window: u32, other_window: u32) -> Self {
        StreamState { sender: Sender::new(other_window), receiver: Receiver::new(window), attempt: 0 }
    }

    /// Continues an end that has been in `moves` other processes. It sends nothing until it has been resumed.
    pub fn restore(checkpoint: &Checkpoint, moves: u32) -> Self {
        StreamState {
            sender: Sender::restore(checkpoint),
            receiver: Receiver::restore(checkpoint),
            // Above the attempts of all those processes.
            attempt: u64::from(moves) << 32,
        }
    }

    /// The bytes that this end keeps. The caller adds what it has written to its socket.
    pub fn checkpoint(&self) -> Checkpoint {
        self.sender.checkpoint()
    }

    /// The position before which the output is no longer needed.
    pub fn released(&self) -> u64 {
        self.sender.released()
    }

    /// Takes as many bytes as the other end has room for, and returns their number.
    pub fn write(&mut self, bytes: &[u8]) -> usize {
        self.sender.write(bytes)
    }

    /// Takes an urgent byte, unless there is no room.
    pub fn write_urgent(&mut self, byte: u8) -> bool {
        self.sender.write_urgent(byte)
    }

    /// Ends the output. Only the first call counts.
    pub fn end(&mut self, ending: Ending) {
        self.sender.end(ending);
    }

    /// Whether the output has been ended.
    pub fn has_ended(&self) -> bool {
        self.sender.has_ended()
    }

    /// Whether the other end has the whole output, with its end. It loses what is not delivered if it crashes.
    pub fn has_arrived(&self) -> bool {
        self.sender.has_arrived()
    }

    /// Whether the other end's socket has the whole output, with its end.
    pub fn is_delivered(&self) -> bool {
        self.sender.is_delivered()
    }

    /// Set if the other end will never have the whole output.
    pub fn stopped(&self) -> Option<Stop> {
        self.sender.stopped()
    }

    /// Copies received bytes, up to and including an urgent one.
    pub fn read(&mut self, into: &mut [u8]) -> Read {
        self.receiver.read(into)
    }

    /// Changes how much credit this end grants from now on. What it has granted stays valid.
    pub fn set_window(&mut self, window: u32) {
        self.receiver.set_window(window);
    }

    /// Records that the socket has all bytes that were read.
    pub fn release(&mut self) {
        self.receiver.release();
    }

    /// The same, and their end if it was read.
    pub fn release_end(&mut self) {
        self.receiver.release_end();
    }

    /// Discards the rest of the input, and tells the other end.
    pub fn stop_reading(&mut self, stop: Stop) {
        self.receiver.stop(stop);
    }

    /// The next message for the connection.
    pub fn next_message(&mut self) -> Option<Message<'_>> {
        if self.is_status_next() {
            return Some(Message::Status(self.receiver.report()));
        }
        self.sender.next_message()
    }

    /// Takes the place of [`StreamState::next_message`] if that would return data which can be had without a copy.
    pub fn next_shared_data(&mut self) -> Option<Bytes> {
        if self.is_status_next() { None } else { self.sender.next_shared_data() }
    }

    fn is_status_next(&self) -> bool {
        self.receiver.is_status_due() || self.sender.has_unsent() && self.owes_acknowledgement()
    }

    /// Whether [`StreamState::next_message`] has something.
    pub fn has_message(&self) -> bool {
        self.receiver.is_status_due() || self.sender.has_unsent()
    }

    /// Whether the other end keeps bytes that were released. Call [`StreamState::acknowledge`] if that lasts.
    pub fn owes_acknowledgement(&self) -> bool {
        self.receiver.owes_acknowledgement()
    }

    /// Sends the acknowledgement without waiting for a message to go with.
    pub fn acknowledge(&mut self) {
        self.receiver.acknowledge();
    }

    /// Takes a message from the connection.
    ///
    /// # Errors
    /// It exceeds the window, follows the end, or acknowledges what was not sent.
    pub fn receive(&mut self, message: Message<'_>) -> Result<(), Violation> {
        match message {
            Message::Data(bytes) => self.receiver.push(bytes, false),
            Message::Urgent(byte) => self.receiver.push(&[byte], true),
            Message::End(ending) => self.receiver.end(ending),
            Message::Status(status) => self.sender.acknowledged(status),
        }
    }

    /// Like [`StreamState::receive`] for data, of which a large piece is not copied.
    ///
    /// # Errors
    /// It exceeds the window, or follows the end.
    pub fn receive_shared_data(&mut self, bytes: Bytes) -> Result<(), Violation> {
        self.receiver.push_shared(bytes)
    }

    /// Begins an attempt of the opening end. Returns its number and the status to send. The old connection must rest
    /// until the attempt is over, and can be used again if that fails.
    pub fn begin_resume(&mut self) -> (u64, Status) {
        self.attempt += 1;
        (self.attempt, self.receiver.status())
    }

    /// Moves the accepting end to the connection of an attempt. Returns the status to reply with.
    ///
    /// # Errors
    /// The attempt is outdated, and the current connection stays in use.
    pub fn accept_resume(&mut self, attempt: u64, status: Status, window: u32) -> Result<Status, Violation> {
        if attempt <= self.attempt {
            return Err(Violation("a later attempt to resume has arrived"));
        }
        self.finish_resume(status, window)?;
        self.attempt = attempt;
        Ok(self.receiver.report())
    }

    /// Moves the opening end to the new connection, where it grants `window` from now on.
    ///
    /// # Errors
    /// The status contradicts an earlier one.
    pub fn finish_resume(&mut self, status: Status, window: u32) -> Result<(), Violation> {
        self.sender.rewind(status)?;
        self.receiver.restart(window);
        Ok(())
    }

    /// Drops the unread bytes, unless their end has arrived. Call [`StreamState::abandon`] next.
    pub fn discard_incomplete(&mut self) {
        self.receiver.discard_incomplete();
    }

    /// Records that the other end no longer has the stream. If it had closed its output and misses no byte, it has left
    /// like a pod. Call [`StreamState::abandon`] next.
    pub fn forgotten(&mut self) {
        if self.receiver.is_closed() && self.sender.keeps_nothing() {
            self.sender.stop(Stop::Left);
        }
    }

    /// Records that no more messages will arrive. What has arrived can still be read.
    pub fn abandon(&mut self) {
        self.sender.stop(Stop::Failed);
        // An error means that the input had its end.
        let _ = self.receiver.end(Ending::Reset);
    }
}
