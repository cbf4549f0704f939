//! Compares the clients that the AuthorizationPolicies of a Gateway admit for one request or connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshgate_core::snapshot::TrafficRule;

use super::containment::{covers_each, covers_traffic};
use crate::output::diff::ChangeKind;

/// The name of the fact that lists the conditions of ALLOW rules on the client.
pub const ALLOWED: &str = "allowed clients";
/// The name of the fact that lists the conditions of DENY rules on the client.
pub const DENIED: &str = "denied clients";

/// The rules that apply to a request or connection, with only their conditions on the client's address and headers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Clients {
    /// The ALLOW rules. There are none if any client is allowed.
    pub allowed: Vec<Arc<TrafficRule>>,
    /// The DENY rules.
    pub denied: Vec<Arc<TrafficRule>>,
    /// For each header that the rules read, whether meshgate replaces the client's value.
    is_verified: BTreeMap<String, bool>,
}

impl Clients {
    /// Records which of the headers that the rules read are verified.
    pub fn note_headers(&mut self, is_verified: impl Fn(&str) -> bool) {
        let requests = self.allowed.iter().chain(&self.denied).filter_map(|rule| rule.http.as_deref());
        let headers = requests.flat_map(|http| http.headers.iter().chain(&http.not_headers));
        self.is_verified = headers.map(|header| (header.name.clone(), is_verified(&header.name))).collect();
    }

    /// The headers that are verified on this side, and for which the rules of `other` read the client's value.
    pub fn forgeable_in<'c>(&'c self, other: &'c Clients) -> impl Iterator<Item = &'c str> {
        let verified = self.is_verified.iter().filter(|(_, is_verified)| **is_verified).map(|(name, _)| name.as_str());
        verified.filter(|name| other.is_verified.get(*name) == Some(&false))
    }

    /// Whether a change of the fact with this name admits further clients, or only refuses further ones. Returns `None`
    /// if it does neither, or if the fact is not about clients.
    pub fn change_to(&self, after: &Clients, fact: &str) -> Option<ChangeKind> {
        let admits_more = |old: &Clients, new: &Clients| match fact {
            ALLOWED => !covers(&old.allowed, &new.allowed),
            DENIED => !covers(&new.denied, &old.denied),
            _ => false,
        };
        if admits_more(self, after) {
            return Some(ChangeKind::LostRestriction);
        }
        admits_more(after, self).then_some(ChangeKind::AddedRestriction)
    }
}

fn covers(wide: &[Arc<TrafficRule>], narrow: &[Arc<TrafficRule>]) -> bool {
    covers_each(wide, narrow, |wide, narrow| covers_traffic(wide, narrow))
}
