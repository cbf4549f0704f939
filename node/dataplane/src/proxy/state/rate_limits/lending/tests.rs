//! A deterministic simulation of peers that share one key. Peer 0 is its owner, and peer 1 its backup.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const SECOND: u64 = 1_000 * MILLISECOND;
const PEERS: usize = 10;
const EVEN: [u32; PEERS] = [1; PEERS];
const SKEWS: [[u32; PEERS]; 4] =
    [EVEN, [1, 1, 1, 1, 1, 81, 1, 1, 1, 1], [81, 1, 1, 1, 1, 1, 1, 1, 1, 1], [0, 0, 0, 0, 0, 0, 0, 0, 0, 1]];

enum Event {
    Request,
    /// A call from this peer arrives at the lender.
    Call(usize, Ask),
    Reply(Rate, Loan),
}

#[derive(Default)]
struct Peer {
    owned: u64,
    share: u64,
    borrower: Borrower,
}

struct Cluster {
    rate: Rate,
    /// The longest delay of a message.
    delay: u64,
    /// Peers reach each other if they have the same number here.
    groups: [usize; PEERS],
    /// Whether gossip has noticed the partition.
    noticed: bool,
    random: StdRng,
    peers: [Peer; PEERS],
    /// By time and serial number.
    events: BTreeMap<(u64, u64), (usize, Event)>,
    serial: u64,
    /// The time and the peer of each admitted request.
    admitted: Vec<(u64, usize)>,
    refused: usize,
    calls: usize,
}

impl Cluster {
    fn new(requests: u32, period: u64, seed: u64) -> Cluster {
        Cluster {
            rate: Rate::new(period / u64::from(requests), requests),
            delay: MILLISECOND,
            groups: [0; PEERS],
            noticed: false,
            random: StdRng::seed_from_u64(seed),
            peers: Default::default(),
            events: BTreeMap::new(),
            serial: 0,
            admitted: Vec::new(),
            refused: 0,
            calls: 0,
        }
    }

    /// Sends requests at random times within `length` after `start`, to peers chosen by weight, and decides them.
    fn offer(&mut self, requests: u64, (start, length): (u64, u64), weights: [u32; PEERS]) {
        let choices: Vec<usize> = (0..PEERS).flat_map(|peer| vec![peer; weights[peer] as usize]).collect();
        for _ in 0..requests {
            let peer = choices[self.random.random_range(0..choices.len())];
            let at = start + self.random.random_range(0..length);
            self.schedule(at, peer, Event::Request);
        }
        while let Some(((now, _), (peer, event))) = self.events.pop_first() {
            match self.handle(now, peer, event) {
                Some(verdict) if verdict.admitted => self.admitted.push((now, peer)),
                Some(_) => self.refused += 1,
                None => {}
            }
        }
    }

    fn schedule(&mut self, at: u64, peer: usize, event: Event) {
        self.serial += 1;
        self.events.insert((at, self.serial), (peer, event));
    }

    fn send(&mut self, now: u64, to: usize, event: Event) -> Option<Verdict> {
        let delay = self.random.random_range(self.delay / 2..=self.delay);
        self.schedule(now + delay, to, event);
        None
    }

    fn handle(&mut self, now: u64, peer: usize, event: Event) -> Option<Verdict> {
        match event {
            Event::Request => self.request(now, peer),
            Event::Call(from, ask) => {
                let loan = lend(&mut self.peers[peer].owned, ask, now);
                self.send(now, from, Event::Reply(ask.rate, loan))
            }
            Event::Reply(rate, loan) => Some(self.peers[peer].borrower.receive(rate, loan, now)),
        }
    }

    fn request(&mut self, now: u64, peer: usize) -> Option<Verdict> {
        let groups = self.groups;
        let reaches = |other: usize| groups[other] == groups[peer];
        let live: Vec<usize> = (0..PEERS).filter(|other| !self.noticed || reaches(*other)).collect();
        let [whole, half, share] = self.rate.budgets(live.len(), PEERS - live.len());
        for (lender, rate) in live.into_iter().zip([whole, half]) {
            if lender == peer {
                return Some(charge(&mut self.peers[peer].owned, rate, now));
            }
            if let Some(verdict) = self.peers[peer].borrower.decide(now) {
                return Some(verdict);
            }
            if reaches(lender) {
                self.calls += 1;
                let ask = self.peers[peer].borrower.ask(rate, now);
                return self.send(now, lender, Event::Call(peer, ask));
            }
        }
        Some(charge(&mut self.peers[peer].share, share, now))
    }

    /// The requests that were admitted in each second, once the first burst is used up.
    fn steady_seconds(&self) -> Vec<usize> {
        (8..12).map(|second| self.admitted.iter().filter(|(at, _)| at / SECOND == second).count()).collect()
    }
}

