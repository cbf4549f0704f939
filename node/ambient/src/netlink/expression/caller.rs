//! The statement that adds a packet's sender to a set.

use std::ffi::CStr;
use std::net::IpAddr;
use std::time::Duration;

use netlink_bindings::nftables::{MetaKeys, PayloadBase};

use super::{DESTINATION_PORT, End, Rule, octets};
use crate::netlink::attribute::Attribute::Number;

/// The first 4-byte register, at which a concatenation starts.
const NFT_REG32_00: u32 = 8;
const NFTA_META_DREG: u16 = 1;
const NFTA_META_KEY: u16 = 2;

impl Rule {
    /// `update @SET { ip saddr . meta l4proto . th dport timeout TIMEOUT }`, for the family of `like`. The rule ends here
    /// if the set is full.
    pub(crate) fn refresh_caller(self, like: IpAddr, set: &CStr, timeout: Duration) -> Self {
        let after_address = NFT_REG32_00 + octets(like).len() as u32 / 4;
        self.load_address(End::Source, like)
            .push(c"meta", &[Number(NFTA_META_DREG, after_address), Number(NFTA_META_KEY, MetaKeys::L4Proto as u32)])
            .load_payload(after_address + 1, PayloadBase::TransportHeader, DESTINATION_PORT, 2)
            .update(set, timeout)
    }
}
