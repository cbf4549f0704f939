//! Keeps the directories of neighbors equal.
//!
//! A peer offers each new version to its neighbors, and each requests the values from the first that offers them.
//! Messages can be lost, so neighbors also compare a hash of their directories, and then the buckets that differ.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::ChitchatId;
use prost::Message as _;
use tokio::time::Instant;

use super::directory::{BUCKETS, Directory, GRACE, Status, Version};
use super::members::MAX_MEMBERS;
use super::messages::{Buckets, Item, Listing, SyncMessage};
use super::metadata::Signed;

/// The most members in one offer, request or comparison. Their values fill about three messages.
const BATCH: usize = 128;
/// The most bytes of values in one message.
const MAX_VALUE_BYTES: usize = 60_000;
/// After this long, a request is repeated to the last peer that has offered the version.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_REPEATS: u32 = 4;
/// The timeout for a revision that may refute a suspicion. A few lost messages must not use up the time to refute, so such a
/// request is repeated in each round until the member counts as dead.
const REFUTATION_TIMEOUT: Duration = Duration::from_millis(100);

/// A revision that is on its way.
struct Requested {
    version: Version,
    offered_by: SocketAddr,
    at: Instant,
    repeats: u32,
}

/// What an offered version means to this peer.
enum Offered {
    Known,
    /// It has changed the member's status.
    Applied,
    Wanted,
    /// The sender lacks a suspicion or a newer revision.
    Outdated(Version),
}

#[derive(Default)]
pub(super) struct DirectorySync {
    requested: HashMap<ChitchatId, Requested>,
    /// The last revision of this peer's own that others suspect.
    pub own_suspected: Option<u64>,
    pub outbox: Vec<(SocketAddr, SyncMessage)>,
}

impl DirectorySync {
    /// Begins a comparison.
    pub(super) fn compare(&mut self, directory: &Directory, with: SocketAddr) {
        self.outbox.push((with, SyncMessage::Summary(summary(directory))));
    }

    /// Offers the directory's news.
    pub(super) fn offer_news(&mut self, directory: &mut Directory, to: &[SocketAddr], now: Instant) {
        let news = directory.take_news();
        let item = |id| Some(Item::new(id, directory.get(id)?.version(now)?));
        for items in Vec::from_iter(news.iter().filter_map(item)).chunks(BATCH) {
            let offer = SyncMessage::Offer(Listing { items: items.to_vec(), has_more: false });
            self.outbox.extend(to.iter().map(|to| (*to, offer.clone())));
        }
    }

    /// Tells a member if it is suspected. It may have missed the first offer for the same reason that it was silent.
    pub(super) fn warn(&mut self, directory: &Directory, id: &ChitchatId, now: Instant) {
        let version = directory.get(id).filter(|entry| entry.supports_neighbors()).and_then(|entry| entry.version(now));
        if let Some(version) = version.filter(|version| version.suspected_for.is_some()) {
            let offer = Listing { items: vec![Item::new(id, version)], has_more: false };
            self.outbox.push((id.gossip_advertise_addr, SyncMessage::Offer(offer)));
        }
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.requested.is_empty()
    }

    pub(super) fn repeat_requests(&mut self, directory: &Directory, now: Instant) {
        let mut due: HashMap<SocketAddr, Vec<Item>> = HashMap::new();
        self.requested.retain(|id, request| {
            let entry = directory.get(id);
            let has_come = entry.is_some_and(|entry| entry.envelope.revision >= request.version.revision);
            let may_refute =
                entry.is_some_and(|entry| entry.member.alive && matches!(entry.status, Status::Suspected(_)));
            let timeout = if may_refute { REFUTATION_TIMEOUT } else { REQUEST_TIMEOUT };
            if !has_come && now - request.at >= timeout {
                request.at = now;
                request.repeats += u32::from(!may_refute);
                due.entry(request.offered_by).or_default().push(Item::new(id, request.version));
            }
            !has_come && request.repeats < MAX_REPEATS
        });
        for (to, mut items) in due {
            items.truncate(BATCH);
            self.outbox.push((to, SyncMessage::Request(Listing { items, has_more: false })));
        }
    }

