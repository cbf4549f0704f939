//! Meshes in which each node gossips only with its neighbors.

use std::time::Duration;

use meshgate_core::snapshot::feature;
use meshgate_replica::gossip::{GossipMetrics, LeaderClaim, Members};
use meshgate_testkit::cpu::reserve_cores;
use tokio::time::sleep;

use super::simulation::{Nodes, name, zone};

const SIZE: usize = 36;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn is_alive(members: &Members, node: usize) -> bool {
    members.node(&name(node)).is_some_and(|member| member.alive)
}

async fn settled(size: usize) -> Nodes {
    let nodes = Nodes::start(size);
    nodes.converge(seconds(20)).await;
    nodes.until("all use neighbors", seconds(5), |_, members| members.has_old_heads()).await;
    sleep(seconds(5)).await;
    nodes
}

/// Checks for a time that no node takes another for dead for which `pairs` holds.
async fn none_dies(nodes: &Nodes, time: Duration, pairs: impl Fn(usize, usize) -> bool) {
    for _ in 0..time.as_millis() / 200 {
        for node in nodes.running() {
            let members = nodes.members(node);
            let dead = nodes.running().into_iter().find(|other| pairs(node, *other) && !is_alive(&members, *other));
            assert_eq!(dead, None, "dead on n{node}");
        }
        sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn traffic_does_not_grow_with_the_mesh_and_stays_in_the_zones() {
    let _cores = reserve_cores(1);
    let mut sent = Vec::new();
    for size in [SIZE, 2 * SIZE] {
        let nodes = settled(size).await;
        sent.push([nodes.traffic(sleep(seconds(10))).await, nodes.traffic(nodes.edit(5)).await]);
        nodes.running().into_iter().for_each(|node| nodes.kill(node));
    }
    let [[idle, editing], [idle_larger, editing_larger]] = sent[..] else { unreachable!() };
    assert!(idle_larger.bytes < 1.25 * idle.bytes && editing_larger.bytes < 1.25 * editing.bytes, "{sent:?}");
    assert!(idle_larger.messages < 1.25 * idle.messages, "{sent:?}");
    assert!(idle_larger.across_zones < 0.3 * idle_larger.bytes, "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn a_calm_peer_sends_under_three_messages_a_second() {
    let _cores = reserve_cores(1);
    let nodes = settled(SIZE).await;
    let idle = nodes.traffic(sleep(seconds(20))).await;
    assert!(idle.messages < 3.0, "{idle:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_keeps_falling_silent_is_soon_no_longer_suspected() {
    let _cores = reserve_cores(1);
    let nodes = settled(SIZE).await;
    let mut refutations = Vec::new();
    for _ in 0..5 {
        let before = nodes.members(1).node(&name(5)).unwrap().last_change;
        nodes.network.drop_if(|from, to| from == 5 || to == 5);
        sleep(Duration::from_millis(4500)).await;
        nodes.network.drop_if(|_, _| false);
        sleep(seconds(4)).await;
        refutations.push(nodes.members(1).node(&name(5)).unwrap().last_change != before);
    }
    assert!(refutations[0] && refutations[2..] == [false; 3], "{refutations:?}");
}

#[tokio::test(start_paused = true)]
async fn all_learn_of_a_drain_a_leader_and_its_head() {
    let _cores = reserve_cores(1);
    let nodes = settled(SIZE).await;
    nodes.get(7).cluster.publish(|metadata| metadata.draining = true);
    nodes.until("a drain", seconds(1), |_, members| members.node(&name(7)).unwrap().facts.draining).await;
    let claim = LeaderClaim { epoch: 1, node: name(9), since_ms: 0 };
    nodes.get(9).cluster.publish(|metadata| metadata.leader = Some(claim.clone()));
    nodes.until("a leader", seconds(1), |_, members| members.leader().as_ref() == Some(&claim)).await;
    nodes.get(9).cluster.publish(|metadata| metadata.head.rev = 5);
    nodes.until("its head", seconds(2), |_, members| members.node(&name(9)).unwrap().facts.head.rev == 5).await;
}

#[tokio::test(start_paused = true)]
async fn all_notice_a_dead_node_and_a_dead_zone_and_forget_them() {
    let _cores = reserve_cores(1);
    let mut nodes = settled(54).await;
    nodes.kill(5);
    nodes.converge(seconds(9)).await;
    nodes.restart(7);
    nodes.converge(seconds(9)).await;
    assert!(nodes.members(7).node(&name(5)).is_some_and(|member| !member.alive), "a new process knows the dead");
    nodes.running().into_iter().filter(|node| zone(*node) == 0).for_each(|node| nodes.kill(node));
    nodes.converge(seconds(45)).await;
    let running = nodes.running().len();
    nodes.until("the dead are forgotten", seconds(150), |_, members| members.all().len() == running).await;
}

#[tokio::test(start_paused = true)]
async fn loss_a_short_silence_and_a_broken_link_kill_nobody() {
    let _cores = reserve_cores(1);
    let nodes = settled(SIZE).await;
    nodes.network.drop_if(|from, to| from == 5 || to == 5);
    none_dies(&nodes, seconds(4), |_, _| true).await;
    nodes.network.drop_if(|_, _| rand::random_ratio(1, 10));
    none_dies(&nodes, seconds(20), |_, _| true).await;
    // Nobody relays heartbeats across zones.
    nodes.network.drop_if(|from, to| (from == 20 || to == 20) && zone(from) != zone(to));
    none_dies(&nodes, seconds(20), |_, _| true).await;
}

#[tokio::test(start_paused = true)]
async fn a_partition_heals_without_deaths_on_either_side() {
    let _cores = reserve_cores(1);
    let nodes = settled(68).await;
    nodes.network.drop_if(|from, to| (from <= 34) != (to <= 34));
    nodes.until("each sees its side", seconds(120), |_, members| members.alive().count() == 34).await;
    nodes.network.drop_if(|_, _| false);
    none_dies(&nodes, seconds(8), |node, other| (node <= 34) == (other <= 34)).await;
    nodes.converge(seconds(10)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_knows_it_and_returns() {
    let _cores = reserve_cores(1);
    let nodes = settled(SIZE).await;
    nodes.network.drop_if(|from, to| from == 5 || to == 5);
    let is_right = |node, members: &Members| members.alive().count() == if node == 5 { 1 } else { SIZE - 1 };
    nodes.until("it is alone", seconds(10), is_right).await;
    nodes.network.drop_if(|_, _| false);
    none_dies(&nodes, seconds(5), |node, other| node != 5 && other != 5).await;
    nodes.converge(seconds(5)).await;
}

/// An admin address that leaves no room for the features in a node's metadata, so that it counts as 0.2.0.
async fn crowding_address() -> String {
    let (nodes, mut address) = (Nodes::start(1), String::new());
    sleep(seconds(1)).await;
    while nodes.members(1).supports(&nodes.members(1).all()[0], feature::NEIGHBORS) {
        address += "xxxxxxxxxx";
        nodes.get(1).cluster.publish(|metadata| metadata.admin = address.clone());
        sleep(seconds(1)).await;
    }
    nodes.kill(1);
    address + "xxxxxxxxxx"
}

#[tokio::test(start_paused = true)]
async fn all_gossip_with_all_while_there_is_an_older_member() {
    let _cores = reserve_cores(1);
    let address = crowding_address().await;
    let mut nodes = settled(SIZE).await;
    nodes.add();
    nodes.get(SIZE + 1).cluster.publish(|metadata| metadata.admin = address);
    none_dies(&nodes, seconds(35), |node, other| node <= SIZE && other <= SIZE).await;
    nodes.converge(Duration::ZERO).await;
    nodes.get(7).cluster.publish(|metadata| metadata.head.rev = 5);
    let has_head = |_, members: &Members| members.node(&name(7)).unwrap().facts.head.rev == 5;
    nodes
        .until("a gateway's head", seconds(5), |node, members| has_head(node, members) && !members.has_old_heads())
        .await;
    nodes.kill(SIZE + 1);
    none_dies(&nodes, seconds(50), |_, _| true).await;
    nodes.until("all use neighbors again", Duration::ZERO, |_, members| members.has_old_heads()).await;
    nodes.converge(Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
async fn a_mesh_shrinks_and_grows_past_the_size_for_neighbors() {
    let _cores = reserve_cores(1);
    let mut nodes = settled(40).await;
    (21..=40).for_each(|node| nodes.kill(node));
    let mut alive = [40; 20];
    for _ in 0..250 {
        sleep(Duration::from_millis(200)).await;
        for (node, before) in (1..).zip(&mut alive) {
            let now = nodes.alive(node);
            assert!((20..=*before).contains(&now), "n{node} saw {before} alive, and now sees {now}");
            *before = now;
        }
    }
    nodes.until("gossip with all", seconds(30), |_, it| !it.has_old_heads() && it.alive().count() == 20).await;
    // This one misses the switch.
    nodes.network.drop_if(|from, to| from == 5 || to == 5);
    (21..=34).for_each(|node| nodes.restart(node));
    none_dies(&nodes, seconds(12), |node, other| node < 21 && other < 21 && node != 5 && other != 5).await;
    nodes.network.drop_if(|_, _| false);
    nodes.until("neighbors", seconds(10), |_, it| it.has_old_heads() && it.alive().count() == 34).await;
}

#[tokio::test(start_paused = true)]
async fn a_rollout_replaces_every_process() {
    let _cores = reserve_cores(1);
    let mut nodes = settled(SIZE).await;
    for batch in nodes.running().chunks(9) {
        batch.iter().for_each(|node| nodes.restart(*node));
        let has_new = |members: &Members, node: &usize| {
            members.node(&name(*node)).is_some_and(|it| it.alive && it.facts.instance == nodes.get(*node).instance)
        };
        nodes
            .until("the new ones are known", seconds(5), |_, it| nodes.running().iter().all(|node| has_new(it, node)))
            .await;
    }
    nodes.converge(seconds(20)).await;
    assert_eq!(nodes.total(GossipMetrics::restarts), 0);
}
