//! Trusted proxies: CIDR ranges, and the client address derived from `X-Forwarded-For`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use http::HeaderMap;
use ipnet::IpNet;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The length of `::ffff:0:0/96`, the IPv4-mapped addresses.
const MAPPED_PREFIX_LENGTH: u8 = 96;

/// A range of addresses (RFC 4632): `10.0.0.0/8`, `fd00::/8`, or one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Cidr(IpNet);

impl Cidr {
    /// Whether the address is in the range. An IPv4-mapped IPv6 address counts as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        // Requests check whole lists of ranges, and `IpNet::contains` takes several times as long.
        match (self.0, address.to_canonical()) {
            (IpNet::V4(range), IpAddr::V4(address)) => {
                (range.addr().to_bits() ^ address.to_bits()).leading_zeros() >= range.prefix_len().into()
            }
            (IpNet::V6(range), IpAddr::V6(address)) => {
                (range.addr().to_bits() ^ address.to_bits()).leading_zeros() >= range.prefix_len().into()
            }
            (IpNet::V4(_), IpAddr::V6(_)) | (IpNet::V6(_), IpAddr::V4(_)) => false,
        }
    }

    /// The smallest range with both addresses, if they are of one family.
    pub fn spanning(one: IpAddr, other: IpAddr) -> Option<Cidr> {
        std::iter::successors(Some(IpNet::from(one)), IpNet::supernet).find(|range| range.contains(&other)).map(Cidr)
    }

    /// Whether this is an IPv4 range.
    pub fn is_ipv4(&self) -> bool {
        self.0.addr().is_ipv4()
    }

    /// The number of usable host addresses. The network address and the IPv4 broadcast address are excluded, except in
    /// ranges of one or two addresses (RFC 3021, RFC 6164).
    pub fn hosts(&self) -> u128 {
        let free = self.host_bits();
        let all = 1u128.checked_shl(free).unwrap_or(u128::MAX);
        match (free, self.0.addr()) {
            (0 | 1, _) => all,
            (_, IpAddr::V4(_)) => all - 2,
            (_, IpAddr::V6(_)) => all - 1,
        }
    }

    /// The network address and the prefix length.
    pub fn prefix(&self) -> (IpAddr, u8) {
        (self.0.network(), self.0.prefix_len())
    }

    /// The n-th of [`Cidr::hosts`], counted from 0 and wrapping around.
    pub fn host(&self, n: u128) -> IpAddr {
        let free = self.host_bits();
        let offset = n % self.hosts() + u128::from(free > 1);
        match self.0.network() {
            IpAddr::V4(network) => IpAddr::V4((network.to_bits() | u32::try_from(offset).unwrap_or(0)).into()),
            IpAddr::V6(network) => IpAddr::V6((network.to_bits() | offset).into()),
        }
    }

    fn host_bits(&self) -> u32 {
        (self.0.max_prefix_len() - self.0.prefix_len()).into()
    }
}

impl FromStr for Cidr {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = || format!("{text:?} is not a valid CIDR range, such as 10.0.0.0/8 or fd00::/8");
        let (base, bits) = match text.split_once('/') {
            Some((base, bits)) => (base, Some(bits)),
            None => (text, None),
        };
        let base: IpAddr = base.parse().map_err(|_| bad())?;
        let Some(bits) = bits else { return Ok(Cidr(base.to_canonical().into())) };
        let bits: u8 = bits.parse().map_err(|_| bad())?;
        // Clients are compared as IPv4 addresses, so a range of IPv4-mapped ones would match nobody.
        let range = match bits.checked_sub(MAPPED_PREFIX_LENGTH).filter(|_| base != base.to_canonical()) {
            Some(bits) => IpNet::new(base.to_canonical(), bits),
            None => IpNet::new(base, bits),
        };
        range.map(Cidr).map_err(|_| bad())
    }
}

