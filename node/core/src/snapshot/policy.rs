//! NetworkPolicies and AuthorizationPolicies in the form that peers evaluate ([`crate::table::Table::authorize`]).

use std::sync::Arc;

use super::{LabelSelector, Transport};
use crate::sanitize::Cidr;

/// A NetworkPolicy (`networking.k8s.io/v1`). Its namespace is that of its key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NetworkPolicy {
    /// `podSelector`: the pods in its namespace that it applies to.
    pub pods: LabelSelector,
    /// The allowed inbound connections; `None` if `policyTypes` does not include ingress.
    pub ingress: Option<Vec<NetworkRule>>,
    /// The allowed outbound connections; `None` if `policyTypes` does not include egress.
    pub egress: Option<Vec<NetworkRule>>,
    /// Audit mode: peers report what the policy would deny, and do not enforce it.
    pub audit: bool,
}

/// A rule of a NetworkPolicy: allows connections between its pods and any of `peers` on any of `ports`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NetworkRule {
    /// `from` or `to`; empty matches all peers.
    pub peers: Vec<NetworkPeer>,
    /// Ports of the destination pod, not of a Service; empty matches all.
    pub ports: Vec<NetworkPort>,
}

/// The other end of a connection in a NetworkPolicy rule.
#[derive(Clone, Debug, PartialEq)]
pub enum NetworkPeer {
    /// Pods.
    Pods {
        /// `namespaceSelector`; `None`: those of the policy's own namespace.
        namespaces: Option<LabelSelector>,
        /// `podSelector`.
        pods: LabelSelector,
    },
    /// `ipBlock`.
    Addresses {
        /// `cidr`.
        range: Cidr,
        /// `except`.
        except: Vec<Cidr>,
    },
    /// A kind of peer that this version does not know. It matches nothing.
    Unknown,
}

/// Ports of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetworkPort {
    /// An inclusive range of port numbers.
    Numbers(Transport, u16, u16),
    /// The port of this name, whatever its number is on each pod.
    Named(Transport, String),
    /// A port of an unsupported (SCTP) or unknown transport. It matches nothing.
    Unknown,
}

/// The target of an AuthorizationPolicy, in the policy's own namespace.
#[derive(Clone, Debug, PartialEq)]
pub enum AuthorizationTarget {
    /// Pods.
    Pods(LabelSelector),
    /// Gateways, by name.
    Gateways(Vec<String>),
}

/// A rule of an AuthorizationPolicy. All of its conditions must match.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AuthorizationRule {
    /// The allowed sources; `None` allows any source.
    pub sources: Option<Vec<AuthorizationSource>>,
    /// Ports of the pod, or of the Gateway's listener; empty matches all.
    pub ports: Vec<u16>,
    /// Conditions on HTTP requests; `None` allows any traffic, including non-HTTP.
    pub http: Option<Arc<HttpAttributes>>,
}

/// A source of traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthorizationSource {
    /// Pods with this namespace and service account; `None` matches any account.
    ServiceAccount(String, Option<String>),
    /// Traffic through the Gateway with this namespace and name; `None` matches any name.
    Gateway(String, Option<String>),
    /// A kind of source that this version does not know. It matches nothing.
    Unknown,
}

/// Conditions on an HTTP request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpAttributes {
    /// The allowed methods; empty allows all.
    pub methods: Vec<String>,
    /// The allowed paths, normalised like request paths ([`crate::sanitize`]); empty allows all.
    pub paths: Vec<PathRange>,
}

/// A set of paths.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum PathRange {
    /// Exactly this path.
    Exact(String),
    /// This path and those below it, compared by whole segments.
    Prefix(String),
    /// A kind of match that this version does not know. It matches nothing.
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_where_a_segment_does() {
        let cases = [
            ("/", "/", true),
            ("/", "/a/b", true),
            ("/a", "/a", true),
            ("/a", "/a/", true),
            ("/a/", "/a", true),
            ("/a/", "/a/b", true),
            ("/a", "/ab", false),
            ("/a/b", "/a", false),
            ("/a", "/a/b%2F..%2Fc", true),
            ("/a", "/a/..%2Fc", false),
            ("/a", "/a/..;/c", false),
            ("/a", "/a/b%5C..%5C..%5Cc", false),
        ];
        for (prefix, path, expected) in cases {
            let http = HttpAttributes { methods: vec!["GET".into()], paths: vec![PathRange::Prefix(prefix.into())] };
            assert_eq!(http.hold_for("GET", path), expected, "{path} below {prefix}");
            assert!(!http.hold_for("POST", path));
        }
        let exact = HttpAttributes { methods: vec![], paths: vec![PathRange::Exact("/a".into()), PathRange::Unknown] };
        assert!(exact.hold_for("PUT", "/a") && !exact.hold_for("PUT", "/a/"));
    }
}
