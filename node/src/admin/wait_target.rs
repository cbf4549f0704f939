//! Decides from the peers' acknowledgements whether the change that `meshctl wait` asks about is live.

use std::collections::BTreeSet;
use std::time::Instant;

use meshgate_control::status_store::ChangeStamp;
use meshgate_core::compile::RouteSocket;
use meshgate_core::session;
use meshgate_core::snapshot::{Frontend, Key, Kind, SnapshotId};
use meshgate_core::table::HeldResource;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::{BindError, Follower, FollowerMap, RequiredAcks};

use super::{count, head_to_proto};

/// The most errors, held resources or uncounted peers that a response lists.
pub(super) const MAX_REASONS: usize = 10;

/// The change that must become live.
pub(super) struct WaitTarget {
    pub changed: ChangeStamp,
    pub scope: Scope,
    /// The sockets that serve the target, if it is a route or a ListenerSet.
    pub sockets: Vec<RouteSocket>,
}

/// The resources that a peer must not hold back.
#[derive(PartialEq)]
pub(super) enum Scope {
    Everything,
    Resource(Key),
    /// The object has no resource of its own, such as a ReferenceGrant.
    Indirect,
}

impl Scope {
    fn is_resource(&self, key: &Key) -> bool {
        matches!(self, Scope::Resource(own) if own == key)
    }
}

impl WaitTarget {
    pub(super) fn live_on(&self, follower: &Follower) -> bool {
        follower.ack.live >= self.changed.head && self.held_by(follower).next().is_none()
    }

    /// The parts of the target that a peer holds back. Any object may need the key of sessions and logins.
    fn held_by<'a>(&'a self, follower: &'a Follower) -> impl Iterator<Item = &'a HeldResource> {
        follower.ack.held.iter().filter(|HeldResource { key, .. }| {
            self.scope == Scope::Everything || self.scope.is_resource(key) || *key == session::sealing_key()
        })
    }

    /// Whether the change is live on every peer that is still waited for.
    pub(super) fn done(&self, expected: &RequiredAcks) -> bool {
        let live = |follower: &Option<Follower>| match follower {
            Some(follower) => self.live_on(follower),
            None => expected.settled,
        };
        !expected.peers.is_empty() && expected.peers.values().all(live)
    }

    pub(super) fn response(&self, expected: &RequiredAcks, waited: bool) -> pb::WaitResponse {
        let is_live = |follower: &Option<Follower>| follower.as_ref().is_some_and(|follower| self.live_on(follower));
        let (live, missing): (Vec<_>, Vec<_>) = expected.peers.iter().partition(|(_, follower)| is_live(follower));
        let since_read = |at: Instant| at.saturating_duration_since(self.changed.read_at).as_secs_f64() * 1e3;
        // An acknowledgement of a later head says nothing about when this one became live, unless
        // this call saw it happen.
        let exact = |head: SnapshotId| waited || head == self.changed.head;
        let slowest = live
            .iter()
            .filter_map(|(node, follower)| follower.as_ref().map(|follower| (*node, follower)))
            .filter(|(_, follower)| exact(follower.ack.live))
            .filter_map(|(node, follower)| follower.acked_at.map(|at| (node, since_read(at))))
            .max_by(|a, b| a.1.total_cmp(&b.1));
        pb::WaitResponse {
            head: Some(head_to_proto(self.changed.head)),
            live: count(live.len()),
            expected: count(expected.peers.len()),
            took_ms: slowest.map_or(0.0, |(_, ms)| ms),
            slowest_node: slowest.map(|(node, _)| node.to_string()).unwrap_or_default(),
            slowest_ms: slowest.map_or(0.0, |(_, ms)| ms),
            missing: missing.iter().map(|(node, _)| node.to_string()).collect(),
            reasons: self.held_back(&missing),
            ..pb::WaitResponse::default()
        }
    }

    fn held_back(&self, missing: &[(&NodeName, &Option<Follower>)]) -> Vec<String> {
        let silent = missing.iter().filter(|(_, follower)| follower.is_none());
        let silent = silent.map(|(node, _)| format!("{node} is alive but does not replicate from the leader"));
        let held = missing.iter().filter_map(|(node, follower)| Some((node, follower.as_ref()?)));
        let held = held.flat_map(|(node, follower)| {
            self.held_by(follower).map(move |held| format!("{node} holds {} back: {}", held.key, held.reason))
        });
        silent.chain(held.take(MAX_REASONS)).collect()
    }

