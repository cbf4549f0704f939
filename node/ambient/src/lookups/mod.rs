//! Learns which hosts an address stands for, from copies of the DNS responses that a pod gets.
//!
//! docs/design/egress.md gives the reasons.

mod journal;
mod records;
mod response;
mod streams;
#[cfg(test)]
mod tests;

use std::fs::DirEntry;
use std::io;
use std::net::IpAddr;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use meshgate_core::snapshot::Key;
use meshgate_core::table::Table;
use parking_lot::Mutex;
use rustix::io::Errno;

use self::journal::{Entry, Journal};
use self::records::{MAX_RECORDS, Records};
use self::response::{Answer, Ignored};
use self::streams::{Flag, Segment, Streams};
use crate::network::{DnsPacket, Logged, PacketQueue};
use crate::protocol::NamespaceId;

/// More packets than a queue holds.
const MAX_QUEUED: usize = 16_384;

/// What the lookups of all pods of a node share.
#[derive(Clone, Debug, Default)]
pub(crate) struct LookupStore {
    /// The folder of the journals. Without one, a restart loses the records.
    pub folder: Option<PathBuf>,
    /// Its EgressPolicies tell which records are evicted last.
    pub table: Arc<ArcSwap<Table>>,
}

/// The lookups of one pod.
#[derive(Debug)]
pub struct Lookups {
    namespace: Arc<str>,
    table: Arc<ArcSwap<Table>>,
    /// Whether the pod's rules copy DNS responses.
    is_recording: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    records: Records,
    streams: Streams,
    journal: Option<Journal>,
}

// The released types that contain these two have both traits. At worst, a panic loses the record that was being added.
impl UnwindSafe for LookupStore {}
impl RefUnwindSafe for LookupStore {}
impl UnwindSafe for Lookups {}
impl RefUnwindSafe for Lookups {}

impl LookupStore {
    pub(crate) fn open(&self, pod: &Key, addresses: &[IpAddr], netns: NamespaceId) -> Lookups {
        let path = self.folder.as_ref().zip(addresses.iter().min()).map(|(folder, it)| folder.join(it.to_string()));
        let journal = path.map(|path| Journal::new(path, &format!("{}/{} {netns}", pod.namespace, pod.name)));
        let state = State { records: Records::default(), streams: Streams::default(), journal };
        Lookups {
            namespace: Arc::clone(&pod.namespace),
            table: Arc::clone(&self.table),
            is_recording: AtomicBool::new(false),
            state: Mutex::new(state),
        }
    }

    /// Whether any pod of the node has recorded lookups.
    pub(crate) fn has_journals(&self) -> bool {
        self.journals().next().is_some()
    }

    fn journals(&self) -> impl Iterator<Item = DirEntry> {
        self.folder.iter().flat_map(std::fs::read_dir).flatten().flatten()
    }

    /// Removes the journals of the addresses that no pod has.
    pub(crate) fn remove_unless(&self, is_in_use: impl Fn(IpAddr) -> bool) {
        for file in self.journals() {
            if file.file_name().to_string_lossy().parse().is_ok_and(|address| !is_in_use(address)) {
                // A file that stays is ignored by the next pod with that address.
                let _ = std::fs::remove_file(file.path());
            }
        }
    }
}

