//! The QUIC stream that currently carries a resumable stream.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use meshgate_core::resume::StreamState;
use meshgate_runtime::memory::buffers;
use quinn::{Connection, ConnectionError};

use crate::metrics::Lost;
use crate::pool::peers::Slot;
use crate::protocol::frame::{FrameReader, FrameWriter, Incoming, MOVED, StreamError};
use crate::protocol::resume::{decode_message, queue_message};

/// Why an attachment is of no more use.
pub(super) enum Detached {
    /// The stream can go on with another.
    Interrupted,
    /// The other end has closed the stream, after all that it had to send.
    Ended,
    /// It has cut the stream off.
    Reset,
    Lost(Lost),
}

/// Dropping it tells the other end that the stream goes on elsewhere.
pub(crate) struct Attachment {
    pub writer: FrameWriter,
    pub reader: FrameReader,
    pub connection: Connection,
    /// The connection's stream window.
    window: u32,
    /// At the opening end, it counts the stream against its connection.
    pub slot: Option<Slot>,
}

impl Attachment {
    pub(crate) fn new(mut writer: FrameWriter, reader: FrameReader, connection: Connection, window: u32) -> Self {
        writer.set_drop_code(MOVED);
        Attachment { writer, reader, connection, window, slot: None }
    }

    /// For the opening end.
    pub(crate) fn on_slot(writer: FrameWriter, reader: FrameReader, slot: Slot) -> Self {
        let attachment = Attachment::new(writer, reader, slot.link().connection.clone(), slot.link().window_bytes());
        Attachment { slot: Some(slot), ..attachment }
    }

    /// The window that the stream should grant now.
    pub(crate) fn window(&self) -> u32 {
        buffers::window(self.window)
    }

    /// Takes all that has arrived, so that acknowledgements never wait behind a stalled reader's bytes.
    pub(super) fn receive(&mut self, cx: &mut Context<'_>, state: &mut StreamState) -> Result<(), Detached> {
        while let Poll::Ready(incoming) = self.reader.poll_next(cx) {
            let incoming = incoming.map_err(|error| self.classify(&error))?;
            let is_valid = match incoming {
                Incoming::Data(bytes) if self.reader.may_keep(&bytes) => state.receive_shared_data(bytes).is_ok(),
                frame => decode_message(&frame).is_ok_and(|message| state.receive(message).is_ok()),
            };
            if !is_valid {
                return Err(Detached::Lost(Lost::Malformed));
            }
        }
        Ok(())
    }

    fn classify(&self, error: &StreamError) -> Detached {
        match error {
            StreamError::Reset(MOVED) => Detached::Interrupted,
            StreamError::Connection(_) => match self.connection.close_reason() {
                Some(ConnectionError::ApplicationClosed(_)) => Detached::Lost(Lost::PeerGone),
                _ => Detached::Interrupted,
            },
            StreamError::Malformed(_) => Detached::Lost(Lost::Malformed),
            StreamError::Truncated => Detached::Ended,
            _ => Detached::Reset,
        }
    }

    /// Returns whether QUIC has taken all messages. If a write fails, [`Attachment::receive`] finds out why.
    pub(super) fn send(&mut self, cx: &mut Context<'_>, state: &mut StreamState) -> bool {
        if !self.flush(cx) {
            return false;
        }
        if !state.has_message() {
            return true;
        }
        loop {
            if let Some(bytes) = state.next_shared_data() {
                self.writer.queue_data(bytes);
            } else if let Some(message) = state.next_message() {
                queue_message(&mut self.writer, message);
            } else {
                break;
            }
        }
        self.writer.release_buffer();
        self.flush(cx)
    }

    fn flush(&mut self, cx: &mut Context<'_>) -> bool {
        matches!(pin!(self.writer.flush()).poll(cx), Poll::Ready(Ok(())))
    }

    /// Sends the last messages and closes the QUIC stream, if that needs no wait. A reset would discard them.
    pub(super) fn try_finish(&mut self, state: &mut StreamState) {
        let cx = &mut Context::from_waker(Waker::noop());
        state.acknowledge();
        if self.send(cx, state) {
            let _ = pin!(self.writer.finish()).poll(cx);
        }
    }
}
