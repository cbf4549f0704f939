//! The bytes that were read from one socket and may be needed again after a crash.
//!
//! The kernel reads them straight into the journal, and counts what was read and written. So whenever the process is
//! killed, the journal and the socket together give a [`Checkpoint`].

use std::collections::VecDeque;
use std::io::Read as _;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use meshgate_core::resume::Checkpoint;

use super::journal::{CHUNK, Entry, Journal, Kind, LeftJournal};
use super::saved::SavedLog;
use crate::memory::buffers;
use crate::tcp_queues;

/// The most chunks of one socket. They hold more than a stream keeps.
const MAX_CHUNKS: usize = 64;

/// With small buffers, only the start of a chunk is used, unless the socket has this many. Its other pages take no memory.
const MAX_SMALL_CHUNKS: usize = 12;

/// The most urgent bytes that wait in one. Each takes an entry, which a pod must not be able to use up.
const MAX_URGENT: usize = 4;

/// One socket's part of the journal. Once it is dropped, a crash resets the connection.
pub struct SocketLog {
    /// It is the first field, so that it is freed before the bytes.
    open: Entry,
    chunks: VecDeque<Entry>,
    urgent: VecDeque<Entry>,
    /// The position of the next byte.
    position: u64,
    may_have_taken_error: bool,
    pub(super) saved: SavedLog,
}

impl SocketLog {
    pub(super) fn open(
        journal: &Arc<Journal>,
        owner: u64,
        socket: BorrowedFd<'_>,
        checkpoint: &Checkpoint,
    ) -> Option<SocketLog> {
        (checkpoint.urgent.len() <= MAX_URGENT).then_some(())?;
        let positions = tcp_queues::positions(socket).ok()?;
        let written_before = positions.written.wrapping_sub(checkpoint.written);
        let read_before = positions.consumed.wrapping_sub(checkpoint.end());
        let mut log = SocketLog {
            open: journal.add(owner, Kind::Open, 0)?,
            chunks: VecDeque::new(),
            urgent: checkpoint.urgent.iter().map(|at| journal.add(owner, Kind::Urgent, *at)).collect::<Option<_>>()?,
            position: checkpoint.start,
            may_have_taken_error: positions.may_have_taken_error,
            saved: SavedLog { owner, written_before, read_before },
        };
        let mut rest = checkpoint.bytes.as_slice();
        while !rest.is_empty() {
            let length = rest.read(log.room(false)?).ok()?;
            log.advance(length);
        }
        if checkpoint.is_shut_down {
            log.before_shutdown(checkpoint.written);
        }
        Some(log)
    }

    /// Whether opening the log may have taken the socket's error.
    pub fn may_have_taken_error(&self) -> bool {
        self.may_have_taken_error
    }

    fn add(&self, kind: Kind) -> Option<Entry> {
        let has_room =
            if kind == Kind::Urgent { self.urgent.len() < MAX_URGENT } else { self.chunks.len() < MAX_CHUNKS };
        has_room.then_some(())?;
        self.open.journal().add(self.saved.owner, kind, self.position)
    }

    /// The buffer for the next read, which [`SocketLog::advance`] must follow. If there is none, drop the log before reading.
    pub fn room(&mut self, is_urgent: bool) -> Option<&mut [u8]> {
        if is_urgent && self.urgent.back().is_none_or(|last| last.value() != self.position) {
            self.urgent.push_back(self.add(Kind::Urgent)?);
        }
        let used = |chunk: &Entry| (self.position - chunk.value()) as usize;
        let size = if self.chunks.len() < MAX_SMALL_CHUNKS { buffers::relay_read_size(CHUNK) } else { CHUNK };
        // A read gets at least a quarter of that.
        if self.chunks.back().is_none_or(|last| used(last) > size / 4 * 3) {
            self.chunks.push_back(self.add(Kind::Bytes)?);
        }
        let last = self.chunks.back_mut()?;
        let used = used(last);
        last.chunk().get_mut(used..size)
    }

    /// Records how many bytes were read into the buffer.
    pub fn advance(&mut self, length: usize) {
        self.position += length as u64;
        self.chunks.pop_back_if(|last| last.value() == self.position);
    }

    /// Frees the bytes before a position. After `u64::MAX`, bytes may be read and discarded without the log.
    pub fn release(&mut self, position: u64) {
        while !self.chunks.is_empty() && self.chunks.get(1).map_or(self.position, Entry::value) <= position {
            self.chunks.pop_front();
        }
        while self.urgent.pop_front_if(|entry| entry.value() < position).is_some() {}
    }

    /// Records that a FIN follows the written bytes, because the kernel counts it like one of them.
    pub fn before_shutdown(&self, written: u64) {
        self.open.set(written + 1);
    }
}

