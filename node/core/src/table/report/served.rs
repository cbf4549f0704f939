//! Lists the matches that the table serves, from which `meshctl diff` derives requests.

use crate::snapshot::{AccessRules, HostPattern, HttpMatch, Key, Listener, StringMatch, TlsHost, ValueMatch};
use crate::table::route::{CompiledMatch, Value};
use crate::table::{Matched, Table};

/// One match of a rule, for one host on one listener.
#[derive(Debug)]
#[non_exhaustive]
pub struct ServedMatch<'t> {
    /// The Gateway, or the frontend of a Service.
    pub gateway: &'t Key,
    /// The listener.
    pub listener: &'t Listener,
    /// The host.
    pub host: HostPattern,
    /// The path and the other conditions.
    pub conditions: HttpMatch,
    /// The rule.
    pub rule: Matched<'t>,
    /// The access rules of its policies, including those that run as listener filters.
    pub access: Vec<&'t AccessRules>,
}

impl Table {
    /// All matches. Those of one host on one listener are in order of precedence.
    pub fn served_matches(&self) -> Vec<ServedMatch<'_>> {
        let mut gateways: Vec<_> = self.gateways.iter().collect();
        gateways.sort_unstable_by_key(|(key, _)| *key);
        let listeners = gateways.into_iter().flat_map(|(key, of)| of.listeners().map(move |entry| (key, entry)));
        let mut served = Vec::new();
        for (gateway, entry) in listeners {
            for (host, paths) in entry.hosts.sorted() {
                let candidates = if entry.listener.name == TlsHost::PASSTHROUGH {
                    Vec::from_iter(entry.passed_through(&host.to_string()))
                } else {
                    paths.sorted()
                };
                served.extend(candidates.into_iter().map(|candidate| ServedMatch {
                    gateway,
                    listener: &entry.listener,
                    host: host.clone(),
                    conditions: declared(candidate.compiled()),
                    rule: Matched::new(&entry.listener.name, candidate),
                    access: candidate.rule.action.sources().map(|source| &source.details.access).collect(),
                }));
            }
        }
        served
    }
}

fn declared(compiled: &CompiledMatch) -> HttpMatch {
    let named = |name: &str, value: &Value| ValueMatch {
        name: name.to_owned(),
        value: match value {
            Value::Exact(text) => StringMatch::Exact(text.clone()),
            Value::Regex(regex) => StringMatch::Regex(regex.to_string()),
        },
    };
    let rest = compiled.conditions.as_deref();
    HttpMatch {
        path: compiled.path.clone(),
        method: rest.and_then(|rest| rest.method.as_ref()).map(ToString::to_string),
        headers: rest.iter().flat_map(|rest| &rest.headers).map(|(name, value)| named(name.as_str(), value)).collect(),
        query: rest.iter().flat_map(|rest| &rest.query).map(|(name, value)| named(name, value)).collect(),
    }
}
