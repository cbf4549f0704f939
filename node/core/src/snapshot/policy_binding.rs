//! The attachment of a RoutePolicy to a listener, a route or a rule.

use super::Key;

/// Applies a policy to a listener, a route or a rule. A peer that lacks the policy's resource responds with 500.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PolicyBinding {
    /// The key of the [`RoutePolicy`](crate::resource::RoutePolicy).
    pub policy: Key,
    /// What it is attached to.
    pub scope: PolicyScope,
}

/// What a policy is attached to, from the least to the most specific.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum PolicyScope {
    /// The default in the GatewayParameters of a class or a Gateway.
    Default,
    /// A Gateway.
    Gateway,
    /// A ListenerSet.
    ListenerSet,
    /// One listener.
    Listener,
    /// A route or an Ingress.
    Route,
    /// The rule of a route with this index.
    Rule(u32),
}

/// The default policy of a GatewayClass or IngressClass.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClassDefault {
    /// The class, as `Kind/name`.
    pub class: String,
    /// The name of its GatewayParameters, which are in the policy's namespace.
    pub parameters: String,
    /// The policy.
    pub policy: Key,
}

impl ClassDefault {
    /// An entry from its parts.
    pub fn new(class: String, parameters: String, policy: Key) -> Self {
        ClassDefault { class, parameters, policy }
    }
}
