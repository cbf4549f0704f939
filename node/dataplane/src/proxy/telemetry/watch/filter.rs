//! The conditions of a tap: parsing them, and testing traffic against them without allocating.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use meshgate_core::sanitize::Cidr;
use meshgate_core::table::Table;
use meshgate_core::traffic_filter::{OutcomeFilter, status_range};
use meshgate_proto::admin as pb;

use super::observation::Observation;
use crate::proxy::origin::is_captured;

/// The most bytes in one condition. A longer path could never match, because a tap keeps no more of it.
const MAX_CONDITION: usize = 1_024;

/// A valid `TrafficFilter`, without its `node`. The default matches everything.
#[derive(Clone, Debug, Default)]
pub struct TapFilter {
    /// The node that asks.
    viewer: Option<String>,
    status: Option<RangeInclusive<u16>>,
    namespace: Option<String>,
    /// The route's namespace, if it is given, and its name.
    route: Option<(Option<String>, String)>,
    route_kind: Option<String>,
    rule: Option<usize>,
    /// The Gateway's namespace and name.
    gateway: Option<(String, String)>,
    host: Option<Host>,
    path: Option<String>,
    source: Option<Party>,
    destination: Option<Party>,
    outcome: Option<OutcomeFilter>,
}

#[derive(Clone, Debug)]
enum Host {
    Exact(String),
    /// With its leading dot.
    Suffix(String),
}

/// A source or destination.
#[derive(Clone, Debug)]
enum Party {
    Range(Cidr),
    /// A namespace, or one pod, service account or Service in it.
    Named {
        namespace: String,
        name: Option<String>,
    },
}

impl TapFilter {
    /// Validates a filter.
    ///
    /// # Errors
    /// Returns a message for the user that names the invalid condition and its valid forms.
    pub fn parse(filter: &pb::TrafficFilter) -> Result<Self, String> {
        let parties = "an IP address, a CIDR range, NAMESPACE or NAMESPACE/NAME";
        let path = |path: &str| (path.starts_with('/') && !path.contains('?')).then(|| path.to_owned());
        let namespace = |name: &str| (!name.contains('/')).then(|| name.to_owned());
        let gateway =
            |text: &str| text.split_once('/').map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
        Ok(TapFilter {
            viewer: None,
            outcome: None,
            route_kind: condition("route kind", &filter.route_kind, |kind| Some(kind.to_owned()), "a kind")?,
            rule: filter.rule.map(|rule| rule as usize),
            gateway: condition("gateway", &filter.gateway, gateway, "NAMESPACE/NAME")?,
            status: condition("status", &filter.status, status_range, "a code such as 503 or a class such as 5xx")?,
            namespace: condition("namespace", &filter.namespace, namespace, "a name without a slash")?,
            route: condition("route", &filter.route, route, "NAME or NAMESPACE/NAME")?,
            host: condition("host", &filter.host, host, "a name without a port, such as example.com or *.example.com")?,
            path: condition("path", &filter.path, path, "a prefix that starts with / and has no query")?,
            source: condition("source", &filter.source, party, parties)?,
            destination: condition("destination", &filter.destination, party, parties)?,
        })
    }

    /// Adds a filter in the syntax of the access log's, unless `text` is empty.
    ///
    /// # Errors
    /// Returns a message for the user that names the invalid condition.
    pub fn with_outcome(self, text: &str) -> Result<Self, String> {
        Ok(TapFilter { outcome: (!text.is_empty()).then(|| text.parse()).transpose()?, ..self })
    }

    /// Leaves out the traffic of Gateways that the viewer's node does not serve.
    #[must_use]
    pub fn for_viewer(self, node: &str) -> Self {
        TapFilter { viewer: Some(node.to_owned()), ..self }
    }

