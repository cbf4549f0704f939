//! Parses the `x-meshgate-via` header, which describes the path of a request.

use std::fmt;
use std::str::FromStr;

/// How a request reached its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hop {
    /// The pod is on the node that received the request.
    Local,
    /// Through the tunnel to the peer of the pod's node.
    Tunnel,
    /// The endpoint names no node of the mesh: dialled directly.
    Direct,
    /// The peer of the pod's node is dead: dialled directly.
    Fallback,
}

impl fmt::Display for Hop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Hop::Local => "local",
            Hop::Tunnel => "tunnel",
            Hop::Direct => "direct",
            Hop::Fallback => "fallback",
        })
    }
}

/// `<way> node=<node> route=<namespace/name>#<rule> rev=<epoch>/<rev>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Via {
    /// How the pod was reached.
    pub way: Hop,
    /// The node whose peer received the request.
    pub node: String,
    /// The matching route and rule, as `namespace/name#0`.
    pub route: String,
    /// The epoch and revision of the routing table.
    pub head: (u64, u64),
}

/// The header does not have the expected format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed x-meshgate-via header")]
pub(crate) struct Malformed;

impl FromStr for Via {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let mut words = text.split_whitespace();
        let way = match words.next() {
            Some("local") => Hop::Local,
            Some("tunnel") => Hop::Tunnel,
            Some("direct") => Hop::Direct,
            Some("fallback") => Hop::Fallback,
            _ => return Err(Malformed),
        };
        let (mut node, mut route, mut head) = (None, None, None);
        for word in words {
            match word.split_once('=') {
                Some(("node", value)) => node = Some(value.to_owned()),
                Some(("route", value)) => route = Some(value.to_owned()),
                Some(("rev", value)) => head = pair(value),
                // Newer peers may add fields.
                _ => {}
            }
        }
        Ok(Via { way, node: node.ok_or(Malformed)?, route: route.ok_or(Malformed)?, head: head.ok_or(Malformed)? })
    }
}

fn pair(text: &str) -> Option<(u64, u64)> {
    let (epoch, rev) = text.split_once('/')?;
    Some((epoch.parse().ok()?, rev.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_peers_write() {
        let via: Via = "tunnel node=node-b route=edge/cart#1 rev=3/17".parse().unwrap();
        assert_eq!(via.way, Hop::Tunnel);
        assert_eq!((via.node.as_str(), via.route.as_str(), via.head), ("node-b", "edge/cart#1", (3, 17)));
        assert!("local node=node-a rev=1/1 route=a/b#0 more=x".parse::<Via>().is_ok());
    }

    #[test]
    fn refuses_the_rest() {
        for text in ["", "tunnel", "carrier-pigeon node=a route=a/b#0 rev=1/1", "local node=a route=a/b#0 rev=1"] {
            assert_eq!(text.parse::<Via>(), Err(Malformed), "{text}");
        }
    }
}
