//! What a relayed datagram keeps of its IP header.

/// The fields of an IP header that its sender chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IpFields {
    /// The time to live, or hop limit.
    pub ttl: u8,
    /// The type of service, or traffic class.
    pub tos: u8,
}

impl IpFields {
    /// Takes both as the header has them.
    pub fn new(ttl: u8, tos: u8) -> Self {
        IpFields { ttl, tos }
    }
}

impl Default for IpFields {
    fn default() -> Self {
        IpFields { ttl: 64, tos: 0 }
    }
}
