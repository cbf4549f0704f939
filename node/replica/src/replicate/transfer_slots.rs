//! Limits concurrent transfers of full snapshots, and queues the followers that wait for a slot.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshgate_core::replica::{SlotDecision, SnapshotSlots};
use meshgate_identity::NodeName;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// The transfer slots and their queue. Each node has at most one entry, so that it cannot crowd out others.
#[derive(Debug, Default)]
pub(super) struct TransferSlots {
    line: Mutex<SlotQueue>,
    moved: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct SlotQueue {
    turns: SnapshotSlots<u64>,
    tickets: u64,
    /// The ticket of each node that holds a slot or waits for one.
    nodes: BTreeMap<NodeName, u64>,
}

impl TransferSlots {
    fn lock(&self) -> MutexGuard<'_, SlotQueue> {
        self.line.lock()
    }

    /// Queues `node` for a slot, replacing its previous ticket. Hold the result until the snapshot is sent. Returns
    /// `None` if the queue is full.
    pub(super) fn request(self: &Arc<Self>, node: &NodeName) -> Option<SlotTicket> {
        let mut line = self.lock();
        line.tickets = line.tickets.wrapping_add(1);
        let ticket = line.tickets;
        if let Some(older) = line.nodes.remove(node) {
            line.turns.leave(&older);
            // This also wakes the holder of the old ticket, which learns that it was replaced.
            self.moved.send_replace(());
        }
        if line.turns.ask(ticket) == SlotDecision::Elsewhere {
            return None;
        }
        line.nodes.insert(node.clone(), ticket);
        drop(line);
        Some(SlotTicket { slots: Arc::clone(self), node: node.clone(), ticket })
    }
}

/// A slot, or a position in the queue. Dropping it releases either.
#[derive(Debug)]
pub(super) struct SlotTicket {
    slots: Arc<TransferSlots>,
    node: NodeName,
    ticket: u64,
}

impl SlotTicket {
    /// Waits for a slot. Returns false if a newer request from the same node replaced this one.
    pub(super) async fn acquired(&self) -> bool {
        let mut moved = self.slots.moved.subscribe();
        loop {
            match self.now() {
                Some(SlotDecision::Now) => return true,
                Some(_) => {}
                None => return false,
            }
            if moved.changed().await.is_err() {
                return false;
            }
        }
    }

    /// Resolves when a newer request from the same node replaces this one.
    pub(super) async fn replaced(&self) {
        let mut moved = self.slots.moved.subscribe();
        while self.now().is_some() && moved.changed().await.is_ok() {}
    }

    fn now(&self) -> Option<SlotDecision> {
        let mut line = self.slots.lock();
        (line.nodes.get(&self.node) == Some(&self.ticket)).then(|| line.turns.ask(self.ticket))
    }
}

impl Drop for SlotTicket {
    fn drop(&mut self) {
        let mut line = self.slots.lock();
        if line.nodes.get(&self.node) != Some(&self.ticket) {
            return;
        }
        line.nodes.remove(&self.node);
        if line.turns.leave(&self.ticket) {
            self.slots.moved.send_replace(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use meshgate_core::replica::{MAX_SNAPSHOTS, MAX_WAITING};

    use super::*;

    fn node(number: usize) -> NodeName {
        NodeName::from(format!("node-{number}").as_str())
    }

    #[tokio::test]
    async fn a_place_that_is_given_up_is_the_next_ones() {
        let turns = Arc::new(TransferSlots::default());
        let mut places: Vec<SlotTicket> = (0..).map_while(|number| turns.request(&node(number))).collect();
        assert_eq!(places.len(), MAX_SNAPSHOTS + MAX_WAITING);
        assert!(places[0].acquired().await);
        let second = places.remove(MAX_SNAPSHOTS);
        let waiting = tokio::spawn(async move { second.acquired().await });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(places.remove(0));
        assert!(tokio::time::timeout(Duration::from_secs(5), waiting).await.unwrap().unwrap());
        assert!(turns.request(&node(usize::MAX)).is_some());
    }

    #[tokio::test]
    async fn a_node_has_one_place_however_often_it_asks() {
        let turns = Arc::new(TransferSlots::default());
        let places: Vec<SlotTicket> =
            (0..MAX_SNAPSHOTS + MAX_WAITING + 1).map(|_| turns.request(&node(1)).expect("it has a place")).collect();
        for number in 2..=MAX_SNAPSHOTS {
            assert!(turns.request(&node(number)).expect("free").acquired().await);
        }
        let within = |wait| tokio::time::timeout(Duration::from_secs(5), wait);
        let (newest, older) = places.split_last().unwrap();
        for place in older {
            assert!(!within(place.acquired()).await.unwrap(), "it was replaced");
            tokio::time::timeout(Duration::from_secs(5), place.replaced()).await.unwrap();
        }
        assert!(within(newest.acquired()).await.unwrap());
    }
}
