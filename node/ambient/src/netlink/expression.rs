//! Encodes the expressions of an nftables rule, in the form that `nft` can list again.
//!
//! Attributes are written by their numbers in `linux/netfilter/nf_tables.h`, because `netlink_bindings` lacks some of
//! these expressions and numbers the attributes of others wrongly.

use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr};

use netlink_bindings::nftables::{CmpOps, MetaKeys, PayloadBase, Registers, VerdictCode};
use netlink_bindings::traits::Pusher;
use netlink_bindings::utils::{align, finalize_nested_header, push_header, push_nested_header};

use self::Attribute::{Bytes, Nested, Number};
use super::LO;

/// The first two 16-byte registers.
const FIRST: u32 = Registers::Reg1 as u32;
const SECOND: u32 = Registers::Reg2 as u32;

/// `NFT_NAT_DNAT`.
const DNAT: u32 = 1;

/// The offsets of the ports in a TCP or UDP header, and of the flags in a TCP header.
const SOURCE_PORT: u32 = 0;
const DESTINATION_PORT: u32 = 2;
const FLAGS: u32 = 13;

/// TCP flags.
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// `NFT_CT_STATE`, `NFT_CT_DIRECTION`, `NFT_CT_STATUS` and `NFT_CT_MARK`.
const CT_STATE: u32 = 0;
const CT_DIRECTION: u32 = 1;
const CT_STATUS: u32 = 2;
const CT_MARK: u32 = 3;

/// Bits of `ct state`.
const INVALID: u32 = 1;
const RELATED: u32 = 4;

/// The bit of `ct status` that is clear for the first packet of a connection.
const CONFIRMED: u32 = 8;

/// The `nfproto` value of an address: `NFPROTO_IPV4` or `NFPROTO_IPV6`.
pub(super) fn nfproto(address: IpAddr) -> u8 {
    if address.is_ipv4() { 2 } else { 10 }
}

/// An address in network byte order.
pub(super) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// Appends an attribute by its number.
pub(super) fn push_attribute(to: &mut impl Pusher, number: u16, value: &[u8]) {
    push_header(to.as_vec_mut(), number, value.len() as u16);
    to.as_vec_mut().extend(value);
}

/// An attribute's number and value.
enum Attribute<'a> {
    Number(u16, u32),
    Bytes(u16, &'a [u8]),
    Nested(u16, &'a [Attribute<'a>]),
}

impl Attribute<'_> {
    fn encode(&self, to: &mut Vec<u8>) {
        match *self {
            Number(number, value) => push_attribute(to, number, &value.to_be_bytes()),
            Bytes(number, value) => push_attribute(to, number, value),
            Nested(number, inner) => {
                let start = push_nested_header(to, number);
                inner.iter().for_each(|attribute| attribute.encode(to));
                finalize_nested_header(to, start);
            }
        }
        align(to);
    }
}

/// A rule that is being encoded. Each method appends a match or a statement.
#[derive(Clone, Default)]
#[must_use]
pub struct Rule(Vec<u8>);

impl Rule {
    /// A rule that matches every packet and does nothing.
    pub fn new() -> Self {
        Rule::default()
    }

    pub(super) fn encoded(self) -> Vec<u8> {
        self.0
    }

    /// `meta nfproto @SET`.
    pub fn family_in(self, set: &CStr) -> Self {
        self.load_meta(MetaKeys::Nfproto).look_up(set)
    }

    /// `ip daddr . tcp dport @SET`, or the same with `ip6`, for the family of `like`.
    pub fn destination_in(self, like: IpAddr, set: &CStr) -> Self {
        // The port goes into the register that follows the address.
        let (offset, length, next) = if like.is_ipv4() { (16, 4, Registers::Reg3201 as u32) } else { (24, 16, SECOND) };
        self.family_of(like)
            .tcp()
            .load_payload(FIRST, PayloadBase::NetworkHeader, offset, length)
            .load_payload(next, PayloadBase::TransportHeader, DESTINATION_PORT, 2)
            .look_up(set)
    }

    /// `ip saddr NETWORK/LENGTH`, or the same with `ip6`. A length beyond the address's own matches one address.
    pub fn source(self, (network, length): (IpAddr, u8)) -> Self {
        self.prefix(if network.is_ipv4() { 12 } else { 8 }, network, length)
    }

    /// Like [`Rule::source`], for `daddr`.
    pub fn destination(self, (network, length): (IpAddr, u8)) -> Self {
        self.prefix(if network.is_ipv4() { 16 } else { 24 }, network, length)
    }

