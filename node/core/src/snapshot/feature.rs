//! The table of features: what one version of a peer can do and another cannot. Numbers are never reused.
//!
//! A resource lists the features that its reader must not ignore (see [`Route::needs`](crate::resource::Route::needs)), and each
//! peer announces those that it supports in gossip.

macro_rules! features {
    ($($(#[$doc:meta])* $vis:vis $name:ident = $number:literal;)*) => {
        $($(#[$doc])* $vis const $name: u32 = $number;)*

        /// The features of this version.
        pub const SUPPORTED: &[u32] = &[$($name),*];
    };
}

features! {
    /// TLS to the pods behind a Service's port.
    pub BACKEND_TLS = 16;
    /// Session persistence of a route's rule.
    pub SESSION_PERSISTENCE = 17;
    /// PROXY protocol headers to the pods behind a Service's port.
    pub PROXY_PROTOCOL = 18;
    /// TLS, TCP and UDP listeners.
    pub LAYER4 = 20;
    /// TLS hosts as resources of their own.
    pub TLS_HOSTS = 21;
    /// A Gateway's own PROXY protocol setting.
    pub CLIENT_PROXY_PROTOCOL = 22;
    /// The `Client-Cert` headers of a Gateway. A peer that ignored the setting would let clients forge them.
    pub CLIENT_CERT = 40;
    /// The traffic settings of the route's Gateway.
    pub TRAFFIC_SETTINGS = 50;
    /// The restrictions of RoutePolicies, and listener filters.
    pub ROUTE_POLICIES = 60;
    /// Calls from the proxies of other peers.
    pub PEER_CALLS = 61;
    /// Admin calls from other peers about the peer's own node.
    pub NODE_REPORTS = 62;
    /// Reports of the node's pods before the kubelet has published them.
    pub SANDBOXES = 63;
    /// A RoutePolicy's `externalAuth` and `maxConcurrentRequests`, and its [binding access rules](super::AccessRules::are_binding).
    pub ACCESS_RULES = 64;
    /// The `trustedHops` of the route's Gateway.
    pub TRUSTED_HOPS = 65;
    /// Gossip with neighbors only.
    pub NEIGHBORS = 66;
    /// Requests of enrolled clients leave from the client if a [policy of the pod network](super::ForeignPolicy) applies.
    pub FOREIGN_POLICIES = 67;
    /// The [binding settings](crate::resource::PolicySettings::are_binding) of a RoutePolicy.
    pub BINDING_SETTINGS = 68;
    /// DENY and the other [rules](super::AuthorizationRules) that released AuthorizationPolicies lack.
    pub AUTHORIZATION_RULES = 69;
    /// NetworkPolicies for the traffic of the route's Gateway.
    pub NETWORK_IDENTITY = 70;
    /// The `nodeSelector` of the route's Gateway, and generations of sealing keys.
    pub NODE_SETS = 71;
    /// Refusing the certificates of [removed nodes](super::RemovedNode).
    pub REMOVED_NODES = 75;
    /// In an AuthorizationPolicy: hosts, client addresses, a DENY for all HTTP listeners, and IngressClasses as targets.
    pub EDGE_CONDITIONS = 76;
    /// The revocation lists of the CAs by which the route's listener verifies clients.
    pub LISTENER_REVOCATIONS = 77;
    /// The [filter](crate::traffic_filter) of a tap that another peer opens.
    pub TAP_OUTCOME_FILTER = 78;
    /// The endpoint pickers of a route's InferencePools.
    pub(crate) ENDPOINT_PICKERS = 79;
    /// ClusterNetworkPolicies.
    pub CLUSTER_NETWORK_POLICIES = 80;
    /// EgressPolicies.
    pub EGRESS_POLICIES = 81;
    /// A RoutePolicy's `https.redirect` and `defaultMaxBodySize`.
    pub RESTRICTING_DEFAULTS = 82;
}

/// Whether a policy with these needs cannot be enforced on connections. Settings do not apply to those.
pub(crate) fn needs_http<'a>(needs: impl IntoIterator<Item = &'a u32>) -> bool {
    needs.into_iter().any(|need| ![BINDING_SETTINGS, RESTRICTING_DEFAULTS].contains(need))
}

/// A number that no version supports.
pub(crate) const UNSUPPORTED: u32 = u32::MAX;

#[cfg(test)]
mod tests {
    #[test]
    fn no_number_is_used_twice() {
        assert!(super::SUPPORTED.is_sorted_by(|a, b| a < b));
    }
}
