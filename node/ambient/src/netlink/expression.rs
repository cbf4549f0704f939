//! Encodes the expressions of an nftables rule, in the form that `nft` can list again.
//!
//! Attributes are written by their numbers in `linux/netfilter/nf_tables.h`, because `netlink_bindings` lacks some of
//! these expressions and numbers the attributes of others wrongly.

mod caller;

use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use netlink_bindings::nftables::{CmpOps, MetaKeys, PayloadBase, Registers, VerdictCode};

use super::LO;
use super::attribute::Attribute::{self, Bytes, Nested, Number};

/// The first two 16-byte registers.
const FIRST: u32 = Registers::Reg1 as u32;
const SECOND: u32 = Registers::Reg2 as u32;

pub(super) const NFT_OBJECT_CT_TIMEOUT: u32 = 7;

/// `NFT_NAT_SNAT` and `NFT_NAT_DNAT`.
const SNAT: u32 = 0;
const DNAT: u32 = 1;

/// The offsets of the ports in a TCP or UDP header, and of the flags in a TCP header.
const SOURCE_PORT: u32 = 0;
const DESTINATION_PORT: u32 = 2;
const FLAGS: u32 = 13;

/// TCP flags.
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
const URG: u8 = 0x20;

/// `NFT_CT_STATE`, `NFT_CT_DIRECTION`, `NFT_CT_STATUS` and `NFT_CT_MARK`.
const CT_STATE: u32 = 0;
const CT_DIRECTION: u32 = 1;
const CT_STATUS: u32 = 2;
const CT_MARK: u32 = 3;

/// `NFT_CT_ID`.
const CT_ID: u32 = 23;

/// The bit of `ct status` for a UDP flow that has gone on after its first reply.
const ASSURED: u32 = 4;

/// Bits of `ct state`.
const INVALID: u32 = 1;
const RELATED: u32 = 4;

/// The bit of `ct status` that is clear for the first packet of a connection.
const CONFIRMED: u32 = 8;

/// The bit of `ct status` for a changed destination.
const DST_NAT: u32 = 32;

/// The `nfproto` value of an address: `NFPROTO_IPV4` or `NFPROTO_IPV6`.
pub(super) fn nfproto(address: IpAddr) -> u8 {
    if address.is_ipv4() { 2 } else { 10 }
}

/// An address in network byte order.
pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// One end of a packet's way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Source,
    Destination,
}

impl End {
    fn address_offset(self, like: IpAddr) -> u32 {
        match (self, like) {
            (End::Source, IpAddr::V4(_)) => 12,
            (End::Source, IpAddr::V6(_)) => 8,
            (End::Destination, IpAddr::V4(_)) => 16,
            (End::Destination, IpAddr::V6(_)) => 24,
        }
    }