    /// `meta l4proto PROTOCOL`.
    pub fn protocol(self, protocol: i32) -> Self {
        self.load_meta(MetaKeys::L4Proto).equals(&[protocol as u8])
    }

    /// `meta l4proto tcp`.
    pub fn tcp(self) -> Self {
        self.protocol(libc::IPPROTO_TCP)
    }

    /// `meta l4proto udp`.
    pub fn udp(self) -> Self {
        self.protocol(libc::IPPROTO_UDP)
    }

    /// `sport PORT`. It must follow a protocol.
    pub fn source_port(self, port: u16) -> Self {
        self.load_payload(FIRST, PayloadBase::TransportHeader, SOURCE_PORT, 2).equals(&port.to_be_bytes())
    }

    /// `dport PORT`. It must follow a protocol.
    pub fn destination_port(self, port: u16) -> Self {
        self.load_payload(FIRST, PayloadBase::TransportHeader, DESTINATION_PORT, 2).equals(&port.to_be_bytes())
    }

    /// `tcp flags syn / syn,ack`: the segment that opens a connection.
    pub fn tcp_opening(self) -> Self {
        self.tcp_flags(SYN | ACK).equals(&[SYN])
    }

    /// `tcp flags != syn / syn,ack`: any other segment.
    pub fn tcp_continuing(self) -> Self {
        self.tcp_flags(SYN | ACK).differs(&[SYN])
    }

    /// `tcp flags rst`.
    pub fn tcp_reset(self) -> Self {
        self.tcp_flags(RST).differs(&[0])
    }

    /// `iif lo`.
    pub fn arrives_on_loopback(self) -> Self {
        self.load_meta(MetaKeys::Iif).equals(&LO.to_ne_bytes())
    }

    /// `oif lo`.
    pub fn leaves_by_loopback(self) -> Self {
        self.load_meta(MetaKeys::Oif).equals(&LO.to_ne_bytes())
    }

    /// `meta mark MARK`.
    pub fn mark(self, mark: u32) -> Self {
        self.load_meta(MetaKeys::Mark).equals(&mark.to_ne_bytes())
    }

    /// `ct mark MARK`.
    pub fn ct_mark(self, mark: u32) -> Self {
        self.load_ct(CT_MARK).equals(&mark.to_ne_bytes())
    }

    /// `ct mark != MARK`.
    pub fn ct_mark_not(self, mark: u32) -> Self {
        self.load_ct(CT_MARK).differs(&mark.to_ne_bytes())
    }

    /// `ct state invalid`.
    pub fn ct_invalid(self) -> Self {
        self.load_ct(CT_STATE).mask(&INVALID.to_ne_bytes()).differs(&[0; 4])
    }

    /// `ct state related`.
    pub fn ct_related(self) -> Self {
        self.load_ct(CT_STATE).mask(&RELATED.to_ne_bytes()).differs(&[0; 4])
    }

    /// `ct status ! confirmed`: the first packet that conntrack sees of a connection.
    pub fn ct_first_packet(self) -> Self {
        self.load_ct(CT_STATUS).mask(&CONFIRMED.to_ne_bytes()).equals(&[0; 4])
    }

    /// `ct direction reply`.
    pub fn ct_reply(self) -> Self {
        self.load_ct(CT_DIRECTION).equals(&[1])
    }

    /// `meta mark set MARK`.
    pub fn set_mark(self, mark: u32) -> Self {
        self.load_value(FIRST, &mark.to_ne_bytes()).push(c"meta", &[Number(2, MetaKeys::Mark as u32), Number(3, FIRST)])
    }

    /// `ct mark set MARK`.
    pub fn set_ct_mark(self, mark: u32) -> Self {
        self.load_value(FIRST, &mark.to_ne_bytes()).push(c"ct", &[Number(2, CT_MARK), Number(4, FIRST)])
    }

    /// `counter`.
    pub fn count(self) -> Self {
        self.push(c"counter", &[])
    }

    /// `dnat to TARGET`.
    pub fn dnat(self, target: SocketAddr) -> Self {
        let family = nfproto(target.ip()).into();
        let nat = [Number(1, DNAT), Number(2, family), Number(3, FIRST), Number(5, SECOND)];
        self.load_target(target).push(c"nat", &nat)
    }

    /// `tproxy to TARGET`. The rule ends here if the packet has another family or no transparent socket takes it.
    pub fn tproxy(self, target: SocketAddr) -> Self {
        let family = nfproto(target.ip()).into();
        self.load_target(target).push(c"tproxy", &[Number(1, family), Number(2, FIRST), Number(3, SECOND)])
    }

