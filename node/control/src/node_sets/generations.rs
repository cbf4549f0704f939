//! Moves the mesh to the generation of sealing keys that the operator asks for.
//!
//! The new keys first only open, so that every gateway has them before any seals with them. They are not published while
//! a node drains that had left its set before the request, because the request may be meant to shut that node out.

use std::time::{Duration, Instant};

use meshgate_api::parse_duration;
use meshgate_core::compile::codes;
use meshgate_core::object::Finding;
use meshgate_core::snapshot::KeyGenerations;
use tracing::{info, warn};

use super::key_source::SealingKeySource;
use crate::ready_since::now as unix_time;

/// The shortest time for which new keys only open. It covers the gateways that the leader does not know yet.
const DISTRIBUTION_TIME: Duration = Duration::from_secs(3);
/// The longest such time. A compromised node must not be able to keep its keys in use by reporting that it lacks the new ones.
const MAX_DISTRIBUTION_TIME: Duration = Duration::from_secs(60);
/// The most earlier generations that still open. An invalid cookie is tried with each.
const MAX_RETIRED: usize = 4;
/// The most replaced generations whose names are refused.
const MAX_REPLACED: usize = 256;
const MAX_NAME_BYTES: usize = 63;

struct Request<'a> {
    name: &'a str,
    grace: Duration,
}

fn parse(text: &str) -> Option<Request<'_>> {
    let (name, grace) = text.split_once(",grace=").unwrap_or((text, "0s"));
    let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:+".contains(&byte));
    is_valid.then_some(Request { name, grace: parse_duration(grace)? })
}

/// The generation that will seal next.
struct Next {
    name: String,
    not_before: Instant,
    published_at: Option<Instant>,
}

pub(super) struct Generations {
    source: Option<SealingKeySource>,
    began: Instant,
    /// The text of the request that was last acted on.
    seen: String,
    next: Option<Next>,
    pub state: KeyGenerations,
}

impl Generations {
    /// `published` is `None` in a mesh without any snapshot, which starts with the requested generation.
    pub(super) fn resume(source: Option<SealingKeySource>, published: Option<KeyGenerations>) -> Self {
        let state = published.unwrap_or_else(|| {
            let text = source.as_ref().and_then(SealingKeySource::requested).map(|it| it.text).unwrap_or_default();
            let mut state = KeyGenerations::default();
            state.current = parse(&text).map(|request| request.name.to_owned()).unwrap_or_default();
            state
        });
        Generations { source, began: Instant::now(), seen: String::new(), next: None, state }
    }

    /// A request from before this term may be older than what the previous leader published, so it is ignored.
    fn requested(&self) -> String {
        let requested = self.source.as_ref().and_then(SealingKeySource::requested);
        requested.filter(|it| it.read_at >= self.began).map(|it| it.text).unwrap_or_default()
    }

    /// Whether [`Self::update`] may have something to do.
    pub(super) fn is_changing(&self) -> bool {
        self.next.is_some()
            || self.requested() != self.seen
            || self.state.retired.values().any(|end| *end <= unix_time())
    }

    /// Whether the mesh has left its first generation, or is about to.
    pub(super) fn has_rotated(&self) -> bool {
        self.next.is_some() || !self.state.current.is_empty()
    }

    /// Takes the next step. `drained_at` is when all former members will have stopped serving. `slow_gateway` names
    /// a gateway that lacks some of the published keys.
    pub(super) fn update(&mut self, drained_at: Option<Instant>, slow_gateway: impl FnOnce() -> Option<String>) {
        let text = self.requested();
        let request = parse(&text).filter(|request| !self.is_replaced(request));
        self.next.take_if(|next| request.as_ref().is_none_or(|request| request.name != next.name));
        if let Some(Request { name, grace }) = request {
            if name != self.state.current {
                self.advance(name, drained_at, slow_gateway);
            }
            if name == self.state.current {
                let latest = unix_time() + grace.as_secs();
                self.state.retired.values_mut().for_each(|end| *end = latest.min(*end));
            }
        }
        self.state.retired.retain(|_, end| *end > unix_time());
        self.seen = text;
    }

    fn is_replaced(&self, request: &Request<'_>) -> bool {
        self.state.replaced.iter().any(|name| name == request.name)
    }

    fn advance(&mut self, name: &str, drained_at: Option<Instant>, slow_gateway: impl FnOnce() -> Option<String>) {
        let now = Instant::now();
        let not_before = drained_at.unwrap_or(now);
        let next = self.next.get_or_insert_with(|| Next { name: name.to_owned(), not_before, published_at: None });
        // The margin covers the time since the drains were checked.
        let is_drained = drained_at.is_none() || now > next.not_before + DISTRIBUTION_TIME;
        let waited = is_drained.then(|| next.published_at.get_or_insert(now).elapsed());
        let Some(waited) = waited.filter(|waited| *waited >= DISTRIBUTION_TIME) else { return };
        if let Some(node) = slow_gateway() {
            if waited < MAX_DISTRIBUTION_TIME {
                return;
            }
            warn!(node, "a gateway still lacks the new keys; until it has them, its routes with credentials fail");
        }
        self.next = None;
        if self.state.replaced.len() >= MAX_REPLACED {
            self.state.replaced.remove(0);
        }
        self.state.replaced.push(self.state.current.clone());
        let retired = &mut self.state.retired;
        let oldest = retired.iter().min_by_key(|(_, end)| **end).map(|(name, _)| name.clone());
        if let Some(oldest) = oldest.filter(|_| retired.len() >= MAX_RETIRED) {
            retired.remove(&oldest);
        }
        retired.insert(std::mem::replace(&mut self.state.current, name.to_owned()), u64::MAX);
        info!(generation = name, "sealing with a new generation of keys");
    }

    /// The generations whose keys peers get, beginning with the one that seals.
    pub(super) fn in_use(&self) -> impl Iterator<Item = &String> {
        let next = self.next.iter().filter(|next| next.published_at.is_some()).map(|next| &next.name);
        [&self.state.current].into_iter().chain(next).chain(self.state.retired.keys())
    }

    pub(super) fn problem(&self) -> Option<Finding> {
        let source = self.source.as_ref().filter(|_| !self.seen.is_empty())?.name();
        let message = match parse(&self.seen) {
            None => format!(
                "{source} is invalid, so the previous keys stay in use; expected a name of up to {MAX_NAME_BYTES} letters, \
                 digits or -_.:+ with an optional grace period in h, m or s, as in 2027-01,grace=24h"
            ),
            Some(request) if self.is_replaced(&request) => format!(
                "{source} names the generation {}, whose keys were replaced, so {} stays in use; restore that name or \
                 choose a new one",
                request.name, self.state.current
            ),
            Some(_) => return None,
        };
        Some(codes::KEY_GENERATION_INVALID.to_finding(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_gateway_delays_new_keys_only_for_a_limited_time() {
        let seals_after = |waited: Duration, slow_gateway: Option<&str>| {
            let mut generations = Generations::resume(None, None);
            let published_at = Instant::now().checked_sub(waited);
            generations.next = Some(Next { name: "new".to_owned(), not_before: Instant::now(), published_at });
            generations.advance("new", None, || slow_gateway.map(str::to_owned));
            generations.state.current == "new"
        };
        assert!(seals_after(DISTRIBUTION_TIME, None));
        assert!(!seals_after(DISTRIBUTION_TIME, Some("slow")));
        assert!(seals_after(MAX_DISTRIBUTION_TIME, Some("slow")));
    }
}
