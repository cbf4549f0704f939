//! Limits concurrent transfers of full snapshots, and queues the followers that wait for a slot.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshgate_core::replica::{Turn, Turns};
use meshgate_identity::NodeName;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// The transfer slots and their queue. Each node has at most one entry, so that it cannot crowd out others.
#[derive(Debug, Default)]
pub(super) struct SnapshotTurns {
    line: Mutex<Line>,
    moved: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Line {
    turns: Turns<u64>,
    tickets: u64,
    /// The ticket of each node that holds a slot or waits for one.
    nodes: BTreeMap<NodeName, u64>,
}

impl SnapshotTurns {
    fn lock(&self) -> MutexGuard<'_, Line> {
        self.line.lock()
    }

    /// Queues `node` for a slot, replacing its previous ticket. Hold the result until the snapshot is sent. Returns
    /// `None` if the queue is full.
    pub(super) fn ask(self: &Arc<Self>, node: &NodeName) -> Option<Place> {
        let mut line = self.lock();
        line.tickets = line.tickets.wrapping_add(1);
        let ticket = line.tickets;
        if let Some(older) = line.nodes.remove(node) {
            line.turns.leave(&older);
            // This also wakes the holder of the old ticket, which learns that it was replaced.
            self.moved.send_replace(());
        }
        if line.turns.ask(ticket) == Turn::Elsewhere {
            return None;
        }
        line.nodes.insert(node.clone(), ticket);
        drop(line);
        Some(Place { turns: Arc::clone(self), node: node.clone(), ticket })
    }
}

/// A slot, or a position in the queue. Dropping it releases either.
#[derive(Debug)]
pub(super) struct Place {
    turns: Arc<SnapshotTurns>,
    node: NodeName,
    ticket: u64,
}

impl Place {
    /// Waits for a slot. Returns false if a newer request from the same node replaced this one.
    pub(super) async fn comes(&self) -> bool {
        let mut moved = self.turns.moved.subscribe();
        loop {
            match self.now() {
                Some(Turn::Now) => return true,
                Some(_) => {}
                None => return false,
            }
            if moved.changed().await.is_err() {
                return false;
            }
        }
    }

    /// Resolves when a newer request from the same node replaces this one.
    pub(super) async fn lost(&self) {
        let mut moved = self.turns.moved.subscribe();
        while self.now().is_some() && moved.changed().await.is_ok() {}
    }

    fn now(&self) -> Option<Turn> {
        let mut line = self.turns.lock();
        (line.nodes.get(&self.node) == Some(&self.ticket)).then(|| line.turns.ask(self.ticket))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut line = self.turns.lock();
        if line.nodes.get(&self.node) != Some(&self.ticket) {
            return;
        }
        line.nodes.remove(&self.node);
        if line.turns.leave(&self.ticket) {
            self.turns.moved.send_replace(());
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
        let turns = Arc::new(SnapshotTurns::default());
        let mut places: Vec<Place> = (0..).map_while(|number| turns.ask(&node(number))).collect();
        assert_eq!(places.len(), MAX_SNAPSHOTS + MAX_WAITING);
        assert!(places[0].comes().await);
        let second = places.remove(MAX_SNAPSHOTS);
        let waiting = tokio::spawn(async move { second.comes().await });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(places.remove(0));
        assert!(tokio::time::timeout(Duration::from_secs(5), waiting).await.unwrap().unwrap());
        assert!(turns.ask(&node(usize::MAX)).is_some());
    }

    #[tokio::test]
    async fn a_node_has_one_place_however_often_it_asks() {
        let turns = Arc::new(SnapshotTurns::default());
        let places: Vec<Place> =
            (0..MAX_SNAPSHOTS + MAX_WAITING + 1).map(|_| turns.ask(&node(1)).expect("it has a place")).collect();
        for number in 2..=MAX_SNAPSHOTS {
            assert!(turns.ask(&node(number)).expect("free").comes().await);
        }
        let within = |wait| tokio::time::timeout(Duration::from_secs(5), wait);
        let (newest, older) = places.split_last().unwrap();
        for place in older {
            assert!(!within(place.comes()).await.unwrap(), "it was replaced");
            tokio::time::timeout(Duration::from_secs(5), place.lost()).await.unwrap();
        }
        assert!(within(newest.comes()).await.unwrap());
    }
}