    /// The gateways that the wait has left out because gossip considers them dead. They may still be serving.
    /// `nodes` holds the names of the Kubernetes Nodes, if they are known.
    pub(super) fn uncounted(
        &self,
        followers: &FollowerMap,
        members: &Members,
        nodes: Option<&BTreeSet<String>>,
    ) -> Vec<String> {
        let dead = members.nodes().filter(|it| !it.alive && it.facts.roles.gateway && !it.facts.draining);
        let may_lack = |node: &&NodeName| {
            nodes.is_none_or(|nodes| nodes.contains(&*node.0))
                && !followers.get(*node).is_some_and(|it| self.live_on(it))
        };
        dead.map(|member| &member.facts.node).filter(may_lack).map(ToString::to_string).collect()
    }

    /// Adds the [uncounted](Self::uncounted) gateways to a successful response. An EgressPolicy is not live without them,
    /// because their pods keep running unchecked.
    pub(super) fn report_uncounted(&self, mut names: Vec<String>, is_deleted: bool, response: &mut pb::WaitResponse) {
        if names.is_empty() {
            return;
        }
        if !is_deleted && matches!(&self.scope, Scope::Resource(key) if key.kind == Kind::EGRESS_POLICY) {
            response.result = "timeout".to_owned();
            response.expected += count(names.len());
            response.reasons.push("the pods on a node whose peer is unreachable may lack the policy".to_owned());
            return response.missing.extend(names);
        }
        let more = names.drain(names.len().min(MAX_REASONS)..).count();
        names.extend((more > 0).then(|| format!("and {more} more")));
        response.reasons.push(format!("unreachable peers are not counted: {}", names.join(", ")));
    }

    /// The peers' bind errors that concern the target.
    pub(super) fn not_bound(&self, expected: &RequiredAcks) -> Option<Vec<String>> {
        let followers = expected.peers.iter().filter_map(|(node, follower)| Some((node, follower.as_ref()?)));
        let errors = followers.flat_map(|(node, follower)| {
            self.bind_errors(&follower.ack.bind_errors).into_iter().map(move |error| match error.gateway.kind {
                Kind::Frontend => format!("{node} does not capture connections to Services: {}", error.message),
                _ => format!("{node} can't listen on {}: {}", error.address, error.message),
            })
        });
        Some(errors.collect::<Vec<_>>()).filter(|errors| !errors.is_empty())
    }

