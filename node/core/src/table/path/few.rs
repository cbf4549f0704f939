//! The path index for the common case: a few exact paths and prefixes, scanned linearly.

use std::cmp::{Ordering, Reverse};

use smallvec::SmallVec;

use super::{Candidate, PathKind, segments, stem};
use crate::snapshot::PathMatch;
use crate::table::{RequestHead, Text};

/// The maximum number of candidates in a linear scan.
const FEW: usize = 8;
/// The number of candidates stored inline with the host's name. With many hosts, each further allocation is a likely
/// cache miss.
const FIRST: usize = 2;

/// At most [`FEW`] candidates in the order in which they are tried.
#[derive(Clone, Debug, Default)]
pub(in crate::table) struct Few {
    first: [Option<Item>; FIRST],
    others: Option<Box<SmallVec<[Item; FEW - FIRST]>>>,
}

#[derive(Clone, Debug)]
struct Item {
    candidate: Candidate,
    /// The path, without the trailing `/` for a prefix.
    text: Text,
}

impl Item {
    fn matches(&self, path: &str) -> bool {
        match self.candidate.kind {
            PathKind::Whole => path == self.text,
            PathKind::Segments => segments(path, self.text.len()) == Some(&self.text),
            PathKind::Text | PathKind::Other => path.starts_with(&*self.text),
        }
    }

    /// Orders by hostname specificity, then exact paths before prefixes, then longest first.
    fn compare(&self, other: &Item) -> Ordering {
        let is_prefix = |item: &Item| item.candidate.kind != PathKind::Whole;
        let precedence = |item: &Item| (item.candidate.declared, is_prefix(item), Reverse(item.text.len()));
        let by_path = precedence(self).cmp(&precedence(other));
        by_path.then_with(|| self.candidate.compiled().precedence.cmp(&other.candidate.compiled().precedence))
    }
}

/// The literal to compare with the request path; `None` for a regex or gRPC match.
fn text(candidate: &Candidate) -> Option<&str> {
    match &candidate.compiled().path {
        PathMatch::Exact(path) | PathMatch::TextPrefix(path) => Some(path),
        PathMatch::Prefix(prefix) => Some(stem(prefix)),
        PathMatch::Regex(_) | PathMatch::RegexPrefix(_) | PathMatch::Rpc(_) => None,
    }
}

impl Few {
    /// Adds a candidate unless it is already present.
    ///
    /// # Errors
    /// Returns the candidate if the index is full or the path is not a literal.
    pub(super) fn add(&mut self, candidate: Candidate) -> Result<(), Candidate> {
        let Some(text) = text(&candidate) else { return Err(candidate) };
        let item = Item { text: Text::new(text), candidate };
        let mut items = self.take();
        let refused = match items.binary_search_by(|known| known.compare(&item)) {
            Ok(_) => None,
            Err(_) if items.len() >= FEW => Some(item.candidate),
            Err(at) => {
                items.insert(at, item);
                None
            }
        };
        self.put(items);
        refused.map_or(Ok(()), Err)
    }

    /// Removes all candidates with the same route and path as `candidate`.
    pub(super) fn remove(&mut self, candidate: &Candidate) {
        let Some(text) = text(candidate) else { return };
        let here = |item: &Item| {
            let of = &item.candidate;
            (of.declared, of.kind) == (candidate.declared, candidate.kind)
                && item.text == text
                && of.is_of_same_route(candidate)
        };
        let mut items = self.take();
        items.retain(|item| !here(item));
        self.put(items);
    }

    /// The first candidate that matches the request.
    pub(super) fn find(&self, head: &RequestHead<'_>) -> Option<&Candidate> {
        let holds = |item: &&Item| item.matches(head.path) && item.candidate.conditions_match(head);
        self.items().find(holds).map(|item| &item.candidate)
    }

    /// All candidates.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &Candidate> {
        self.items().map(|item| &item.candidate)
    }

    /// Removes and returns all candidates.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Candidate> {
        self.take().into_iter().map(|item| item.candidate)
    }

    fn items(&self) -> impl Iterator<Item = &Item> {
        self.first.iter().flatten().chain(self.others.iter().flat_map(|others| others.iter()))
    }

    fn take(&mut self) -> SmallVec<[Item; FEW]> {
        let Few { first, others } = std::mem::take(self);
        first.into_iter().flatten().chain(others.into_iter().flat_map(|others| *others)).collect()
    }

    fn put(&mut self, items: SmallVec<[Item; FEW]>) {
        let mut items = items.into_iter();
        self.first = std::array::from_fn(|_| items.next());
        self.others = (items.len() > 0).then(|| Box::new(items.collect()));
    }
}