    /// `reject with tcp reset`. It must follow a match on TCP.
    pub fn reject_with_reset(self) -> Self {
        self.push(c"reject", &[Number(1, libc::NFT_REJECT_TCP_RST as u32)])
    }

    /// `accept`.
    pub fn accept(self) -> Self {
        self.verdict(&[Number(1, VerdictCode::Accept as u32)])
    }

    /// `drop`.
    pub fn drop_packet(self) -> Self {
        self.verdict(&[Number(1, VerdictCode::Drop as u32)])
    }

    /// `return`.
    pub fn leave_chain(self) -> Self {
        self.verdict(&[Number(1, libc::NFT_RETURN as u32)])
    }

    /// `jump CHAIN`.
    pub fn jump(self, chain: &CStr) -> Self {
        self.verdict(&[Number(1, libc::NFT_JUMP as u32), Bytes(2, chain.to_bytes_with_nul())])
    }

    /// `goto CHAIN`.
    pub fn goto(self, chain: &CStr) -> Self {
        self.verdict(&[Number(1, libc::NFT_GOTO as u32), Bytes(2, chain.to_bytes_with_nul())])
    }

    fn verdict(self, verdict: &[Attribute<'_>]) -> Self {
        self.push(c"immediate", &[Number(1, Registers::RegVerdict as u32), Nested(2, &[Nested(2, verdict)])])
    }

    fn family_of(self, address: IpAddr) -> Self {
        self.load_meta(MetaKeys::Nfproto).equals(&[nfproto(address)])
    }

    fn prefix(self, offset: u32, network: IpAddr, length: u8) -> Self {
        let octets = octets(network);
        let bits_of = |index: usize| usize::from(length).saturating_sub(8 * index).min(8);
        let mask = Vec::from_iter((0..octets.len()).map(|index| (0xff00_u16 >> bits_of(index)) as u8));
        let masked = Vec::from_iter(octets.iter().zip(&mask).map(|(octet, mask)| octet & mask));
        let rule = self.family_of(network).load_payload(FIRST, PayloadBase::NetworkHeader, offset, mask.len() as u32);
        if mask.ends_with(&[0xff]) { rule } else { rule.mask(&mask) }.equals(&masked)
    }

    fn tcp_flags(self, mask: u8) -> Self {
        self.tcp().load_payload(FIRST, PayloadBase::TransportHeader, FLAGS, 1).mask(&[mask])
    }

    fn load_meta(self, key: MetaKeys) -> Self {
        self.push(c"meta", &[Number(1, FIRST), Number(2, key as u32)])
    }

    fn load_ct(self, key: u32) -> Self {
        self.push(c"ct", &[Number(1, FIRST), Number(2, key)])
    }

    fn load_payload(self, register: u32, base: PayloadBase, offset: u32, length: u32) -> Self {
        self.push(c"payload", &[Number(1, register), Number(2, base as u32), Number(3, offset), Number(4, length)])
    }

    fn load_value(self, register: u32, value: &[u8]) -> Self {
        self.push(c"immediate", &[Number(1, register), Nested(2, &[Bytes(1, value)])])
    }

    fn load_target(self, target: SocketAddr) -> Self {
        self.load_value(FIRST, &octets(target.ip())).load_value(SECOND, &target.port().to_be_bytes())
    }

    fn mask(self, mask: &[u8]) -> Self {
        let (length, zeros) = (mask.len() as u32, vec![0; mask.len()]);
        let (and, xor) = ([Bytes(1, mask)], [Bytes(1, &zeros)]);
        self.push(
            c"bitwise",
            &[Number(1, FIRST), Number(2, FIRST), Number(3, length), Nested(4, &and), Nested(5, &xor)],
        )
    }

    fn equals(self, value: &[u8]) -> Self {
        self.compare(CmpOps::Eq, value)
    }

    fn differs(self, value: &[u8]) -> Self {
        self.compare(CmpOps::Neq, value)
    }

    fn compare(self, operator: CmpOps, value: &[u8]) -> Self {
        self.push(c"cmp", &[Number(1, FIRST), Number(2, operator as u32), Nested(3, &[Bytes(1, value)])])
    }

    fn look_up(self, set: &CStr) -> Self {
        self.push(c"lookup", &[Bytes(1, set.to_bytes_with_nul()), Number(2, FIRST)])
    }

    fn push(mut self, name: &CStr, data: &[Attribute<'_>]) -> Self {
        Nested(1, &[Bytes(1, name.to_bytes_with_nul()), Nested(2, data)]).encode(&mut self.0);
        self
    }
}
