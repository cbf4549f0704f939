//! The features of the peers that announce no list of them: 0.2.0 and earlier. They have two booleans instead.

use meshgate_core::snapshot::feature;

use super::metadata::NodeMetadata;

/// Whether a peer has one of the features of 0.2.0. Returns `None` for a later feature, which the peer must list.
pub(super) fn supports(metadata: &NodeMetadata, feature: u32) -> Option<bool> {
    match feature {
        feature::BACKEND_TLS | feature::SESSION_PERSISTENCE | feature::PROXY_PROTOCOL | feature::LAYER4 => Some(true),
        feature::TLS_HOSTS => Some(metadata.tls_hosts),
        // 0.2.0 added all of these.
        feature::CLIENT_PROXY_PROTOCOL
        | feature::CLIENT_CERT
        | feature::TRAFFIC_SETTINGS
        | feature::ROUTE_POLICIES
        | feature::PEER_CALLS
        | feature::NODE_REPORTS => Some(metadata.peer_calls),
        _ => None,
    }
}
