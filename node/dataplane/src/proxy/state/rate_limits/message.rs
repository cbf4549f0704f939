//! The bodies of a call for tokens and of its reply: fixed fields, big endian. Readers ignore bytes after the last
//! field, so that a later version can add more.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::lending::{Ask, Loan, Rate};

/// A call for tokens. It carries the rate, so an owner can reply before it has the policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Call {
    /// The hash of the limit's ID.
    pub limit: u64,
    /// The hash of the key.
    pub key: u64,
    pub ask: Ask,
}

impl Call {
    pub(super) fn encode(&self) -> Bytes {
        let mut body = BytesMut::with_capacity(33);
        body.put_u64(self.limit);
        body.put_u64(self.key);
        body.put_u64(self.ask.rate.interval);
        body.put_u32(self.ask.rate.burst);
        body.put_u32(self.ask.tokens);
        body.put_u8(self.ask.urgent.into());
        body.freeze()
    }

    pub(super) fn decode(mut body: Bytes) -> Option<Call> {
        let (limit, key) = (body.try_get_u64().ok()?, body.try_get_u64().ok()?);
        let rate = Rate::new(body.try_get_u64().ok()?, body.try_get_u32().ok()?);
        let ask = Ask { rate, tokens: body.try_get_u32().ok()?, urgent: body.try_get_u8().ok()? != 0 };
        Some(Call { limit, key, ask })
    }
}

pub(super) fn encode_loan(loan: Loan) -> Bytes {
    let mut body = BytesMut::with_capacity(24);
    body.put_u32(loan.tokens);
    body.put_u32(loan.remaining);
    body.put_u64(loan.next_in);
    body.put_u64(loan.full_in);
    body.freeze()
}

pub(super) fn decode_loan(mut body: Bytes) -> Option<Loan> {
    let (tokens, remaining) = (body.try_get_u32().ok()?, body.try_get_u32().ok()?);
    Some(Loan { tokens, remaining, next_in: body.try_get_u64().ok()?, full_in: body.try_get_u64().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_may_grow_but_not_shrink() {
        let call = Call { limit: 1, key: 2, ask: Ask { rate: Rate::new(3, 4), tokens: 5, urgent: true } };
        let loan = Loan { tokens: 1, remaining: 2, next_in: 3, full_in: 4 };
        let longer = |body: Bytes| Bytes::from([&body[..], b"more"].concat());
        assert_eq!(Call::decode(longer(call.encode())), Some(call));
        assert_eq!(decode_loan(longer(encode_loan(loan))), Some(loan));
        assert_eq!(Call::decode(call.encode().slice(..32)), None);
        assert_eq!(decode_loan(encode_loan(loan).slice(..23)), None);
        assert_eq!(Call::decode(Bytes::from(vec![0; 33])).unwrap().ask.rate, Rate { interval: 1, burst: 1 });
    }
}