#[test]
fn a_thousand_a_second_are_admitted_at_any_skew_load_and_delay() {
    for (seed, weights) in (0..).zip(SKEWS) {
        for (offered, delay) in [(1_300, 1), (3_000, 1), (3_000, 20), (10_000, 2)] {
            let mut cluster = Cluster { delay: delay * MILLISECOND, ..Cluster::new(1_000, SECOND, seed) };
            cluster.offer(12 * offered, (SECOND, 12 * SECOND), weights);
            let seconds = cluster.steady_seconds();
            let case = format!("{weights:?}, {offered} a second, {delay} ms: {seconds:?}");
            assert!(seconds.iter().all(|admitted| (950..=1_050).contains(admitted)), "{case}");
            assert!(cluster.admitted.len() <= 13_000 + 50, "more than the rate and one burst: {case}");
        }
    }
}

#[test]
fn traffic_below_the_limit_is_never_refused() {
    for (seed, weights) in (0..).zip(SKEWS) {
        let mut cluster = Cluster::new(1_000, SECOND, seed);
        cluster.offer(12 * 950, (SECOND, 12 * SECOND), weights);
        assert_eq!(cluster.refused, 0, "{weights:?}");
    }
}

#[test]
fn most_requests_need_no_call_below_or_above_the_limit() {
    for limit in [1_000, 100_000] {
        let mut cluster = Cluster::new(limit, SECOND, 1);
        cluster.offer(100_000, (SECOND, 5 * SECOND), EVEN);
        assert!(cluster.calls < 5_000, "{} calls with a limit of {limit}", cluster.calls);
    }
}

#[test]
fn a_small_limit_is_exact() {
    for (seed, weights) in (0..20).zip(SKEWS.into_iter().cycle()) {
        let mut cluster = Cluster::new(5, 60 * SECOND, seed);
        let mut admits = |requests, at| {
            cluster.offer(requests, (at * SECOND, MILLISECOND), weights);
            std::mem::take(&mut cluster.admitted).len()
        };
        assert_eq!(admits(200, 1), 5);
        assert_eq!(admits(200, 12), 0);
        assert_eq!(admits(200, 14), 1, "one more after 12 s");
        assert_eq!(admits(5, 1_000), 5, "nobody is refused after a pause");
        assert_eq!(admits(1, 1_001), 0);
    }
}

#[test]
fn a_busy_peer_does_not_starve_the_others() {
    let mut cluster = Cluster::new(1_000, SECOND, 1);
    cluster.offer(36_000, (SECOND, 12 * SECOND), SKEWS[1]);
    for peer in 0..PEERS {
        let admitted = cluster.admitted.iter().filter(|(_, by)| *by == peer).count();
        assert!(admitted >= 100, "peer {peer} admitted {admitted} of about 400");
    }
}

#[test]
fn a_partition_admits_at_most_twice_the_limit() {
    let splits = [
        [0, 1, 1, 1, 1, 1, 1, 1, 1, 1],
        [0, 1, 2, 2, 2, 2, 2, 2, 2, 2],
        [0, 1, 0, 1, 0, 1, 0, 1, 0, 1],
        [0, 0, 0, 1, 1, 1, 2, 2, 2, 2],
        [0, 1, 2, 3, 4, 5, 6, 7, 8, 9],
    ];
    for (groups, noticed) in splits.into_iter().flat_map(|groups| [(groups, false), (groups, true)]) {
        let mut cluster = Cluster { groups, noticed, ..Cluster::new(1_000, SECOND, 1) };
        cluster.offer(12 * 12_000, (SECOND, 12 * SECOND), EVEN);
        let rate = cluster.steady_seconds().iter().sum::<usize>() / 4;
        assert!((950..=2_020).contains(&rate), "{rate} a second with {groups:?}, noticed: {noticed}");
    }
}

#[test]
fn borrowed_tokens_expire() {
    let (rate, mut borrower) = (Rate::new(MILLISECOND, 1_000), Borrower::default());
    borrower.ask(rate, SECOND);
    borrower.receive(rate, Loan { tokens: 10, remaining: 500, next_in: 0, full_in: 0 }, SECOND);
    assert!(borrower.decide(2 * SECOND - 1).is_some_and(|verdict| verdict.admitted));
    assert_eq!(borrower.decide(2 * SECOND), None);
}

#[test]
fn extreme_rates_do_not_overflow() {
    for rate in [Rate::new(u64::MAX, u32::MAX), Rate::new(1, u32::MAX), Rate::new(86_400 * SECOND, 1)] {
        for rate in rate.budgets(3, 1_000) {
            let mut until = 0;
            let loan = lend(&mut until, Ask { rate, tokens: u32::MAX, urgent: true }, SECOND);
            assert!(Borrower::default().receive(rate, loan, SECOND).admitted, "{rate:?}");
        }
    }
}