impl Serialize for Cidr {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Cidr {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        String::deserialize(input)?.parse().map_err(de::Error::custom)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The client's address as reported by trusted proxies: the last entry in `X-Forwarded-For` that is not itself a
/// trusted proxy. An entry that is not an address ends the search, because its author cannot be trusted about earlier
/// entries.
pub fn client_address(peer: IpAddr, headers: &HeaderMap, trusted: &[Cidr]) -> IpAddr {
    let mut client = peer.to_canonical();
    let lines = headers.get_all("x-forwarded-for").iter().rev();
    // Split as bytes: invalid text from the client must not hide the later entries of trusted proxies.
    let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    for entry in entries.map(|entry| std::str::from_utf8(entry).unwrap_or("?").trim()) {
        if !trusted.iter().any(|range| range.contains(client)) {
            break;
        }
        let Some(address) = address(entry) else { break };
        client = address.to_canonical();
    }
    client
}

/// An address as proxies write it: plain, in brackets, with or without a port.
pub(crate) fn address(entry: &str) -> Option<IpAddr> {
    let plain = entry.parse().ok();
    plain.or_else(|| entry.parse().ok().map(|with_port: std::net::SocketAddr| with_port.ip())).or_else(|| {
        let inside = entry.strip_prefix('[')?.strip_suffix(']')?;
        inside.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapped_range_is_read_as_ipv4() {
        for (text, expected) in [("::ffff:192.0.2.9", "192.0.2.9/32"), ("::ffff:192.0.2.0/120", "192.0.2.0/24")] {
            assert_eq!(text.parse::<Cidr>().unwrap().to_string(), expected);
        }
    }

    fn seen(peer: &str, lines: &[&str]) -> String {
        let lines: Vec<&[u8]> = lines.iter().map(|line| line.as_bytes()).collect();
        seen_in(peer, &lines)
    }

    fn seen_in(peer: &str, lines: &[&[u8]]) -> String {
        let trusted: Vec<Cidr> = ["10.0.0.0/8", "fd00::/8", "192.0.2.1"].map(|range| range.parse().unwrap()).into();
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("x-forwarded-for", http::HeaderValue::from_bytes(line).unwrap());
        }
        client_address(peer.parse().unwrap(), &headers, &trusted).to_string()
    }

    #[test]
    fn the_last_address_that_is_no_trusted_hop_is_the_client() {
        assert_eq!(seen("198.51.100.9", &["203.0.113.7"]), "198.51.100.9", "a stranger is not believed");
        assert_eq!(seen("10.1.1.1", &[]), "10.1.1.1");
        assert_eq!(seen("10.1.1.1", &["203.0.113.7"]), "203.0.113.7");
        assert_eq!(seen("10.1.1.1", &["6.6.6.6, 203.0.113.7, 10.9.9.9"]), "203.0.113.7", "not what the client wrote");
        assert_eq!(seen("192.0.2.1", &["6.6.6.6", "203.0.113.7:1234", "[fd00::1]"]), "203.0.113.7");
        assert_eq!(seen("::ffff:10.1.1.1", &["2001:db8::5"]), "2001:db8::5");
        assert_eq!(seen("10.1.1.1", &["10.2.2.2, 10.3.3.3"]), "10.2.2.2", "all are trusted: the first");
        assert_eq!(seen("10.1.1.1", &["203.0.113.7, unknown"]), "10.1.1.1");
        assert_eq!(seen("10.1.1.1", &["203.0.113.7,"]), "10.1.1.1");
        assert_eq!(seen_in("10.1.1.1", &[b"\xff, 203.0.113.7"]), "203.0.113.7");
        assert_eq!(seen_in("10.1.1.1", &[b"203.0.113.7, \xff"]), "10.1.1.1");
    }

    #[test]
    fn ranges_are_checked() {
        for bad in ["", "10.0.0.0/33", "10.0.0/8", "fd00::/129", "10.0.0.0/-1", "a/8", "10.0.0.0/"] {
            assert!(bad.parse::<Cidr>().is_err(), "{bad}");
        }
        let all: Cidr = "0.0.0.0/0".parse().unwrap();
        assert!(all.contains("255.1.2.3".parse().unwrap()) && !all.contains("::1".parse().unwrap()));
    }
}
