//! What happens to a request on one side, in a form that does not depend on the objects that declare it.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::local_reply;

use super::clients::Clients;

/// The kinds of facts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Aspect {
    Restriction,
    Backend,
    Target,
    RequestHeader,
    ResponseHeader,
    Setting,
}

/// Named facts about a request. A name may have several values, such as one for each of two address lists.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Facts {
    /// The values of each name.
    pub values: BTreeMap<(Aspect, String), BTreeSet<String>>,
    /// The rules behind the allowed and denied clients, whose text does not show which side admits more.
    pub clients: Clients,
}

impl Facts {
    /// Adds a value, unless it is empty.
    pub fn add(&mut self, aspect: Aspect, name: &str, value: String) {
        if !value.is_empty() {
            self.values.entry((aspect, name.to_owned())).or_default().insert(value);
        }
    }

    /// Adds a restriction.
    pub fn restriction(&mut self, name: &str, value: String) {
        self.add(Aspect::Restriction, name, value);
    }

    /// Adds a setting.
    pub fn setting(&mut self, name: &str, value: String) {
        self.add(Aspect::Setting, name, value);
    }

    /// Adds all values of `other`.
    pub fn merge(&mut self, other: Facts) {
        for (name, values) in other.values {
            self.values.entry(name).or_default().extend(values);
        }
    }

    /// Likewise, with `of OWNER` after each name.
    pub fn merge_named(&mut self, owner: &str, other: Facts) {
        for ((aspect, name), values) in other.values {
            self.values.entry((aspect, format!("{name} of {owner}"))).or_default().extend(values);
        }
    }

    /// Adds the facts of each backend of a rule. A value that not all of them have names its backend.
    pub fn merge_backends(&mut self, backends: &[(String, Facts)]) {
        for (backend, facts) in backends {
            for (name, values) in &facts.values {
                let is_shared = backends.iter().all(|(_, other)| other.values.get(name) == Some(values));
                let spell = |value: &String| if is_shared { value.clone() } else { format!("{value} (for {backend})") };
                self.values.entry(name.clone()).or_default().extend(values.iter().map(spell));
            }
        }
    }
}

/// How a request ends.
#[derive(Clone, Debug, PartialEq)]
pub enum Ending {
    /// It can reach a backend.
    Forwarded,
    /// No listener or no route takes it.
    NoRoute,
    /// It gets a local reply.
    Reply { status: u16, reason: String },
}

impl Ending {
    /// The ending for a local reply.
    pub fn of(status: u16, reason: &str) -> Self {
        if reason == local_reply::no_route().reason {
            return Ending::NoRoute;
        }
        Ending::Reply { status, reason: reason.to_owned() }
    }

    /// The status of the local reply, if there is one.
    pub fn status(&self) -> Option<u16> {
        match self {
            Ending::Forwarded => None,
            Ending::NoRoute => Some(404),
            Ending::Reply { status, .. } => Some(*status),
        }
    }

    /// Whether the rule has no backend that it can forward to.
    pub fn lacks_backend(&self) -> bool {
        [local_reply::BACKEND_INVALID, local_reply::BACKEND_UNTRUSTED, local_reply::NO_BACKEND]
            .iter()
            .any(|reply| self.has_reason(reply.reason))
    }

    /// Whether the reply is due to a mistake in the configuration.
    pub fn is_failure(&self) -> bool {
        self.lacks_backend() || self.has_reason(local_reply::RULE_BROKEN.reason)
    }

    fn has_reason(&self, wanted: &str) -> bool {
        matches!(self, Ending::Reply { reason, .. } if reason == wanted)
    }
}

/// What happens to a request.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// How it ends for a client that passes the restrictions.
    pub ending: Ending,
    /// The rule that serves it.
    pub rule: Option<String>,
    /// Whether an Ingress serves it.
    pub is_ingress: bool,
    /// Whether a listener takes it.
    pub has_listener: bool,
    /// The names of the rate limits' budgets that it counts against.
    pub budgets: Vec<String>,
    /// Everything else.
    pub facts: Facts,
}

/// The name of the fact that lists the backends.
pub const BACKEND: &str = "backend";
/// The name of the fact that has the path and query for the backend.
pub const PATH: &str = "path";
/// The name of the fact that has a redirect's target.
pub const LOCATION: &str = "location";
/// The name of the fact that describes the body of a response.
pub const BODY: &str = "response body";

/// The value of a header that is removed.
pub const REMOVED: &str = "(removed)";

/// The headers that every Ingress sets, with their values.
pub const INGRESS_HEADERS: [(&str, &str); 5] = [
    ("x-real-ip", "$remote_addr"),
    ("x-scheme", "$scheme"),
    ("x-forwarded-scheme", "$scheme"),
    ("x-original-forwarded-for", REMOVED),
    ("x-original-forwarded-host", REMOVED),
];
/// The header that an Ingress sets if its class hides the chain of proxies.
pub const CLIENT_ONLY: (&str, &str) = ("x-forwarded-for", "$remote_addr");
/// The request ID of an Ingress, which a class can turn off.
pub const REQUEST_ID: (&str, &str) = ("x-request-id", "$request_id");

impl Outcome {
    /// An outcome without a rule or facts.
    pub fn new(ending: Ending) -> Self {
        Outcome {
            ending,
            rule: None,
            is_ingress: false,
            has_listener: false,
            budgets: Vec::new(),
            facts: Facts::default(),
        }
    }

    /// The first value of a fact.
    pub fn fact(&self, aspect: Aspect, name: &str) -> Option<&str> {
        self.facts.values.get(&(aspect, name.to_owned()))?.first().map(String::as_str)
    }

    /// The ending as a phrase.
    pub fn summary(&self) -> String {
        let to = |aspect, name| self.fact(aspect, name).map(|to| format!(" to {to}")).unwrap_or_default();
        match &self.ending {
            Ending::Forwarded => format!("forwarded{}", to(Aspect::Backend, BACKEND)),
            Ending::NoRoute => "no route".to_owned(),
            Ending::Reply { status, reason } => format!("{status} {reason}{}", to(Aspect::Target, LOCATION)),
        }
    }
}

/// A share, precisely enough for the smallest weight.
pub fn percent(share: f64) -> String {
    format!("{}%", (share * 1e8).round() / 1e6)
}

/// Spells weighted backends. The weights of equal ones add up.
pub fn shares<'b>(backends: impl Iterator<Item = (&'b str, u32)>) -> String {
    let mut weights: BTreeMap<&str, f64> = BTreeMap::new();
    for (name, weight) in backends.filter(|(_, weight)| *weight > 0) {
        *weights.entry(name).or_default() += f64::from(weight);
    }
    let total: f64 = weights.values().sum();
    let spell = |(name, weight): (&&str, &f64)| match weights.len() {
        1 => (*name).to_owned(),
        _ => format!("{name} {}", percent(weight / total)),
    };
    Vec::from_iter(weights.iter().map(spell)).join(", ")
}
