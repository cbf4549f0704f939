//! Derives the `Programmed` state of a resource from the acknowledgements of the expected peers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use meshgate_core::resource::Gateway;
use meshgate_core::snapshot::{Frontend, Key, SnapshotId};

use crate::status_store::ChangeStamp;

/// How long peers may take to acknowledge a change before the status reports it as pending.
const ACK_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a new leader waits for each peer's first acknowledgement.
pub(super) const FIRST_ACK_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum peers named in one message. The rest are counted.
const NAMED: usize = 5;

/// A peer's latest acknowledgement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerAck {
    /// The head in its table.
    pub applied: SnapshotId,
    /// The newest head that it serves.
    pub live: SnapshotId,
    /// Resources of which it still serves the previous version, with the reason.
    pub held: BTreeMap<Key, String>,
    /// Its bind failures: Gateway, listener (empty for all) and reason.
    pub unbound: Vec<(Key, String, String)>,
}

/// The expected peers by node; `None` for one that has not reported to this leader yet.
pub type PeerAcks = BTreeMap<String, Option<PeerAck>>;

/// The peers on which a resource must be live: this leader's followers, and every gateway that gossip considers alive.
pub trait Peers: Send + Sync {
    /// Their current acknowledgements.
    fn now(&self) -> PeerAcks;
    /// Returns after the next change since [`Peers::now`] or the last call.
    fn changed(&mut self) -> BoxFuture<'_, ()>;
}

/// The state of a resource across all expected peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Programmed {
    /// Why it is not live on every expected peer.
    pub pending: Option<String>,
    /// Whether the new version is held back, so that an earlier one is served.
    pub refused: bool,
    /// Listeners that a peer can't bind, and why.
    pub unbound: BTreeMap<String, String>,
    /// The nodes where routes attached to Services have no effect, with the reasons.
    pub uncaptured: Option<String>,
    /// The nodes that serve in spite of a problem, with the problems.
    pub degraded: Option<String>,
}

/// The nodes on which connections to Services are not captured, and why.
pub(super) fn uncaptured(peers: &PeerAcks) -> Option<String> {
    reported(peers, &Frontend::all())
}

/// The nodes that serve in spite of a problem, such as an unwritable state folder, and the problems.
pub(super) fn degraded(peers: &PeerAcks) -> Option<String> {
    reported(peers, &Gateway::all())
}

/// What the peers report under a key that stands for all resources of a kind.
fn reported(peers: &PeerAcks, all: &Key) -> Option<String> {
    let said = peers.iter().filter_map(|(node, answer)| Some((node, answer.as_ref()?)));
    let said = said.flat_map(|(node, answer)| answer.unbound.iter().map(move |(key, _, why)| (node, key, why)));
    let nodes: Vec<String> =
        said.filter(|(_, key, _)| *key == all).map(|(node, _, why)| format!("{node}: {why}")).collect();
    (!nodes.is_empty()).then(|| list(&nodes, "; "))
}

/// The decision whether to write a status now or wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StatusVerdict {
    /// Write this state.
    Say(Programmed),
    /// Acknowledgements are expected soon. Check again when they arrive, or at this instant.
    Wait(Instant),
}

/// Decides what the status reports for the resource `key`, whose last change is `changed`. `reported_live` means that
/// this generation was already reported as live, which a missing acknowledgement does not revoke. `led` is the start of
/// the term.
pub(super) fn verdict(
    peers: &PeerAcks,
    key: &Key,
    changed: ChangeStamp,
    reported_live: bool,
    led: Instant,
    now: Instant,
) -> StatusVerdict {
    let mut said = Programmed::default();
    let (mut refusing, mut late, mut silent, mut live) = (Vec::new(), Vec::new(), Vec::new(), 0_usize);
    // For each listener, the first failure of each node.
    let mut unbound = BTreeMap::<&String, BTreeMap<&String, String>>::new();
    for (node, answer) in peers {
        let Some(answer) = answer else {
            silent.push(node.as_str());
            continue;
        };
        let answered = answer.applied >= changed.head;
        for (_, listener, why) in answer.unbound.iter().filter(|(gateway, _, _)| answered && gateway == key) {
            unbound.entry(listener).or_default().entry(node).or_insert_with(|| format!("{node} can't listen: {why}"));
        }
        match answer.held.get(key).filter(|_| answered) {
            Some(why) => refusing.push(format!("{node} holds it back: {why}")),
            None if answer.live >= changed.head => live += 1,
            None => late.push(node.as_str()),
        }
    }
    for (listener, nodes) in unbound {
        said.unbound.insert(listener.clone(), list(&Vec::from_iter(nodes.into_values()), "; "));
    }
    if !refusing.is_empty() {
        said.refused = true;
        said.pending = Some(list(&refusing, "; "));
        return StatusVerdict::Say(said);
    }
    let settled = led + FIRST_ACK_TIMEOUT;
    // After the wait, peers that never reported are no longer expected.
    let missing = !late.is_empty() || (!silent.is_empty() && now < settled) || live == 0;
    if !missing || reported_live {
        return StatusVerdict::Say(said);
    }
    let patience = changed.read_at + ACK_TIMEOUT;
    let patience = if silent.is_empty() && !peers.is_empty() { patience } else { patience.max(settled) };
    if now < patience {
        return StatusVerdict::Wait(patience);
    }
    late.extend(silent);
    said.pending = Some(match late.is_empty() {
        true => "no gateway peer is available to serve it".to_owned(),
        false => format!("not acknowledged by {}", list(&late, ", ")),
    });
    StatusVerdict::Say(said)
}