    fn port_offset(self) -> u32 {
        if self == End::Source { SOURCE_PORT } else { DESTINATION_PORT }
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

    /// `meta nfproto != @SET`.
    pub(crate) fn family_not_in(self, set: &CStr) -> Self {
        self.load_meta(MetaKeys::Nfproto).missing_from(set)
    }

    /// `update @SET { meta nfproto timeout TIMEOUT }`.
    pub(crate) fn refresh_family(self, set: &CStr, timeout: Duration) -> Self {
        self.load_meta(MetaKeys::Nfproto).update(set, timeout)
    }

    /// `ct id != @SET update @SET { ct id timeout INTERVAL }`: one packet of each flow in each interval.
    pub(crate) fn once_per_flow(self, set: &CStr, interval: Duration) -> Self {
        self.load_ct(CT_ID).missing_from(set).load_ct(CT_ID).update(set, interval)
    }

    /// `ip daddr . tcp dport @SET`, or the same with `ip6`, for the family of `like`.
    pub fn destination_in(self, like: IpAddr, set: &CStr) -> Self {
        self.tcp_end_in(End::Destination, like, set)
    }

    /// Like [`Rule::destination_in`], for either end.
    pub(super) fn tcp_end_in(self, end: End, like: IpAddr, set: &CStr) -> Self {
        // The port goes into the register that follows the address.
        let next = if like.is_ipv4() { Registers::Reg3201 as u32 } else { SECOND };
        self.tcp()
            .load_address(end, like)
            .load_payload(next, PayloadBase::TransportHeader, end.port_offset(), 2)
            .look_up(set)
    }

    /// `ip saddr NETWORK/LENGTH`, or the same with `ip6`. A length beyond the address's own matches one address.
    pub fn source(self, range: (IpAddr, u8)) -> Self {
        self.address(End::Source, range)
    }

    /// Like [`Rule::source`], for `daddr`.
    pub fn destination(self, range: (IpAddr, u8)) -> Self {
        self.address(End::Destination, range)
    }

    /// Appends all of another rule.
    pub(crate) fn and(mut self, other: Rule) -> Self {
        self.0.extend(other.0);
        self
    }

    /// `sport FIRST-LAST`, or the same with `dport`. It must follow a protocol.
    pub(crate) fn port_in(self, end: End, ports: &RangeInclusive<u16>) -> Self {
        self.load_payload(FIRST, PayloadBase::TransportHeader, end.port_offset(), 2)
            .compare(CmpOps::Gte, &ports.start().to_be_bytes())
            .compare(CmpOps::Lte, &ports.end().to_be_bytes())
    }

    /// `iif != INDEX`, or the same with `oif`.
    pub(crate) fn interface_not(self, end: End, index: u32) -> Self {
        self.load_meta(if end == End::Source { MetaKeys::Iif } else { MetaKeys::Oif }).differs(&index.to_ne_bytes())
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

    /// `tcp flags ! syn,rst`.
    pub(crate) fn tcp_not_syn_or_reset(self) -> Self {
        self.tcp_flags(SYN | RST).equals(&[0])
    }

    /// `tcp flags syn,urg / syn,urg`.
    pub(crate) fn tcp_urgent_syn(self) -> Self {
        self.tcp_flags(SYN | URG).equals(&[SYN | URG])
    }

    /// Matches a byte at an offset from the start of the transport header.
    pub(crate) fn byte_at(self, offset: u32, value: u8) -> Self {
        self.load_payload(FIRST, PayloadBase::TransportHeader, offset, 1).equals(&[value])
    }

    /// `iif lo`.
    pub fn arrives_on_loopback(self) -> Self {
        self.arrives_on(LO)
    }

    /// `iif INDEX`.
    pub(crate) fn arrives_on(self, index: u32) -> Self {
        self.load_meta(MetaKeys::Iif).equals(&index.to_ne_bytes())
    }

    /// `fib saddr type != local`.
    pub(crate) fn source_not_local(self) -> Self {
        const ADDRESS_TYPE: u32 = 3;
        const OF_SOURCE: u32 = 1;
        let loaded = self.push(c"fib", &[Number(1, FIRST), Number(2, ADDRESS_TYPE), Number(3, OF_SOURCE)]);
        loaded.differs(&u32::from(libc::RTN_LOCAL).to_ne_bytes())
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

    /// `ct direction original`.
    pub(crate) fn ct_original(self) -> Self {
        self.load_ct(CT_DIRECTION).equals(&[0])
    }

    /// `ct status assured`.
    pub(crate) fn ct_assured(self) -> Self {
        self.load_ct(CT_STATUS).mask(&ASSURED.to_ne_bytes()).differs(&[0; 4])
    }

    /// `ct status dnat`.
    pub(crate) fn ct_redirected(self) -> Self {
        self.load_ct(CT_STATUS).mask(&DST_NAT.to_ne_bytes()).differs(&[0; 4])
    }

    /// `ct status ! dnat`.
    pub(crate) fn ct_not_redirected(self) -> Self {
        self.load_ct(CT_STATUS).mask(&DST_NAT.to_ne_bytes()).equals(&[0; 4])
    }

    /// `ct original proto-dst PORT`: the destination port before NAT. It must follow a protocol.
    pub(crate) fn dialled_port(self, port: u16) -> Self {
        let original = [Number(1, FIRST), Number(2, libc::NFT_CT_PROTO_DST as u32), Bytes(3, &[0])];
        self.push(c"ct", &original).equals(&port.to_be_bytes())
    }

    /// `ct timeout set NAME`.
    pub(crate) fn set_ct_timeout(self, name: &CStr) -> Self {
        self.push(c"objref", &[Number(1, NFT_OBJECT_CT_TIMEOUT), Bytes(2, name.to_bytes_with_nul())])
    }

    /// `notrack`.
    pub(crate) fn notrack(self) -> Self {
        self.push(c"notrack", &[])
    }

    /// `log group GROUP`.
    pub(crate) fn log(self, group: u16) -> Self {
        self.push(c"log", &[Bytes(1, &group.to_be_bytes())])
    }

    /// `log prefix PREFIX group GROUP`.
    pub(crate) fn log_with_prefix(self, group: u16, prefix: &CStr) -> Self {
        self.push(c"log", &[Bytes(1, &group.to_be_bytes()), Bytes(2, prefix.to_bytes_with_nul())])
    }

    /// `snat to ip saddr`, for the family of `like`. Later NAT chains then leave the source alone.
    pub(crate) fn keep_source(self, like: IpAddr) -> Self {
        self.load_address(End::Source, like).snat_to_loaded(like)
    }

    /// `snat to ADDRESS`.
    pub(crate) fn snat(self, address: IpAddr) -> Self {
        self.load_value(FIRST, &octets(address)).snat_to_loaded(address)
    }

    fn snat_to_loaded(self, like: IpAddr) -> Self {
        self.push(c"nat", &[Number(1, SNAT), Number(2, nfproto(like).into()), Number(3, FIRST)])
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
        self.load_target(target).dnat_to_loaded(target.ip())
    }

    /// `dnat` to the address and port at these offsets from the start of the transport header, in the family of `like`.
    pub(crate) fn dnat_to_payload(self, like: IpAddr, address: u32, port: u32) -> Self {
        self.load_payload(FIRST, PayloadBase::TransportHeader, address, octets(like).len() as u32)
            .load_payload(SECOND, PayloadBase::TransportHeader, port, 2)
            .dnat_to_loaded(like)
    }

    fn dnat_to_loaded(self, like: IpAddr) -> Self {
        self.push(c"nat", &[Number(1, DNAT), Number(2, nfproto(like).into()), Number(3, FIRST), Number(5, SECOND)])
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

    /// The rule ends here if the packet has another family than `like`.
    fn load_address(self, end: End, like: IpAddr) -> Self {
        let length = if like.is_ipv4() { 4 } else { 16 };
        let of_family = self.load_meta(MetaKeys::Nfproto).equals(&[nfproto(like)]);
        of_family.load_payload(FIRST, PayloadBase::NetworkHeader, end.address_offset(like), length)
    }

    /// Like [`Rule::source`], for either end.
    pub(crate) fn address(self, end: End, range: (IpAddr, u8)) -> Self {
        let (network, length) = range;
        let octets = octets(network);
        let bits_of = |index: usize| usize::from(length).saturating_sub(8 * index).min(8);
        let mask = Vec::from_iter((0..octets.len()).map(|index| (0xff00_u16 >> bits_of(index)) as u8));
        let masked = Vec::from_iter(octets.iter().zip(&mask).map(|(octet, mask)| octet & mask));
        let rule = self.load_address(end, network);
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

    fn missing_from(self, set: &CStr) -> Self {
        let inverted = Number(5, libc::NFT_LOOKUP_F_INV as u32);
        self.push(c"lookup", &[Bytes(1, set.to_bytes_with_nul()), Number(2, FIRST), inverted])
    }

    fn update(self, set: &CStr, timeout: Duration) -> Self {
        let operation = Number(3, libc::NFT_DYNSET_OP_UPDATE as u32);
        let timeout = (timeout.as_millis() as u64).to_be_bytes();
        self.push(c"dynset", &[Bytes(1, set.to_bytes_with_nul()), operation, Number(4, FIRST), Bytes(6, &timeout)])
    }

    fn push(mut self, name: &CStr, data: &[Attribute<'_>]) -> Self {
        Nested(1, &[Bytes(1, name.to_bytes_with_nul()), Nested(2, data)]).encode(&mut self.0);
        self
    }
}
