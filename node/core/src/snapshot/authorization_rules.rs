//! The rules of an AuthorizationPolicy in full. The released [`AuthorizationRule`] lacks DENY, negation and headers.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::request_match::{Readings, RequestMatch};
use super::{AuthorizationRule, AuthorizationSource, Key};
use crate::sanitize::Cidr;

/// The action and the rules of one policy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuthorizationRules {
    /// Whether matching traffic is denied. Such a policy has no effect on other traffic.
    pub denies: bool,
    /// Traffic matches if any rule does.
    pub rules: Vec<TrafficRule>,
    /// The Gateways that an invalid DENY names beside pods. It applies to them too.
    pub further_gateways: Vec<String>,
    /// The IngressClasses that the policy targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub classes: Vec<String>,
}

/// One rule. All of its conditions must match, so the default matches everything.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TrafficRule {
    /// One must match; `None` is any client.
    pub sources: Option<Vec<SourceMatch>>,
    /// None may match.
    pub not_sources: Vec<SourceMatch>,
    /// Ports of the pod, or of the Gateway's listener; empty is all.
    pub ports: Vec<u16>,
    /// The ports that are left out.
    pub not_ports: Vec<u16>,
    /// Conditions on HTTP requests.
    #[serde(serialize_with = "serialize_shared", deserialize_with = "deserialize_shared")]
    pub http: Option<Arc<RequestMatch>>,
    /// The address of a Gateway's client must be in one of these ranges; empty is any address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<Cidr>,
    /// The ranges that are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_clients: Vec<Cidr>,
    /// It is a DENY for all HTTP listeners of a Gateway, which leaves the other listeners alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_for_http_listeners: bool,
}

fn serialize_shared<S: Serializer>(http: &Option<Arc<RequestMatch>>, out: S) -> Result<S::Ok, S::Error> {
    http.as_deref().serialize(out)
}

fn deserialize_shared<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Arc<RequestMatch>>, D::Error> {
    Ok(Option::deserialize(input)?.map(Arc::new))
}

/// Service accounts or Gateways.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SourceMatch {
    /// Whether it names Gateways. That of an IngressClass has the empty namespace.
    pub is_gateway: bool,
    /// `None` is all.
    pub namespace: Option<String>,
    /// `None` is all.
    pub name: Option<String>,
}

/// Who sends traffic.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Principal<'a> {
    Account {
        namespace: &'a str,
        name: &'a str,
    },
    Gateway(&'a Key),
    /// A pod that is not known yet, and so may have any service account.
    UnknownPod,
    /// A node, or a client of a Gateway whose address is not known. It is denied if some address would be.
    Anonymous,
    /// A client of a Gateway.
    Address(IpAddr),
    /// A client of a Gateway that no condition on addresses denies, for `meshctl explain`.
    FavorableAddress,
}

impl SourceMatch {
    /// A source from its parts.
    pub fn new(is_gateway: bool, namespace: Option<String>, name: Option<String>) -> Self {
        SourceMatch { is_gateway, namespace, name }
    }

    /// Whether it names this Gateway or IngressClass.
    pub fn names_gateway(&self, gateway: &Key) -> bool {
        let is_class = gateway.namespace.is_empty();
        self.is_gateway && (!is_class || self.namespace.is_some()) && self.names(&gateway.namespace, &gateway.name)
    }

    fn names(&self, namespace: &str, name: &str) -> bool {
        self.namespace.as_deref().is_none_or(|own| own == namespace)
            && self.name.as_deref().is_none_or(|own| own == name)
    }

    fn matches(&self, principal: Principal<'_>, which: Readings) -> bool {
        match principal {
            Principal::Account { namespace, name } => !self.is_gateway && self.names(namespace, name),
            Principal::Gateway(gateway) => self.names_gateway(gateway),
            Principal::UnknownPod => !self.is_gateway && which == Readings::Any,
            Principal::Anonymous | Principal::Address(_) | Principal::FavorableAddress => false,
        }
    }

    /// Stands for a kind of source that this version does not know. No namespace can have its name, so it names nobody.
    fn unknown() -> Self {
        SourceMatch::new(false, Some("(unknown)".to_owned()), None)
    }