impl Lookups {
    /// Like [`PacketQueue::receive`], but records DNS responses. `count_ignored` gets the reason for each that is ignored.
    ///
    /// A response leaves the queue only when it is in the journal. So a crash loses none, and all are recorded while
    /// the queue is empty.
    ///
    /// # Errors
    /// `WouldBlock` if the queue is empty.
    pub fn receive(&self, queue: &PacketQueue, count_ignored: &dyn Fn(&'static str)) -> io::Result<Option<Logged>> {
        let mut recorded = None;
        if self.is_recording() {
            match queue.peek() {
                Ok(Some(Logged::DnsResponse(packet))) => self.record(recorded.insert(packet), count_ignored),
                Ok(_) => {}
                Err(Errno::NOBUFS) => return Ok(None),
                Err(error) => return Err(error.into()),
            }
        }
        let logged = queue.receive()?;
        // During a handover, another process may have taken the packet that was seen first.
        if let Some(Logged::DnsResponse(packet)) = &logged
            && recorded.as_ref() != Some(packet)
        {
            self.record(packet, count_ignored);
        }
        Ok(logged)
    }

    /// The hosts whose lookups have returned an address, the latest first.
    pub fn hosts_of(&self, address: IpAddr) -> Vec<Arc<str>> {
        self.state.lock().records.hosts_of(address)
    }

    /// Notes that the pod has dialled an address of a host, so that the record is not evicted.
    pub fn renew(&self, address: IpAddr, host: &str) {
        let mut state = self.state.lock();
        if state.records.is_aging(address, host) {
            let answer = Answer { hosts: vec![host.to_owned()], addresses: vec![address] };
            state.record(Entry::Answer(answer), &|host| self.is_listed(host), &|_| {});
        }
    }

    /// Whether records should be evicted with [`Lookups::make_room`].
    pub(crate) fn is_full(&self) -> bool {
        self.state.lock().records.is_full()
    }

    /// Evicts the oldest records, except those of the addresses that the pod is connected to.
    pub(crate) fn make_room(&self, in_use: impl Iterator<Item = IpAddr>) {
        for address in in_use {
            // The latest name counts too, because a policy may list it later.
            let hosts = self.hosts_of(address).into_iter().enumerate().rev();
            let kept = hosts.filter(|(age, host)| *age == 0 || self.is_listed(host));
            kept.for_each(|(_, host)| self.renew(address, &host));
        }
        self.state.lock().record(Entry::Eviction, &|host| self.is_listed(host), &|_| {});
    }

    /// Takes in what the node's other processes have recorded.
    pub fn catch_up(&self) {
        self.state.lock().catch_up(&|host| self.is_listed(host));
    }

    pub(crate) fn set_recording(&self, is_recording: bool) {
        self.is_recording.store(is_recording, Ordering::Relaxed);
    }

    pub(crate) fn is_recording(&self) -> bool {
        self.is_recording.load(Ordering::Relaxed)
    }

    /// Records the responses that are left in a queue which a new helper has replaced. Held packets are repeated anyway.
    pub(crate) fn finish_queue(&self, queue: &PacketQueue) {
        if self.is_recording() {
            (0..MAX_QUEUED).map_while(|_| self.receive(queue, &|_| {}).ok()).for_each(drop);
        }
    }

    fn record(&self, packet: &DnsPacket, count_ignored: &dyn Fn(&'static str)) {
        let ignore = |why| {
            count_ignored(match why {
                Ignored::Malformed => "malformed",
                Ignored::Oversized => "oversized",
            });
        };
        match entry_of(packet) {
            Ok(Some(entry)) => self.state.lock().record(entry, &|host| self.is_listed(host), &ignore),
            Ok(None) => {}
            Err(why) => ignore(why),
        }
    }

    fn is_listed(&self, host: &str) -> bool {
        self.table.load().lists_egress_host(&self.namespace, host)
    }
}

/// Returns `None` for a packet that tells nothing, such as a bare acknowledgement.
fn entry_of(packet: &DnsPacket) -> Result<Option<Entry>, Ignored> {
    if packet.is_cut {
        return Err(Ignored::Oversized);
    }
    let Some(tcp) = &packet.tcp else {
        let answer = response::read(&packet.payload)?;
        return Ok((!answer.addresses.is_empty()).then_some(Entry::Answer(answer)));
    };
    let flags = [(tcp.rst, Flag::Reset), (tcp.syn, Flag::Syn), (tcp.fin, Flag::Fin)];
    let flag = flags.into_iter().find_map(|(is_set, flag)| is_set.then_some(flag));
    let segment = Segment { ends: packet.ends, sequence: tcp.sequence_number, flag, payload: packet.payload.clone() };
    Ok((flag.is_some() || !segment.payload.is_empty()).then_some(Entry::Segment(segment)))
}

impl State {
    fn record(&mut self, entry: Entry, is_listed: &dyn Fn(&str) -> bool, ignore: &dyn Fn(Ignored)) {
        // Another process may have read the start of the connection.
        self.catch_up(is_listed);
        if !self.apply(&entry, is_listed, ignore) {
            return;
        }
        let Some(journal) = &mut self.journal else { return };
        let written = if journal.needs_rewrite() {
            let answers = self.records.answers().into_iter().map(Entry::Answer);
            journal.rewrite(answers.chain([Entry::Streams(self.streams.clone())]))
        } else {
            journal.append(&entry)
        };
        written.unwrap_or_else(|error| warn(&error));
    }

    fn catch_up(&mut self, is_listed: &dyn Fn(&str) -> bool) {
        let entries = self.journal.as_mut().map_or(Ok(Vec::new()), Journal::read_new);
        for entry in entries.inspect_err(warn).unwrap_or_default() {
            self.apply(&entry, is_listed, &|_| {});
        }
    }

    /// Returns whether a later process needs the entry.
    fn apply(&mut self, entry: &Entry, is_listed: &dyn Fn(&str) -> bool, ignore: &dyn Fn(Ignored)) -> bool {
        match entry {
            Entry::Answer(answer) => return self.records.add(answer, is_listed),
            Entry::Eviction => self.records.evict(MAX_RECORDS, is_listed),
            Entry::Streams(streams) => self.streams.clone_from(streams),
            Entry::Segment(segment) => {
                let progress = self.streams.push(segment.clone());
                (0..progress.abandoned).for_each(|_| ignore(Ignored::Oversized));
                for answer in progress.messages.iter().filter_map(|it| response::read(it).map_err(ignore).ok()) {
                    self.records.add(&answer, is_listed);
                }
            }
        }
        true
    }
}

fn warn(error: &io::Error) {
    meshgate_runtime::warn_throttled!(
        %error,
        "cannot keep the pods' lookups in the run folder, so after a restart EgressPolicies deny the addresses that pods \
         have cached"
    );
}
