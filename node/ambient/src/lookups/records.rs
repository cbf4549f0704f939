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

#[derive(Debug, Default)]
pub(super) struct Records {
    /// The hosts of each address, the latest lookup last.
    by_address: HashMap<IpAddr, Vec<Record>>,
    count: usize,
    /// Counts the uses of records.
    clock: u64,
}

#[derive(Debug)]
struct Record {
    host: Arc<str>,
    last_used: u64,
}

impl Records {
    /// Returns whether the answer has anything new. `is_listed` tells the hosts that are evicted last.
    pub(super) fn add(&mut self, answer: &Answer, is_listed: &dyn Fn(&str) -> bool) -> bool {
        let mut is_new = false;
        for host in answer.hosts.iter().map(|host| Arc::<str>::from(host.as_str())) {
            for address in &answer.addresses {
                if self.count >= MAX_RECORDS {
                    self.evict(is_listed);
                }
                let records = self.by_address.entry(*address).or_default();
                match records.iter().position(|record| record.host == host) {
                    Some(at) => drop(records.remove(at)),
                    None => (self.count, is_new) = (self.count + 1, true),
                }
                self.clock += 1;
                records.push(Record { host: Arc::clone(&host), last_used: self.clock });
            }
        }
        is_new
    }

    /// The hosts of an address that is dialled, the latest lookup first.
    pub(super) fn hosts_of(&mut self, address: IpAddr) -> Vec<Arc<str>> {
        let mut hosts = Vec::new();
        for record in self.by_address.get_mut(&address).into_iter().flatten() {
            self.clock += 1;
            record.last_used = self.clock;
            hosts.push(Arc::clone(&record.host));
        }
        hosts.reverse();
        hosts
    }

    /// All records, the least recently used first.
    pub(super) fn answers(&self) -> Vec<Answer> {
        let mut all = Vec::from_iter(self.all());
        all.sort_unstable_by_key(|(_, record)| record.last_used);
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
            (*listed.entry(Arc::clone(&record.host)).or_insert_with(|| is_listed(&record.host)), record.last_used)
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