    fn released(&self) -> Option<AuthorizationSource> {
        if *self == SourceMatch::unknown() {
            return Some(AuthorizationSource::Unknown);
        }
        let source = if self.is_gateway { AuthorizationSource::Gateway } else { AuthorizationSource::ServiceAccount };
        Some(source(self.namespace.clone()?, self.name.clone()))
    }
}

impl TrafficRule {
    /// Whether it has a condition on the client's address.
    pub(crate) fn reads_address(&self) -> bool {
        !self.clients.is_empty() || !self.not_clients.is_empty()
    }

    /// Whether it applies on a port.
    pub fn has_port(&self, port: u16) -> bool {
        (self.ports.is_empty() || self.ports.contains(&port)) && !self.not_ports.contains(&port)
    }

    fn matches_address(&self, principal: Principal<'_>, which: Readings) -> bool {
        match principal {
            _ if !self.reads_address() => true,
            Principal::Address(client) => {
                let is_among = |ranges: &[Cidr]| ranges.iter().any(|range| range.contains(client));
                (self.clients.is_empty() || is_among(&self.clients)) && !is_among(&self.not_clients)
            }
            Principal::FavorableAddress => which == Readings::All,
            _ => which == Readings::Any,
        }
    }

    fn matches(&self, principal: Principal<'_>, port: u16, which: Readings) -> bool {
        self.has_port(port)
            && self.matches_address(principal, which)
            && self.sources.as_ref().is_none_or(|any| any.iter().any(|source| source.matches(principal, which)))
            && !self.not_sources.iter().any(|source| source.matches(principal, which.negated()))
    }

    fn released(&self) -> Option<AuthorizationRule> {
        let released = AuthorizationRule {
            sources: self.sources.as_ref().map(|all| all.iter().filter_map(SourceMatch::released).collect()),
            ports: self.ports.clone(),
            http: self.http.as_deref().and_then(RequestMatch::released).map(Arc::new),
        };
        (TrafficRule::from(&released) == *self).then_some(released)
    }
}

impl From<&AuthorizationRule> for TrafficRule {
    fn from(AuthorizationRule { sources, ports, http }: &AuthorizationRule) -> Self {
        let source = |source: &AuthorizationSource| match source.clone() {
            AuthorizationSource::ServiceAccount(namespace, name) => SourceMatch::new(false, Some(namespace), name),
            AuthorizationSource::Gateway(namespace, name) => SourceMatch::new(true, Some(namespace), name),
            AuthorizationSource::Unknown => SourceMatch::unknown(),
        };
        TrafficRule {
            sources: sources.as_ref().map(|all| all.iter().map(source).collect()),
            ports: ports.clone(),
            http: http.as_deref().map(|http| Arc::new(http.into())),
            ..TrafficRule::default()
        }
    }
}

impl AuthorizationRules {
    /// A policy from its parts.
    pub fn new(denies: bool, rules: Vec<TrafficRule>) -> Self {
        AuthorizationRules { denies, rules, ..AuthorizationRules::default() }
    }

    /// Whether a peer needs [`EDGE_CONDITIONS`](super::feature::EDGE_CONDITIONS) to enforce the rules.
    pub(crate) fn have_edge_conditions(&self) -> bool {
        let has_one = |rule: &TrafficRule| {
            rule.reads_address()
                || rule.is_for_http_listeners
                || rule.http.as_deref().is_some_and(RequestMatch::reads_host)
        };
        !self.classes.is_empty() || self.rules.iter().any(has_one)
    }

    /// The same rules in the released form, if that can have them.
    pub fn released(&self) -> Option<Vec<AuthorizationRule>> {
        if self.denies || !self.further_gateways.is_empty() || !self.classes.is_empty() {
            return None;
        }
        self.rules.iter().map(TrafficRule::released).collect()
    }

    /// The rules that match a connection, apart from their conditions on requests.
    pub(crate) fn matching(&self, principal: Principal<'_>, port: u16) -> impl Iterator<Item = &TrafficRule> {
        let which = if self.denies { Readings::Any } else { Readings::All };
        self.rules.iter().filter(move |rule| rule.matches(principal, port, which))
    }
}
