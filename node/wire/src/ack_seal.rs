//! Authenticates the acknowledgements that reach the leader through a relay.

use bytes::Bytes;
use meshgate_proto::replication as pb;
use prost::Message;

/// One end of a relayed follower's acknowledgements. The follower seals them, and the leader opens them.
#[derive(Clone)]
pub struct AckSeal {
    ticket: u64,
    key: [u8; 32],
    /// The sequence number that was sealed or opened last.
    sequence: u64,
}

impl AckSeal {
    /// Takes the ticket and the key of a redirect. Returns `None` if the key is malformed.
    pub fn new(redirect: &pb::Redirect) -> Option<AckSeal> {
        Some(AckSeal { ticket: redirect.ticket, key: redirect.key.as_ref().try_into().ok()?, sequence: 0 })
    }

    /// Seals an acknowledgement. `None` only tells the leader that the follower has arrived at its relay.
    pub fn seal(&mut self, ack: Option<&pb::Ack>) -> pb::SealedAck {
        self.sequence += 1;
        let mut sealed = pb::SealedAck::default();
        sealed.ticket = self.ticket;
        sealed.sequence = self.sequence;
        sealed.ack = ack.map(Message::encode_to_vec).unwrap_or_default().into();
        sealed.mac = Bytes::copy_from_slice(self.mac(&sealed).as_bytes());
        sealed
    }

    /// Whether the follower has sealed this message after all those that were verified before.
    pub fn verify(&mut self, sealed: &pb::SealedAck) -> bool {
        // The comparison of a `blake3::Hash` takes constant time.
        let is_valid = sealed.sequence > self.sequence && self.mac(sealed) == *sealed.mac;
        if is_valid {
            self.sequence = sealed.sequence;
        }
        is_valid
    }

    fn mac(&self, sealed: &pb::SealedAck) -> blake3::Hash {
        blake3::Hasher::new_keyed(&self.key).update(&sealed.sequence.to_be_bytes()).update(&sealed.ack).finalize()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seal_with(key: u8) -> AckSeal {
        let mut redirect = pb::Redirect::default();
        redirect.ticket = 7;
        redirect.key = vec![key; 32].into();
        AckSeal::new(&redirect).unwrap()
    }

    #[test]
    fn a_relay_can_neither_forge_nor_change_nor_replay_an_acknowledgement() {
        let (mut follower, mut leader) = (seal_with(1), seal_with(1));
        let ack = pb::Ack { table_ok: true, ..pb::Ack::default() };
        let [first, second] = [(); 2].map(|()| follower.seal(Some(&ack)));
        assert!(!leader.verify(&seal_with(2).seal(Some(&ack))));
        let (mut changed, mut renumbered) = (first.clone(), first.clone());
        changed.ack = pb::Ack { held_total: 1, ..ack }.encode_to_vec().into();
        renumbered.sequence = 3;
        assert!(!leader.verify(&changed) && !leader.verify(&renumbered));
        assert!(leader.verify(&second));
        assert!(!leader.verify(&second) && !leader.verify(&first));
    }
}
