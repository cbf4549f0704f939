//! The hosts that an IngressClass serves over TLS. There may be tens of thousands, so each is a separate resource.

use super::{HostPattern, Key, Kind, Listener, ListenerPolicies, Protocol, TlsVersions};

/// A host from an Ingress's `spec.tls`. Its key has the namespace that provides the certificates, and the name
/// `CLASS/HOST`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsHost {
    /// Keys of the [`Certificate`](super::Certificate)s that are offered for it, in order.
    pub certificates: Vec<Key>,
}

impl TlsHost {
    /// The name of [`TlsHost::listener`].
    pub const LISTENER: &str = "https";

    /// The listener to which an Ingress attaches the hosts whose TLS ends at its pods. No Gateway declares it: a peer
    /// adds it to the HTTPS port of each class, and an older peer ignores the attachment and terminates TLS.
    pub const PASSTHROUGH: &str = "ssl_passthrough";

    /// The listener of a class's Gateway that has the routes of all its TLS hosts.
    pub fn listener() -> Listener {
        Listener {
            name: Self::LISTENER.to_owned(),
            port: 443,
            protocol: Protocol::Https,
            hostname: HostPattern::Any,
            certificates: Vec::new(),
            versions: TlsVersions::default(),
            clients: None,
            policies: ListenerPolicies::default(),
        }
    }

    /// The key of a host of a class's Gateway.
    pub fn key(gateway: &Key, namespace: &str, host: &HostPattern) -> Key {
        Key::new(Kind::TlsHost, namespace, &format!("{}/{host}", gateway.name))
    }

    /// Parses a key into its Gateway and host; `None` if the name has another format.
    pub fn place(key: &Key) -> Option<(Key, HostPattern)> {
        let (class, host) = key.name.split_once('/')?;
        Some((Key::new(Kind::Gateway, "", class), HostPattern::of_ingress(host)))
    }
}