    pub(super) fn receive(&mut self, directory: &mut Directory, from: SocketAddr, message: SyncMessage, now: Instant) {
        match message {
            SyncMessage::Summary(theirs) if theirs == summary(directory) => {}
            SyncMessage::Summary(_) => self.send_buckets(directory, from, true),
            SyncMessage::Buckets(Buckets { hashes, is_mutual }) => {
                let offer = differences(directory, &hashes, now);
                self.outbox.extend((!offer.items.is_empty()).then_some((from, SyncMessage::Offer(offer))));
                if is_mutual {
                    self.send_buckets(directory, from, false);
                }
            }
            SyncMessage::Offer(offer) => self.take_offer(directory, from, offer, now),
            SyncMessage::Request(request) => self.send_values(directory, from, &request, now),
            SyncMessage::Values(values) => self.take_values(directory, from, values, now),
        }
    }

    fn send_buckets(&mut self, directory: &Directory, to: SocketAddr, is_mutual: bool) {
        self.outbox.push((to, SyncMessage::Buckets(Buckets { hashes: directory.buckets().to_vec(), is_mutual })));
    }

    fn take_offer(&mut self, directory: &mut Directory, from: SocketAddr, offer: Listing, now: Instant) {
        let (mut wanted, mut corrections, mut has_applied) = (Vec::new(), Vec::new(), false);
        for item in offer.items.into_iter().take(2 * BATCH) {
            let Some(id) = item.id() else { continue };
            let version = item.version();
            match self.apply(directory, &id, version, now) {
                Offered::Known => {}
                Offered::Applied => has_applied = true,
                Offered::Outdated(own) => corrections.push(Item::new(&id, own)),
                Offered::Wanted => wanted.extend(self.request(id, version, from, now).then_some(item)),
            }
        }
        if !corrections.is_empty() {
            self.outbox.push((from, SyncMessage::Offer(Listing { items: corrections, has_more: false })));
        }
        if !wanted.is_empty() {
            self.outbox.push((from, SyncMessage::Request(Listing { items: wanted, has_more: offer.has_more })));
        } else if offer.has_more && has_applied {
            self.send_buckets(directory, from, false);
        }
    }

    /// Records a wanted version. Returns whether to request it now.
    fn request(&mut self, id: ChitchatId, version: Version, offered_by: SocketAddr, now: Instant) -> bool {
        if let Some(request) = self.requested.get_mut(&id).filter(|it| it.version.revision >= version.revision) {
            request.offered_by = offered_by;
            return false;
        }
        if self.requested.len() < MAX_MEMBERS {
            self.requested.insert(id, Requested { version, offered_by, at: now, repeats: 0 });
        }
        true
    }

    fn apply(&mut self, directory: &mut Directory, id: &ChitchatId, offered: Version, now: Instant) -> Offered {
        let Some(entry) = directory.get(id) else {
            // Others will soon forget a member that is long dead, and must not learn of it again from this peer.
            let is_long_dead = offered.suspected_for.is_some_and(|time| time >= GRACE / 2);
            return if is_long_dead || *id == directory.own { Offered::Known } else { Offered::Wanted };
        };
        let outdated = || entry.version(now).map_or(Offered::Known, Offered::Outdated);
        if offered.revision < entry.envelope.revision {
            return outdated();
        }
        if *id == directory.own {
            self.own_suspected = self.own_suspected.max(offered.suspected_for.map(|_| entry.envelope.revision));
            return Offered::Known;
        }
        let status = match (entry.status, offered.suspected_for) {
            _ if offered.revision > entry.envelope.revision => return Offered::Wanted,
            // The time starts now, whatever the sender says: after a partition, the member has only just heard of it.
            (Status::Alive(_), Some(_)) => Status::Suspected(now),
            (Status::Silent(_), None) => Status::Alive(now),
            (Status::Suspected(_), None) => return outdated(),
            _ => return Offered::Known,
        };
        directory.set_status(id, status, now);
        Offered::Applied
    }

    fn send_values(&mut self, directory: &Directory, to: SocketAddr, request: &Listing, now: Instant) {
        let with_values = |id: ChitchatId| {
            let entry = directory.get(&id)?;
            let mut item = Item::new(&id, entry.version(now)?);
            Signed { metadata: item.metadata, certificate: item.certificate } = entry.signed.clone();
            Some(item)
        };
        let (mut items, mut length) = (Vec::new(), 0);
        for item in request.items.iter().take(2 * BATCH).filter_map(Item::id).filter_map(with_values) {
            if length + item.encoded_len() > MAX_VALUE_BYTES {
                self.outbox
                    .push((to, SyncMessage::Values(Listing { items: std::mem::take(&mut items), has_more: false })));
                length = 0;
            }
            length += item.encoded_len();
            items.push(item);
        }
        self.outbox.push((to, SyncMessage::Values(Listing { items, has_more: request.has_more })));
    }

