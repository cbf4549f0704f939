//! Checks that the table is current when an enrolled pod dials an address that it lacks.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use meshgate_core::replica::TokenBucket;
use meshgate_core::snapshot::{Sandbox, feature};
use meshgate_dataplane::proxy::TableCheck;
use meshgate_replica::gossip::Member;
use meshgate_replica::replicate::KeptConnection;
use meshgate_replica::replicate::new_pods::{CURRENT_HEAD, CurrentHead, LIST_SANDBOXES, SandboxList, decode};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::client::{CALL_TIMEOUT, Client};

/// The mean time between two checks, so that a scan of a network does not load the leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How many checks may follow each other without a pause, after a quiet time.
const CHECK_BURST: u32 = 100;
/// How long the connection to the leader stays open after a check.
const CONNECTION_IDLE: Duration = Duration::from_secs(10);
/// The pause after other gateways were asked.
const LEADERLESS_PAUSE: Duration = Duration::from_millis(250);
/// The most gateways that are asked at once in place of the leader.
const MAX_ASKED_PEERS: usize = 32;

pub(super) async fn run(client: &Client) {
    let unknown = &client.proxy.unknown_addresses;
    let mut pace = TokenBucket::default();
    let mut connection = KeptConnection::default();
    loop {
        if timeout(CONNECTION_IDLE, unknown.check_wanted()).await.is_err() {
            connection = KeptConnection::default();
            unknown.check_wanted().await;
        }
        let began = Instant::now();
        let response = client.call_leader_on(&mut connection, CURRENT_HEAD, client.circumstances().to_bytes()).await;
        match response.and_then(decode) {
            Ok(current @ CurrentHead { is_complete, .. }) => {
                let has_head = timeout(CALL_TIMEOUT, client.reach(current.head())).await.is_ok();
                unknown
                    .checked(began, if has_head && is_complete { TableCheck::Current } else { TableCheck::Incomplete });
                pace.take(CHECK_INTERVAL, began);
                let pause = pace.pause(CHECK_INTERVAL, CHECK_BURST, Instant::now());
                // Even an empty sleep waits for the next tick of the timer.
                if !pause.is_zero() {
                    sleep(pause).await;
                }
            }
            Err(error) => {
                debug!("cannot ask the leader whether the table is current: {error}");
                unknown.checked(began, check_gateways(client).await);
                sleep(LEADERLESS_PAUSE).await;
            }
        }
    }
}

/// Asks the other gateways for the addresses of their enrolled pods. Nobody has verified those, so they only make
/// traffic wait. A gateway must respond unless its node has a range, in which all unknown addresses wait anyway.
async fn check_gateways(client: &Client) -> TableCheck {
    let members = client.members.borrow().clone();
    let table = client.proxy.table.load_full();
    let must_respond =
        |member: &Member| !table.has_pod_range(&member.facts.node.0) && members.supports(member, feature::SANDBOXES);
    let mut asked = Vec::from_iter(members.nodes().filter(|member| client.is_other_gateway(member)));
    if asked.len() > MAX_ASKED_PEERS {
        asked.retain(|member| must_respond(member));
    }
    let mut pods = HashMap::new();
    let mut is_complete = true;
    for (index, batch) in asked.chunks(MAX_ASKED_PEERS).enumerate() {
        if index > 0 {
            sleep(LEADERLESS_PAUSE).await;
        }
        let responses = join_all(batch.iter().map(|member| sandboxes_of(client, member))).await;
        for (member, sandboxes) in batch.iter().zip(responses) {
            is_complete &= sandboxes.is_some() || !must_respond(member);
            for sandbox in sandboxes.into_iter().flatten() {
                pods.extend(sandbox.addresses.iter().map(|address| (*address, sandbox.mode)));
            }
        }
    }
    if is_complete { TableCheck::Leaderless(pods) } else { TableCheck::Incomplete }
}

async fn sandboxes_of(client: &Client, member: &Member) -> Option<Vec<Sandbox>> {
    let peer = member.alive.then_some(&member.facts)?;
    let response = client.caller.forward(&peer.node, peer.sync, LIST_SANDBOXES, Bytes::new(), CALL_TIMEOUT).await;
    response.and_then(decode).and_then(SandboxList::validate).ok()?
}
