//! Remembers the addresses that enrolled pods dial although the table does not have them.
//!
//! Such an address may belong to a pod or Service that is about to be published, and must then not get plain text. So
//! the first connections wait. Most belong to a node or another machine, which should not be waited for every time.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long connections wait for an unknown address to appear in the table.
pub(crate) const UNKNOWN_ADDRESS_WAIT: Duration = Duration::from_millis(500);
/// An address that was not dialled for this long is waited for again.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);
/// The most addresses that are remembered.
const MAX_ADDRESSES: usize = 4096;

/// When each unknown address was dialled first and last.
#[derive(Debug, Default)]
pub struct UnknownAddresses(Mutex<HashMap<IpAddr, (Instant, Instant)>>);

impl UnknownAddresses {
    /// Records that `address` is dialled. Returns whether the connection should wait.
    pub(crate) fn is_awaited(&self, address: IpAddr, now: Instant) -> bool {
        let mut all = self.0.lock();
        if all.len() >= MAX_ADDRESSES && !all.contains_key(&address) {
            // A scan of a network must not push out the addresses in steady use.
            all.retain(|_, (first, last)| *last - *first > 2 * UNKNOWN_ADDRESS_WAIT && now - *last < REMEMBERED_FOR);
            if all.len() >= MAX_ADDRESSES / 2 {
                all.clear();
            }
        }
        let (first, last) = all.entry(address).or_insert((now, now));
        if now - std::mem::replace(last, now) >= REMEMBERED_FOR {
            *first = now;
        }
        now - *first < UNKNOWN_ADDRESS_WAIT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_awaited_once_while_it_is_in_use() {
        let (unknown, start, database) = (UnknownAddresses::default(), Instant::now(), IpAddr::from([10, 0, 0, 1]));
        let after = |seconds| unknown.is_awaited(database, start + Duration::from_secs(seconds));
        assert_eq!([0, 0, 1, 500, 1000, 1600, 1602].map(after), [true, true, false, false, false, true, false]);
        let now = start + Duration::from_secs(1603);
        assert!((0..3 * MAX_ADDRESSES as u32).all(|n| unknown.is_awaited(IpAddr::from(n.to_be_bytes()), now)));
        assert!(unknown.0.lock().len() <= MAX_ADDRESSES && !after(1604));
    }
}