    fn take_values(&mut self, directory: &mut Directory, from: SocketAddr, values: Listing, now: Instant) {
        let mut has_progressed = false;
        for item in values.items {
            let Some(id) = item.id().filter(|id| *id != directory.own) else { continue };
            let is_alive = directory.get(&id).is_some_and(|entry| entry.member.alive);
            let status = match item.version().suspected_for {
                None => Status::Alive(now),
                Some(_) if is_alive => Status::Suspected(now),
                Some(time) => Status::Suspected(now.checked_sub(time.min(GRACE)).unwrap_or(now)),
            };
            let signed = Signed { metadata: item.metadata, certificate: item.certificate };
            has_progressed |= directory.put(&id, signed, status, now).is_some() && directory.get(&id).is_some();
        }
        if values.has_more && has_progressed {
            self.send_buckets(directory, from, false);
        }
    }
}

fn summary(directory: &Directory) -> u64 {
    directory.buckets().iter().fold(0, |all, bucket| all ^ bucket)
}

/// About a batch of the members in the buckets that differ. They begin at a random bucket, so that neighbors offer
/// different ones, and a bucket that stays different does not hold up the others.
fn differences(directory: &Directory, theirs: &[u64], now: Instant) -> Listing {
    let own = directory.buckets();
    // A bucket without live members may have dead ones, of which a new peer should know too.
    let differs = |bucket: &usize| own[*bucket] == 0 || theirs.get(*bucket) != Some(&own[*bucket]);
    let mut differing = Vec::from_iter((0..BUCKETS).filter(differs));
    let first = rand::random_range(0..=differing.len());
    differing.rotate_left(first);
    let most = (BATCH * BUCKETS / directory.len().max(1)).max(1);
    let mut is_chosen = [false; BUCKETS];
    differing.iter().take(most).for_each(|bucket| is_chosen[*bucket] = true);
    // A new peer must know the leader's head before it judges whether it has caught up.
    let chosen = directory.iter().filter(|(_, entry)| is_chosen[entry.bucket()] || entry.member.facts.leader.is_some());
    let items = chosen.filter_map(|(id, entry)| Some(Item::new(id, entry.version(now)?))).take(2 * BATCH).collect();
    Listing { items, has_more: differing.len() > most }
}

#[cfg(test)]
mod tests {
    use meshgate_identity::{InstanceId, NodeIdentity, RunDir};

    use super::*;
    use crate::gossip::metadata::tests::facts;
    use crate::gossip::metadata::{Envelope, Incarnation, gossip_id, sign};
    use crate::gossip::metrics::GossipMetrics;

    /// Offers a member's next revision, loses every response, and counts the requests in 40 rounds of 100 ms.
    fn requests_for_next_revision(status: fn(Instant) -> Status) -> usize {
        let folder = tempfile::tempdir().unwrap();
        let run = RunDir::open(folder.path().join("run")).unwrap();
        let member = NodeIdentity::issue(&run, "member".into(), InstanceId(1)).unwrap();
        let (address, start) = ("127.1.0.1:1".parse().unwrap(), Instant::now());
        let [own, id] = ["own", "member"].map(|node| ChitchatId::new(gossip_id(&node.into()), 1, address));
        let signed = sign(&member, &facts("member"), Incarnation { generation: 1, address }, Envelope::numbered(1));
        let mut directory = Directory::new(own, run.trust().clone(), GossipMetrics::default());
        directory.put(&id, signed.unwrap(), Status::Alive(start), start).unwrap();
        directory.set_status(&id, status(start), start);

        let mut sync = DirectorySync::default();
        let items = vec![Item::new(&id, Version { revision: 2, suspected_for: None })];
        sync.receive(&mut directory, address, SyncMessage::Offer(Listing { items, has_more: false }), start);
        for round in 1..=40 {
            sync.repeat_requests(&directory, start + round * Duration::from_millis(100));
        }
        sync.outbox.iter().filter(|(_, message)| matches!(message, SyncMessage::Request(_))).count()
    }

    #[test]
    fn only_a_possible_refutation_is_requested_in_every_round() {
        assert_eq!(requests_for_next_revision(Status::Suspected), 41);
        assert_eq!(requests_for_next_revision(Status::Alive), 5);
    }
}