impl SavedLog {
    /// Returns `None` if the log was dropped.
    pub(super) fn recover(self, journal: &LeftJournal, socket: BorrowedFd<'_>) -> Option<Checkpoint> {
        let fin = journal.entries(self.owner, Kind::Open).next()?.value.checked_sub(1);
        let positions = tcp_queues::positions(socket).ok()?;
        let consumed = positions.consumed.wrapping_sub(self.read_before);
        let chunks = || journal.entries(self.owner, Kind::Bytes);
        let mut checkpoint = Checkpoint::default();
        checkpoint.start = chunks().next().map_or(consumed, |first| first.value);
        for (chunk, end) in chunks().zip(chunks().skip(1).map(|next| next.value).chain([consumed])) {
            journal.append(chunk, end.checked_sub(chunk.value)? as usize, &mut checkpoint.bytes)?;
        }
        let urgent = journal.entries(self.owner, Kind::Urgent).map(|entry| entry.value);
        checkpoint.urgent = urgent.filter(|at| (checkpoint.start..consumed).contains(at)).collect();
        checkpoint.is_shut_down = fin.is_some();
        checkpoint.written = fin.unwrap_or(positions.written.wrapping_sub(self.written_before));
        Some(checkpoint)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::os::fd::AsFd as _;

    use super::*;

    struct Fixture {
        journal: Arc<Journal>,
        application: TcpStream,
        socket: TcpStream,
        log: SocketLog,
    }

    impl Fixture {
        fn new() -> Fixture {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let journal = Journal::new().unwrap();
            let log = SocketLog::open(&journal, 1, socket.as_fd(), &Checkpoint::default()).unwrap();
            Fixture { journal, application: listener.accept().unwrap().0, socket, log }
        }

        fn after_crash(&self) -> Checkpoint {
            let left = LeftJournal::read(self.journal.as_fd().try_clone_to_owned().unwrap()).unwrap();
            self.log.saved.recover(&left, self.socket.as_fd()).unwrap()
        }
    }

    #[test]
    fn a_crash_right_after_any_read_loses_no_unreleased_byte() {
        let mut fixture = Fixture::new();
        let sent = Vec::from_iter((0..200_000_u32).map(|at| (at % 251) as u8));
        let mut read = 0;
        for part in sent.chunks(30_000) {
            fixture.application.write_all(part).unwrap();
            let length = fixture.socket.read(fixture.log.room(false).unwrap()).unwrap();
            let checkpoint = fixture.after_crash();
            assert!(checkpoint.start as usize <= read / 2);
            read += length;
            assert_eq!(checkpoint.bytes, sent[checkpoint.start as usize..read]);
            fixture.log.advance(length);
            fixture.log.release(read as u64 / 2);
        }
        assert!(fixture.after_crash().start > 0, "released chunks are freed");
    }

    #[test]
    fn urgent_bytes_that_the_kernel_has_skipped_do_not_count_as_read() {
        let mut fixture = Fixture::new();
        for _ in 0..5 {
            rustix::net::send(&fixture.application, b"!", rustix::net::SendFlags::OOB).unwrap();
        }
        rustix::net::sockopt::set_socket_oobinline(&fixture.socket, true).unwrap();
        fixture.log = SocketLog::open(&fixture.journal, 2, fixture.socket.as_fd(), &Checkpoint::default()).unwrap();
        let length = fixture.socket.read(fixture.log.room(false).unwrap()).unwrap();
        assert_eq!(fixture.after_crash().bytes, vec![b'!'; length]);
    }

    #[test]
    fn neither_the_syn_nor_the_fin_counts_as_written() {
        let mut fixture = Fixture::new();
        fixture.socket.write_all(b"abc").unwrap();
        let checkpoint = fixture.after_crash();
        assert_eq!((checkpoint.written, checkpoint.is_shut_down), (3, false));
        fixture.log.before_shutdown(3);
        fixture.socket.shutdown(Shutdown::Write).unwrap();
        let checkpoint = fixture.after_crash();
        assert_eq!((checkpoint.written, checkpoint.is_shut_down), (3, true));
    }

    #[test]
    fn one_socket_cannot_fill_the_journal_and_a_dropped_log_is_not_recovered() {
        let Fixture { journal, socket, mut log, .. } = Fixture::new();
        for _ in 0..MAX_URGENT {
            log.room(true).unwrap();
            log.advance(1);
        }
        assert!(log.room(true).is_none());
        let saved = log.saved;
        drop(log);
        let left = LeftJournal::read(journal.as_fd().try_clone_to_owned().unwrap()).unwrap();
        assert!(saved.recover(&left, socket.as_fd()).is_none());
    }
}