/// Adapts a verdict for a status without `Programmed`. It waits briefly for peers, so that a route is normally served
/// by the time it shows as accepted, but does not report missing acknowledgements.
pub(super) fn brief(verdict: StatusVerdict, changed: ChangeStamp, now: Instant) -> StatusVerdict {
    let patience = changed.read_at + ACK_TIMEOUT;
    match verdict {
        StatusVerdict::Wait(until) if now < patience => StatusVerdict::Wait(until.min(patience)),
        StatusVerdict::Wait(_) => StatusVerdict::Say(Programmed::default()),
        said @ StatusVerdict::Say(_) => said,
    }
}

/// Joins the first [`NAMED`] items and counts the rest.
fn list<T: AsRef<str>>(all: &[T], between: &str) -> String {
    let mut named: Vec<&str> = all.iter().take(NAMED).map(AsRef::as_ref).collect();
    let more = format!("and {} more", all.len().saturating_sub(NAMED));
    if all.len() > NAMED {
        named.push(&more);
    }
    named.join(between)
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::Kind;

    use super::*;

    const HEAD: SnapshotId = SnapshotId { epoch: 2, rev: 7 };
    const BEFORE: SnapshotId = SnapshotId { epoch: 2, rev: 6 };

    fn answer(live: SnapshotId) -> Option<PeerAck> {
        Some(PeerAck { applied: live, live, ..PeerAck::default() })
    }

    fn peers(all: &[(&str, Option<PeerAck>)]) -> PeerAcks {
        all.iter().map(|(node, answer)| ((*node).to_owned(), answer.clone())).collect()
    }

    /// The verdict at the given times after the change and the takeover; in `wait MS`, the time counts from the change.
    fn said(peers: &PeerAcks, reported_live: bool, since: u64, led: u64) -> String {
        let now = Instant::now() + Duration::from_secs(100);
        let read_at = now.checked_sub(Duration::from_millis(since)).unwrap();
        let began = now.checked_sub(Duration::from_millis(led)).unwrap();
        let key = Key::new(Kind::Gateway, "ns", "g");
        match verdict(peers, &key, ChangeStamp { head: HEAD, read_at }, reported_live, began, now) {
            StatusVerdict::Wait(until) => format!("wait {}", until.duration_since(now).as_millis()),
            StatusVerdict::Say(said) => {
                let unbound = said.unbound.iter().map(|(name, why)| format!(" [{name}: {why}]"));
                format!("{}{}", said.pending.as_deref().unwrap_or("live"), unbound.collect::<String>())
            }
        }
    }

    #[test]
    fn live_is_live_on_every_expected_peer() {
        let both = peers(&[("a", answer(HEAD)), ("b", answer(HEAD))]);
        let behind = peers(&[("a", answer(HEAD)), ("b", answer(BEFORE))]);
        let silent = peers(&[("a", answer(HEAD)), ("b", None)]);
        let later = peers(&[("a", answer(SnapshotId { epoch: 3, rev: 1 })), ("b", answer(HEAD))]);
        for (peers, reported_live, since, led, expected) in [
            (&both, false, 0, 60_000, "live"),
            (&later, false, 0, 60_000, "live"),
            (&behind, false, 100, 60_000, "wait 400"),
            (&behind, false, 500, 60_000, "not acknowledged by b"),
            // A missing acknowledgement does not revoke a live status.
            (&behind, true, 500, 60_000, "live"),
            // A new leader waits for every peer, up to a timeout.
            (&silent, false, 600, 1_000, "wait 4000"),
            (&silent, true, 600, 1_000, "live"),
            (&silent, false, 600, 5_000, "live"),
            (&peers(&[]), false, 600, 1_000, "wait 4000"),
            (&peers(&[]), false, 600, 5_000, "no gateway peer is available to serve it"),
            (&peers(&[]), true, 600, 5_000, "live"),
            (&peers(&[("b", None)]), false, 600, 5_000, "not acknowledged by b"),
        ] {
            assert_eq!(said(peers, reported_live, since, led), expected, "{peers:?} {reported_live} {since} {led}");
        }
    }

    #[test]
    fn who_refuses_is_named() {
        let key = Key::new(Kind::Gateway, "ns", "g");
        let held = BTreeMap::from([(key.clone(), "no such cipher".to_owned())]);
        let refusing = |head| Some(PeerAck { applied: head, live: head, held: held.clone(), unbound: vec![] });
        let all = peers(&[("a", answer(HEAD)), ("b", refusing(HEAD))]);
        assert_eq!(said(&all, true, 0, 60_000), "b holds it back: no such cipher", "even if it was live before");
        let of_before = peers(&[("a", answer(HEAD)), ("b", refusing(BEFORE))]);
        assert_eq!(said(&of_before, false, 0, 60_000), "wait 500", "that was said of an earlier version");

        let unbound = vec![(key, "http".to_owned(), "address in use".to_owned())];
        let can_not = Some(PeerAck { applied: HEAD, live: HEAD, held: BTreeMap::new(), unbound });
        let all = peers(&[("a", answer(HEAD)), ("b", can_not.clone())]);
        assert_eq!(said(&all, false, 0, 60_000), "live [http: b can't listen: address in use]");
        let both = peers(&[("a", can_not.clone()), ("b", can_not)]);
        let expected = "live [http: a can't listen: address in use; b can't listen: address in use]";
        assert_eq!(said(&both, true, 0, 60_000), expected);

        let many: Vec<String> = (0..9).map(|n| format!("n{n}")).collect();
        let many: Vec<(&str, Option<PeerAck>)> = many.iter().map(|node| (node.as_str(), answer(BEFORE))).collect();
        assert_eq!(said(&peers(&many), false, 500, 60_000), "not acknowledged by n0, n1, n2, n3, n4, and 4 more");
    }
}
