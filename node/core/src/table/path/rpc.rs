//! The index of one host's gRPC matches.

use super::Candidate;
use super::list::List;
use super::many::take_from;
use crate::snapshot::{PathMatch, StringMatch};
use crate::table::rpc::names;
use crate::table::shared::SharedMap;
use crate::table::{RequestHead, Text};

/// Matches with an exact service name are looked up by hash; all others are tried in order.
#[derive(Clone, Debug, Default)]
pub(super) struct RpcIndex {
    services: SharedMap<Text, List>,
    others: List,
}

impl RpcIndex {
    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty() && self.others.is_empty()
    }

    pub(super) fn add(&mut self, candidate: Candidate) {
        match named(&candidate) {
            Some(service) => {
                let service = Text::new(service);
                if let Some(list) = self.services.get_or_default(&service) {
                    list.put(candidate);
                }
            }
            None => _ = self.others.put(candidate),
        }
    }

    /// Removes a candidate if it is present.
    pub(super) fn remove(&mut self, candidate: &Candidate) {
        match named(candidate) {
            Some(service) => {
                take_from(&mut self.services, service, candidate);
            }
            None => _ = self.others.take(candidate),
        }
    }

    /// The highest-precedence match. A match with an exact service name precedes all others.
    pub(super) fn find(&self, head: &RequestHead<'_>) -> Option<&Candidate> {
        let (service, method) = names(head.path)?;
        let holds = |c: &&Candidate| c.compiled().rpc_matches(service, method) && c.conditions_match(head);
        let named = self.services.get(service).and_then(|list| list.iter().find(holds));
        named.or_else(|| self.others.iter().find(holds))
    }

    pub(super) fn candidates(&self) -> impl Iterator<Item = &Candidate> {
        self.services.values().chain([&self.others]).flat_map(|list| list.iter())
    }
}

/// The candidate's exact service name, if it has one.
fn named(candidate: &Candidate) -> Option<&str> {
    let PathMatch::Rpc(rpc) = &candidate.compiled().path else { return None };
    match &rpc.service {
        Some(StringMatch::Exact(service)) => Some(service),
        _ => None,
    }
}
