//! The path index for hosts with many paths or with regexes. Exact paths are looked up by hash, regexes are tried in
//! order, and prefixes are looked up by length.

use super::list::List;
use super::rpc::RpcIndex;
use super::{Candidate, prefix_or_regex_matches, segments, stem};
use crate::snapshot::PathMatch;
use crate::table::shared::SharedMap;
use crate::table::{RequestHead, Text};

/// Matches of equally specific hostnames, each list in order of precedence. A clone shares them all.
#[derive(Clone, Debug, Default)]
pub(super) struct Many {
    exact: SharedMap<Text, List>,
    /// Without trailing `/`, so that the root is the empty string.
    prefix: SharedMap<Text, List>,
    /// Prefixes that may end within a segment.
    text: SharedMap<Text, List>,
    /// The key lengths in `prefix` and `text`, longest first, each with its count. Only these lengths are tried, which
    /// bounds the lookups that a hostile path can cause.
    lengths: Vec<(usize, usize)>,
    regex: List,
    /// GRPCRoute matches.
    rpc: RpcIndex,
    /// Ingress regexes. While there are any, all prefixes are in this list too, because the two interleave in
    /// precedence.
    mixed: List,
    /// The number of regexes in `mixed`.
    expressions: usize,
}

impl Many {
    /// Adds a candidate unless it is already present.
    pub(super) fn add(&mut self, candidate: Candidate) {
        match &candidate.compiled().path {
            PathMatch::Exact(path) => {
                let path = Text::new(path);
                if let Some(list) = self.exact.get_or_default(&path) {
                    list.put(candidate);
                }
            }
            PathMatch::Prefix(_) | PathMatch::TextPrefix(_) if !self.mixed.is_empty() => _ = self.mixed.put(candidate),
            path @ (PathMatch::Prefix(text) | PathMatch::TextPrefix(text)) => {
                let (lists, text) = match path {
                    PathMatch::Prefix(_) => (&mut self.prefix, Text::new(stem(text))),
                    _ => (&mut self.text, Text::new(text)),
                };
                let new = lists.get(&text).is_none();
                if let Some(list) = lists.get_or_default(&text) {
                    list.put(candidate);
                }
                if new {
                    self.note_length(text.len());
                }
            }
            PathMatch::Regex(_) => _ = self.regex.put(candidate),
            PathMatch::Rpc(_) => self.rpc.add(candidate),
            PathMatch::RegexPrefix(_) => {
                if self.mixed.is_empty() {
                    self.mix();
                }
                self.expressions += usize::from(self.mixed.put(candidate));
            }
        }
    }

    /// Removes a candidate if it is present.
    pub(super) fn remove(&mut self, candidate: &Candidate) {
        match &candidate.compiled().path {
            PathMatch::Exact(path) => {
                take_from(&mut self.exact, path, candidate);
            }
            PathMatch::Prefix(_) | PathMatch::TextPrefix(_) if !self.mixed.is_empty() => _ = self.mixed.take(candidate),
            PathMatch::RegexPrefix(_) => {
                self.expressions -= usize::from(self.mixed.take(candidate));
                if self.expressions == 0 {
                    let prefixes = std::mem::take(&mut self.mixed);
                    prefixes.iter().for_each(|candidate| self.add(candidate.clone()));
                }
            }
            PathMatch::Prefix(prefix) => {
                if take_from(&mut self.prefix, stem(prefix), candidate) {
                    self.forget_length(stem(prefix).len());
                }
            }
            PathMatch::TextPrefix(text) => {
                if take_from(&mut self.text, text, candidate) {
                    self.forget_length(text.len());
                }
            }
            PathMatch::Regex(_) => _ = self.regex.take(candidate),
            PathMatch::Rpc(_) => self.rpc.remove(candidate),
        }
    }

    /// Moves all prefixes into `mixed`.
    fn mix(&mut self) {
        let (prefixes, texts) = (std::mem::take(&mut self.prefix), std::mem::take(&mut self.text));
        self.lengths.clear();
        let lists = prefixes.values().chain(texts.values());
        lists.flat_map(List::iter).for_each(|candidate| _ = self.mixed.put(candidate.clone()));
    }

    fn note_length(&mut self, length: usize) {
        match self.lengths.binary_search_by(|(known, _)| length.cmp(known)) {
            Ok(at) => self.lengths[at].1 += 1,
            Err(at) => self.lengths.insert(at, (length, 1)),
        }
    }

    fn forget_length(&mut self, length: usize) {
        if let Ok(at) = self.lengths.binary_search_by(|(known, _)| length.cmp(known)) {
            self.lengths[at].1 -= 1;
            if self.lengths[at].1 == 0 {
                self.lengths.remove(at);
            }
        }
    }

    /// The highest-precedence candidate that matches the request.
    pub(super) fn find(&self, head: &RequestHead<'_>) -> Option<&Candidate> {
        let holds = |c: &&Candidate| c.conditions_match(head);
        if let Some(found) = self.exact.get(head.path).and_then(|list| list.iter().find(holds)) {
            return Some(found);
        }
        let matches = |c: &&Candidate| c.compiled().regex_matches(head.path) && c.conditions_match(head);
        if let Some(found) = self.regex.iter().find(matches) {
            return Some(found);
        }
        if !self.rpc.is_empty()
            && let Some(found) = self.rpc.find(head)
        {
            return Some(found);
        }
        for &(length, _) in &self.lengths {
            let list = segments(head.path, length).and_then(|prefix| self.prefix.get(prefix));
            let texts = head.path.get(..length).filter(|_| !self.text.is_empty()).and_then(|text| self.text.get(text));
            let found = [list, texts].into_iter().filter_map(|list| list?.iter().find(holds));
            if let Some(found) = found.min_by(|a, b| a.compiled().precedence.cmp(&b.compiled().precedence)) {
                return Some(found);
            }
        }
        self.mixed.iter().find(|c| prefix_or_regex_matches(c, head.path) && c.conditions_match(head))
    }

    /// All candidates.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &Candidate> {
        let lists = self.exact.values().chain(self.prefix.values()).chain(self.text.values());
        let lists = lists.chain([&self.regex, &self.mixed]);
        lists.flat_map(|list| list.iter()).chain(self.rpc.candidates())
    }
}

/// Removes a candidate from the list of a path. Returns true if that list is now gone.
pub(super) fn take_from(lists: &mut SharedMap<Text, List>, path: &str, of: &Candidate) -> bool {
    let Some(list) = lists.get_mut(path) else { return false };
    list.take(of);
    let gone = list.is_empty();
    if gone {
        lists.remove(path);
    }
    gone
}
