//! The hosts whose lookups have given a pod each address.
//!
//! A record does not expire, because many programs look a name up only once. It goes when its place is needed.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::response::Answer;

/// The most pairs of an address and a host.
pub(super) const MAX_RECORDS: usize = 4096;

/// How many records are evicted at a time, so that a lookup rarely sorts them.
const EVICTED: usize = MAX_RECORDS / 8;

/// A use renews a record only once this many others have come after it, because each renewal is written to the journal.
const RENEWED_AFTER: u64 = MAX_RECORDS as u64 / 4;

#[derive(Debug)]
pub(super) struct Records {
    /// The hosts of each address, the latest lookup last.
    by_address: HashMap<IpAddr, Vec<Record>>,
    count: usize,
    /// Counts the records that were added or renewed.
    clock: u64,
    /// The clock when the addresses of open connections were last renewed. `None` while that is under way.
    in_use_renewed: Option<u64>,
}

impl Default for Records {
    fn default() -> Self {
        Records { by_address: HashMap::new(), count: 0, clock: 0, in_use_renewed: Some(0) }
    }
}

#[derive(Debug)]
struct Record {
    host: Arc<str>,
    renewed: u64,
}

impl Records {
    /// Returns whether a record is new or renewed. `is_listed` tells the hosts that are evicted last.
    pub(super) fn add(&mut self, answer: &Answer, is_listed: &dyn Fn(&str) -> bool) -> bool {
        let before = self.clock;
        for host in answer.hosts.iter().map(|host| Arc::<str>::from(host.as_str())) {
            for address in &answer.addresses {
                if self.count >= MAX_RECORDS {
                    self.evict(is_listed);
                }
                let records = self.by_address.entry(*address).or_default();
                let known = records.iter().position(|record| record.host == host).map(|at| records.remove(at));
                self.count += usize::from(known.is_none());
                records.push(known.filter(|record| self.clock - record.renewed < RENEWED_AFTER).unwrap_or_else(|| {
                    self.clock += 1;
                    Record { host: Arc::clone(&host), renewed: self.clock }
                }));
            }
        }
        self.clock != before
    }

    /// The hosts of an address, the latest lookup first.
    pub(super) fn hosts_of(&self, address: IpAddr) -> Vec<Arc<str>> {
        self.by_address.get(&address).into_iter().flatten().rev().map(|record| Arc::clone(&record.host)).collect()
    }

    /// Whether the addresses of open connections must be renewed now. If so, [`Records::end_renewal`] must follow.
    pub(super) fn begin_renewal(&mut self) -> bool {
        let is_filling = self.count >= MAX_RECORDS / 2;
        self.in_use_renewed.take_if(|at| is_filling && self.clock - *at >= RENEWED_AFTER).is_some()
    }

    pub(super) fn end_renewal(&mut self) {
        self.in_use_renewed = Some(self.clock);
    }

    /// Whether there are as many records as an eviction leaves.
    pub(super) fn may_have_evicted(&self) -> bool {
        self.count >= MAX_RECORDS - EVICTED
    }

    /// Whether [`Records::add`] would renew this record.
    pub(super) fn is_aging(&self, address: IpAddr, host: &str) -> bool {
        let mut records = self.by_address.get(&address).into_iter().flatten();
        records.any(|record| *record.host == *host && self.clock - record.renewed >= RENEWED_AFTER)
    }

    /// All records, the least recently renewed first.
    pub(super) fn answers(&self) -> Vec<Answer> {
        let mut all = Vec::from_iter(self.all());
        all.sort_unstable_by_key(|(_, record)| record.renewed);
        let answer =
            |(address, record): (_, &Record)| Answer { hosts: vec![record.host.to_string()], addresses: vec![address] };
        all.into_iter().map(answer).collect()
    }

    fn all(&self) -> impl Iterator<Item = (IpAddr, &Record)> {
        self.by_address.iter().flat_map(|(address, records)| records.iter().map(|record| (*address, record)))
    }

    fn evict(&mut self, is_listed: &dyn Fn(&str) -> bool) {
        let mut listed = HashMap::new();
        let mut rank = |record: &Record| {
            (*listed.entry(Arc::clone(&record.host)).or_insert_with(|| is_listed(&record.host)), record.renewed)
        };
        let mut ranks = Vec::from_iter(self.all().map(|(_, record)| rank(record)));
        let (_, &mut lowest_kept, _) = ranks.select_nth_unstable(EVICTED);
        self.by_address.retain(|_, records| {
            records.retain(|record| rank(record) >= lowest_kept);
            !records.is_empty()
        });
        self.count = self.all().count();
    }
}
