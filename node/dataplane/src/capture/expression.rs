//! Encodes the expressions of an nftables rule, in the form that `nft` can list again.

use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr};

use netlink_bindings::nftables::{CmpOps, MetaKeys, PayloadBase, PushExprListAttrs, Registers, VerdictCode};
use netlink_bindings::traits::Pusher;
use netlink_bindings::utils::push_header;

/// The first two 16-byte registers.
const FIRST: u32 = Registers::Reg1 as u32;
const SECOND: u32 = Registers::Reg2 as u32;

/// `NFT_NAT_DNAT`.
const DNAT: u32 = 1;

/// `NFTA_LOOKUP_SREG`.
const LOOKUP_SOURCE_REGISTER: u16 = 2;

/// `IPPROTO_TCP`.
const TCP: u8 = 6;

/// The offset of the destination port in a TCP header.
const PORT_OFFSET: u32 = 2;

/// The `nfproto` value of an address: `NFPROTO_IPV4` or `NFPROTO_IPV6`.
pub fn nfproto(address: IpAddr) -> u8 {
    if address.is_ipv4() { 2 } else { 10 }
}

/// An address in network byte order.
pub fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// Appends an attribute by its number.
pub fn push_attribute(to: &mut impl Pusher, number: u16, value: &[u8]) {
    push_header(to.as_vec_mut(), number, value.len() as u16);
    to.as_vec_mut().extend(value);
}

/// A rule that is being encoded. It is complete when dropped.
pub struct Rule<P: Pusher>(pub PushExprListAttrs<P>);

impl<P: Pusher> Rule<P> {
    /// `meta nfproto @SET`.
    pub fn family_in(self, set: &CStr) -> Self {
        self.load_meta(MetaKeys::Nfproto).look_up(set)
    }

    /// `ip daddr . tcp dport @SET`, or the same with `ip6`, for the family of `like`.
    pub fn destination_in(self, like: IpAddr, set: &CStr) -> Self {
        // The port goes into the register that follows the address.
        let (offset, length, next) = if like.is_ipv4() { (16, 4, Registers::Reg3201 as u32) } else { (24, 16, SECOND) };
        self.load_meta(MetaKeys::Nfproto)
            .equals(nfproto(like))
            .load_meta(MetaKeys::L4Proto)
            .equals(TCP)
            .load_payload(FIRST, PayloadBase::NetworkHeader, offset, length)
            .load_payload(next, PayloadBase::TransportHeader, PORT_OFFSET, 2)
            .look_up(set)
    }

    /// `dnat to TARGET`.
    pub fn dnat(self, target: SocketAddr) {
        let rule = self.load_value(FIRST, &octets(target.ip())).load_value(SECOND, &target.port().to_be_bytes());
        let nat = rule.0.nested_elem().nested_data_nat().push_type(DNAT).push_family(nfproto(target.ip()).into());
        nat.push_reg_addr_min(FIRST).push_reg_proto_min(SECOND);
    }

    /// `drop`.
    pub fn drop_packet(self) {
        let immediate = self.0.nested_elem().nested_data_immediate().push_dreg(Registers::RegVerdict as u32);
        immediate.nested_data().nested_verdict().push_code(VerdictCode::Drop as u32);
    }

    fn load_meta(self, key: MetaKeys) -> Self {
        Rule(self.0.nested_elem().nested_data_meta().push_dreg(FIRST).push_key(key as u32).end_nested().end_nested())
    }

    fn load_payload(self, register: u32, base: PayloadBase, offset: u32, length: u32) -> Self {
        let payload = self.0.nested_elem().nested_data_payload().push_dreg(register).push_base(base as u32);
        Rule(payload.push_offset(offset).push_len(length).end_nested().end_nested())
    }

    fn load_value(self, register: u32, value: &[u8]) -> Self {
        let immediate = self.0.nested_elem().nested_data_immediate().push_dreg(register);
        Rule(immediate.nested_data().push_value(value).end_nested().end_nested().end_nested())
    }

    fn equals(self, value: u8) -> Self {
        let comparison = self.0.nested_elem().nested_data_cmp().push_sreg(FIRST).push_op(CmpOps::Eq as u32);
        Rule(comparison.nested_data().push_value(&[value]).end_nested().end_nested().end_nested())
    }

    fn look_up(self, set: &CStr) -> Self {
        let mut lookup = self.0.nested_elem().nested_data_lookup().push_set(set);
        // The crate's `push_sreg` writes the attribute number of the destination register.
        push_attribute(&mut lookup, LOOKUP_SOURCE_REGISTER, &FIRST.to_be_bytes());
        Rule(lookup.end_nested().end_nested())
    }
}
