//! Connection IDs that start with the process's generation, so that packets find their process during an upgrade.

use std::time::Duration;

use quinn::{ConnectionId, ConnectionIdGenerator};

const LENGTH: usize = 8;

/// Generates IDs of one generation byte and random bytes.
pub(super) struct GenerationIds(pub u8);

impl ConnectionIdGenerator for GenerationIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id: [u8; LENGTH] = rand::random();
        id[0] = self.0;
        ConnectionId::new(&id)
    }

    fn cid_len(&self) -> usize {
        LENGTH
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
