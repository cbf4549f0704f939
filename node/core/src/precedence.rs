//! The only place that decides precedence between matches.
//!
//! The order is the Gateway API's: exact path, longest prefix, method, most headers, most query parameters, oldest
//! route, its namespace and name, first rule, first match. For a GRPCRoute, the longest service and the longest method
//! replace the path.
//!
//! The specification leaves the rank of a regex path to the implementation. Here it comes after exact paths and before
//! all prefixes. The regex paths of an Ingress rank as prefixes of the same length.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::snapshot::{HttpMatch, Key, Kind, PathMatch, StringMatch};

/// The rank of a match among those of the same host. The smaller one wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Precedence {
    path: PathRank,
    without_method: bool,
    headers: Reverse<u16>,
    query: Reverse<u16>,
    created: i64,
    namespace: Arc<str>,
    name: Arc<str>,
    kind: Kind,
    rule: u16,
    index: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PathRank {
    Exact,
    /// The specification leaves this rank open. It comes before prefixes, because otherwise a catch-all `/` on the same
    /// host would shadow every regex.
    Regex,
    /// A GRPCRoute match: service, then method. It never competes with HTTPRoute paths, only with the prefix `/` of a
    /// GRPCRoute match that names neither.
    Rpc(NameRank, NameRank),
    Prefix(Reverse<u32>),
}

/// The specification ranks names by length. The length of a regex says nothing about what it matches, so regexes come
/// after all exact names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NameRank {
    Exact(Reverse<u32>),
    Regex,
    All,
}

/// Returns the rank of match `m_index` in rule `rule` of `route`.
pub fn precedence(m: &HttpMatch, created: Option<i64>, route: &Key, rule: usize, m_index: usize) -> Precedence {
    Precedence {
        path: rank(&m.path),
        without_method: m.method.is_none(),
        headers: Reverse(few(m.headers.len())),
        query: Reverse(few(m.query.len())),
        created: created.unwrap_or(0),
        namespace: Arc::clone(&route.namespace),
        name: Arc::clone(&route.name),
        kind: route.kind,
        rule: few(rule),
        index: few(m_index),
    }
}

/// Narrows a length, because every table stores many ranks. An object has at most 1.5 MB, so this never saturates.
fn small(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Like [`small`], for counts of items that take more than 30 bytes each.
fn few(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

/// `/a` and `/a/` are the same prefix, so a trailing `/` does not count.
fn rank(path: &PathMatch) -> PathRank {
    match path {
        PathMatch::Exact(_) => PathRank::Exact,
        PathMatch::Prefix(prefix) => PathRank::Prefix(Reverse(small(prefix.trim_end_matches('/').chars().count()))),
        PathMatch::RegexPrefix(text) | PathMatch::TextPrefix(text) => {
            PathRank::Prefix(Reverse(small(text.chars().count())))
        }
        PathMatch::Regex(_) => PathRank::Regex,
        PathMatch::Rpc(rpc) => PathRank::Rpc(name_rank(rpc.service.as_ref()), name_rank(rpc.method.as_ref())),
    }
}

fn name_rank(name: Option<&StringMatch>) -> NameRank {
    match name {
        Some(StringMatch::Exact(name)) => NameRank::Exact(Reverse(small(name.chars().count()))),
        Some(StringMatch::Regex(_)) => NameRank::Regex,
        None => NameRank::All,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::{StringMatch, ValueMatch};

    fn matching(path: PathMatch, method: bool, headers: usize, query: usize) -> HttpMatch {
        let values = |count| {
            (0..count)
                .map(|n: usize| ValueMatch { name: format!("n{n}"), value: StringMatch::Exact("v".into()) })
                .collect()
        };
        HttpMatch { path, method: method.then(|| "GET".into()), headers: values(headers), query: values(query) }
    }

    fn of(m: &HttpMatch, created: Option<i64>, key: (&str, &str), rule: usize, index: usize) -> Precedence {
        precedence(m, created, &Key::new(Kind::HttpRoute, key.0, key.1), rule, index)
    }

    #[test]
    fn each_criterion_beats_all_later_ones() {
        let prefix = |p: &str| PathMatch::Prefix(p.into());
        let poor = |p| matching(p, false, 0, 0);
        let rich = |p| matching(p, true, 9, 9);
        let a = ("a", "a");
        let b = ("b", "b");
        let slash = || prefix("/");
        // (winner, loser), where the loser is better in everything that comes later.
        let cases = [
            (of(&poor(PathMatch::Exact("/a".into())), Some(9), b, 9, 9), of(&rich(prefix("/abc")), Some(1), a, 0, 0)),
            (of(&poor(prefix("/ab")), Some(9), b, 9, 9), of(&rich(prefix("/a")), Some(1), a, 0, 0)),
            (
                of(&poor(PathMatch::Regex("/abc.*".into())), Some(9), b, 9, 9),
                of(&rich(prefix("/abcd")), Some(1), a, 0, 0),
            ),
            (
                of(&poor(PathMatch::Exact("/a".into())), Some(9), b, 9, 9),
                of(&rich(PathMatch::Regex("/a".into())), Some(1), a, 0, 0),
            ),
            (
                of(&matching(slash(), true, 0, 0), Some(9), b, 9, 9),
                of(&matching(slash(), false, 9, 9), Some(1), a, 0, 0),
            ),
            (
                of(&matching(slash(), true, 2, 0), Some(9), b, 9, 9),
                of(&matching(slash(), true, 1, 9), Some(1), a, 0, 0),
            ),
            (
                of(&matching(slash(), true, 1, 2), Some(9), b, 9, 9),
                of(&matching(slash(), true, 1, 1), Some(1), a, 0, 0),
            ),
            (of(&poor(slash()), Some(1), b, 9, 9), of(&poor(slash()), Some(2), a, 0, 0)),
            (of(&poor(slash()), Some(1), ("a", "b"), 9, 9), of(&poor(slash()), Some(1), ("b", "a"), 0, 0)),
            (of(&poor(slash()), Some(1), ("a", "a"), 9, 9), of(&poor(slash()), Some(1), ("a", "b"), 0, 0)),
            (of(&poor(slash()), Some(1), a, 0, 9), of(&poor(slash()), Some(1), a, 1, 0)),
            (of(&poor(slash()), Some(1), a, 0, 0), of(&poor(slash()), Some(1), a, 0, 1)),
        ];
        for (number, (winner, loser)) in cases.iter().enumerate() {
            assert!(winner < loser, "case {number}: {winner:?} should win against {loser:?}");
        }
    }

    #[test]
    fn a_trailing_slash_does_not_lengthen_a_prefix() {
        let with = matching(PathMatch::Prefix("/é/".into()), false, 0, 0);
        let without = matching(PathMatch::Prefix("/é".into()), false, 0, 0);
        assert_eq!(of(&with, None, ("a", "a"), 0, 0), of(&without, Some(0), ("a", "a"), 0, 0));
    }
}