    /// Of one peer's errors: all of a Gateway's, or those of a route's sockets if none of them is left.
    fn bind_errors<'e>(&self, errors: &'e [BindError]) -> Vec<&'e BindError> {
        let breaks = |error: &BindError, socket: &RouteSocket| match socket.gateway.kind {
            Kind::Frontend => error.gateway == Frontend::all(),
            // An older peer does not say which port failed, so it may be any.
            _ => error.gateway == socket.gateway && socket.port.zip(error.port).is_none_or(|(ours, its)| ours == its),
        };
        let all_broken = self.sockets.iter().all(|socket| errors.iter().any(|error| breaks(error, socket)));
        let of_route = |error: &BindError| all_broken && self.sockets.iter().any(|socket| breaks(error, socket));
        // A failure to capture a pod is a warning, and does not reject a change.
        let errors = errors.iter().filter(|error| error.gateway.kind != Kind::Workload);
        errors.filter(|error| self.scope.is_resource(&error.gateway) || of_route(error)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::{HEAD, member};
    use meshgate_core::table::HeldResource;
    use meshgate_identity::InstanceId;
    use meshgate_replica::gossip::Member;
    use meshgate_replica::replicate::Ack;

    fn follower(node: &str, instance: u64, connected: bool, live: SnapshotId) -> (NodeName, Follower) {
        let ack = Ack { applied: live, live, ..Ack::default() };
        (node.into(), Follower::of(InstanceId(instance), connected, ack))
    }

    fn done(followers: &[(NodeName, Follower)], members: &[Member], settled: bool) -> bool {
        target(Scope::Everything).done(&expected(followers, members, None, settled))
    }

    fn expected(
        followers: &[(NodeName, Follower)],
        members: &[Member],
        nodes: Option<&BTreeSet<String>>,
        settled: bool,
    ) -> RequiredAcks {
        RequiredAcks::new(&followers.iter().cloned().collect(), &Members::of(members.to_vec()), nodes, settled)
    }

    #[test]
    fn a_peer_lacks_a_resource_while_it_is_behind_or_silent_or_holds_the_resource_back() {
        let keys = meshgate_core::session::sealing_key();
        let lacking = |second: Option<(NodeName, Follower)>| {
            let followers = Vec::from_iter([follower("a", 1, true, HEAD)].into_iter().chain(second));
            let required = expected(&followers, &[member("a", true), member("b", true)], None, false);
            required.first_without(&keys, HEAD).map(ToString::to_string)
        };
        let mut holding = follower("b", 1, true, HEAD);
        holding.1.ack.held.push(HeldResource { key: keys.clone(), reason: "a key is missing".to_owned() });
        for slow in [None, Some(follower("b", 1, true, SnapshotId::default())), Some(holding)] {
            assert_eq!(lacking(slow).as_deref(), Some("b"));
        }
        assert_eq!(lacking(Some(follower("b", 1, true, HEAD))), None);
    }

    #[test]
    fn a_peer_whose_node_was_removed_is_not_waited_for() {
        let followers = [follower("a", 1, true, HEAD), follower("b", 1, true, SnapshotId::default())];
        let members = [member("a", true), member("b", true), member("c", true)];
        let peers = |nodes: Option<&[&str]>| {
            let nodes = nodes.map(|nodes| nodes.iter().map(|&node| node.to_owned()).collect());
            let expected = expected(&followers, &members, nodes.as_ref(), false);
            expected.peers.keys().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(peers(None), "a b c", "not known, or none");
        assert_eq!(peers(Some(&["a", "c"])), "a c");
    }

    #[test]
    fn everything_is_not_live_while_a_peer_holds_a_resource_back() {
        let (node, mut holding) = follower("a", 1, true, HEAD);
        let key = Key::new(Kind::Certificate, "shop", "tls");
        holding.ack.held.push(HeldResource { key, reason: "its private key is not available yet".to_owned() });
        assert!(!done(&[(node, holding)], &[member("a", true)], true));
    }

    fn target(scope: Scope) -> WaitTarget {
        WaitTarget { changed: ChangeStamp { head: HEAD, read_at: Instant::now() }, scope, sockets: Vec::new() }
    }

    #[test]
    fn no_object_is_live_on_a_peer_without_the_key_of_sessions() {
        let service = target(Scope::Resource(Key::new(Kind::Service, "shop", "cart")));
        for (key, is_live) in [(Key::new(Kind::Certificate, "other", "tls"), true), (session::sealing_key(), false)] {
            let (_, mut holding) = follower("a", 1, true, HEAD);
            holding.ack.held.push(HeldResource { key, reason: String::new() });
            assert_eq!(service.live_on(&holding), is_live);
        }
    }

    #[test]
    fn a_dead_gateway_is_named_unless_it_has_the_change() {
        let followers = [follower("a", 1, true, HEAD), follower("b", 1, false, HEAD)].into();
        let members = Members::of(vec![member("a", true), member("b", false), member("c", false)]);
        let uncounted =
            |nodes: Option<&BTreeSet<String>>| target(Scope::Everything).uncounted(&followers, &members, nodes);
        let mut response = pb::WaitResponse::default();
        target(Scope::Everything).report_uncounted(uncounted(None), false, &mut response);
        assert_eq!(response.reasons, ["unreachable peers are not counted: c"]);
        assert!(uncounted(Some(&BTreeSet::new())).is_empty(), "its Node was deleted");
        for (is_deleted, result) in [(false, "timeout"), (true, "live")] {
            let mut response = pb::WaitResponse { result: "live".to_owned(), ..pb::WaitResponse::default() };
            let policy = target(Scope::Resource(Key::new(Kind::EGRESS_POLICY, "shop", "cart")));
            policy.report_uncounted(uncounted(None), is_deleted, &mut response);
            assert_eq!(response.result, result);
        }
    }

    #[test]
    fn live_is_live_on_everybody_that_gossip_hears() {
        let own = follower("a", 1, true, HEAD);
        let both = [member("a", true), member("b", true)];
        assert!(!done(&[], &[], true), "nobody serves");
        assert!(done(std::slice::from_ref(&own), &both[..1], false));
        // Right after a takeover there are no followers yet, so the call waits for the peers that gossip considers
        // alive.
        assert!(!done(std::slice::from_ref(&own), &both, false));
        assert!(done(std::slice::from_ref(&own), &both, true), "not for ever");
        assert!(done(&[own.clone(), follower("b", 1, true, HEAD)], &both, false));
        let behind = SnapshotId { rev: 6, ..HEAD };
        assert!(!done(&[own.clone(), follower("b", 1, true, behind)], &both, true));
        assert!(!done(&[own.clone(), follower("b", 1, false, behind)], &both, true), "alive, its stream is broken");
        assert!(!done(&[own.clone(), follower("b", 9, false, HEAD)], &both, false), "of the process before");
        assert!(!done(&[own.clone(), follower("c", 1, true, behind)], &both[..1], true), "not heard yet");
        let dead = [member("a", true), member("b", false)];
        assert!(done(&[own, follower("b", 1, true, behind)], &dead, false), "gossip has lost it");
    }
}