    /// Whether all conditions hold. The cheapest are tested first.
    pub(super) fn matches(&self, seen: &Observation<'_>, table: &Table) -> bool {
        let is_in = |namespace: &String| seen.route().is_some_and(|route| *route.namespace == **namespace);
        let is_route = |(namespace, name): &(Option<String>, String)| {
            seen.route().is_some_and(|route| *route.name == **name) && namespace.as_ref().is_none_or(is_in)
        };
        let is_gateway = |(namespace, name): &(String, String)| {
            !is_captured(seen.gateway) && *seen.gateway.namespace == **namespace && *seen.gateway.name == **name
        };
        self.status.as_ref().is_none_or(|range| range.contains(&seen.status))
            && self.namespace.as_deref().is_none_or(|namespace| seen.namespace() == Some(namespace))
            && self.route.as_ref().is_none_or(is_route)
            && self.route_kind.as_ref().is_none_or(|kind| seen.route().is_some_and(|route| route.kind.name() == kind))
            && self.rule.is_none_or(|index| seen.rule.is_some_and(|rule| rule.matched().rule() == index))
            && self.gateway.as_ref().is_none_or(is_gateway)
            && self.viewer.as_ref().is_none_or(|node| table.is_served_by(seen.gateway, node))
            && self.host.as_ref().is_none_or(|host| host.matches(seen.host))
            && self.path.as_ref().is_none_or(|prefix| seen.path.starts_with(prefix.as_str()))
            && self.source.as_ref().is_none_or(|source| source.has_address(seen.client, table))
            && self.destination.as_ref().is_none_or(|destination| destination.is_destination(seen, table))
            && self.outcome.as_ref().is_none_or(|filter| filter.matches(&seen.outcome(), rand::random))
    }
}

/// Parses one condition. An empty one is `None`.
fn condition<T>(field: &str, text: &str, parse: impl Fn(&str) -> Option<T>, forms: &str) -> Result<Option<T>, String> {
    match text.len() {
        0 => Ok(None),
        1..=MAX_CONDITION => parse(text).map(Some).ok_or_else(|| format!("invalid {field} {text:?}: expected {forms}")),
        _ => Err(format!("invalid {field}: longer than {MAX_CONDITION} bytes")),
    }
}

/// Splits `first` or `first/second`. No part may be empty.
fn split(text: &str) -> Option<(String, Option<String>)> {
    let Some((first, second)) = text.split_once('/') else { return Some((text.to_owned(), None)) };
    let valid = !first.is_empty() && !second.is_empty() && !second.contains('/');
    valid.then(|| (first.to_owned(), Some(second.to_owned())))
}

fn route(text: &str) -> Option<(Option<String>, String)> {
    Some(match split(text)? {
        (namespace, Some(name)) => (Some(namespace), name),
        (name, None) => (None, name),
    })
}

fn host(text: &str) -> Option<Host> {
    let text = text.strip_suffix('.').unwrap_or(text);
    let suffix = text.strip_prefix('*').filter(|suffix| suffix.starts_with('.'));
    let name = suffix.unwrap_or(text);
    let is_ipv6 = name.starts_with('[') && name.ends_with(']');
    let valid = !name.is_empty() && !name.contains(['*', '/', ' ']) && (is_ipv6 || !name.contains(':'));
    valid.then(|| if suffix.is_some() { Host::Suffix(name.to_owned()) } else { Host::Exact(name.to_owned()) })
}

fn party(text: &str) -> Option<Party> {
    if let Ok(range) = text.parse() {
        return Some(Party::Range(range));
    }
    let (namespace, name) = split(text)?;
    // No namespace has a dot and no name has a colon, so this is a mistyped address.
    (!namespace.contains('.') && !text.contains(':')).then_some(Party::Named { namespace, name })
}

impl Host {
    /// A server name may have any case.
    fn matches(&self, host: &str) -> bool {
        match self {
            Host::Exact(name) => host.eq_ignore_ascii_case(name),
            Host::Suffix(suffix) => {
                let end = host.len().checked_sub(suffix.len()).and_then(|start| host.get(start..));
                end.is_some_and(|end| end.eq_ignore_ascii_case(suffix))
            }
        }
    }
}

impl Party {
    /// Whether it names this namespace, or one of `names` in it.
    fn names(&self, in_namespace: &str, names: [&str; 2]) -> bool {
        let Party::Named { namespace, name } = self else { return false };
        namespace == in_namespace && name.as_deref().is_none_or(|name| names.contains(&name))
    }

    fn has_address(&self, address: IpAddr, table: &Table) -> bool {
        match self {
            Party::Range(range) => range.contains(address),
            Party::Named { .. } => table
                .workload(address)
                .is_some_and(|(pod, workload)| self.names(&pod.namespace, [&*pod.name, &*workload.service_account])),
        }
    }

    /// An endpoint knows its pod's name even if the pod is not published.
    fn is_destination(&self, seen: &Observation<'_>, table: &Table) -> bool {
        let pod = seen.endpoint_pod.unwrap_or_default();
        seen.service().is_some_and(|service| self.names(&service.namespace, [&*service.name, pod]))
            || seen.endpoint.is_some_and(|endpoint| self.has_address(endpoint.ip(), table))
    }
}
