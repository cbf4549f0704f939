//! The hosts whose lookups have given a pod each address.
//!
//! A record does not expire, because many programs look a name up only once. It goes when its place is needed.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::response::Answer;

/// The pairs of an address and a host at which some are evicted, once the pod's open connections are known.
pub(super) const MAX_RECORDS: usize = 4096;

/// The pairs at which some are evicted in any case. It is reached only while the helper does not list the connections.
pub(super) const HARD_LIMIT: usize = 4 * MAX_RECORDS;

/// How many records below a limit an eviction goes, so that a lookup rarely sorts them.
const EVICTED: usize = MAX_RECORDS / 8;

/// A use renews a record only once this many others have come after it, because each renewal is written to the journal.
const RENEWED_AFTER: u64 = MAX_RECORDS as u64 / 4;

#[derive(Debug, Default)]
pub(super) struct Records {
    /// The hosts of each address, the latest lookup last.
    by_address: HashMap<IpAddr, Vec<Record>>,
    count: usize,
    /// Counts the records that were added or renewed.
    clock: u64,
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
                if self.count >= HARD_LIMIT {
                    self.evict(HARD_LIMIT, is_listed);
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

    pub(super) fn is_full(&self) -> bool {
        self.count >= MAX_RECORDS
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

    /// Makes room below `limit`.
    pub(super) fn evict(&mut self, limit: usize, is_listed: &dyn Fn(&str) -> bool) {
        let Some(surplus) = self.count.checked_sub(limit - EVICTED) else { return };
        let mut listed = HashMap::new();
        let mut rank = |record: &Record| {
            (*listed.entry(Arc::clone(&record.host)).or_insert_with(|| is_listed(&record.host)), record.renewed)
        };
        let mut ranks = Vec::from_iter(self.all().map(|(_, record)| rank(record)));
        let (_, &mut lowest_kept, _) = ranks.select_nth_unstable(surplus);
        self.by_address.retain(|_, records| {
            records.retain(|record| rank(record) >= lowest_kept);
            !records.is_empty()
        });
        self.count = self.all().count();
    }
}
