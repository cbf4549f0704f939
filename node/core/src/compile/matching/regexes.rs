//! Validates regexes, and caches the results.

use crate::collections::HashMap;
use crate::route_regex::{self, RegexContext};

/// A regex that matches nothing. It replaces an invalid regex, so that rules and matches keep their indexes and no peer
/// has to compile the invalid one.
pub(crate) const NEVER: &str = r"[^\s\S]";

/// The cache may hold this many results beyond twice the number that the last full compilation used.
const SPARE: usize = 10_000;

/// Caches which regex suffixes compile, because compiling one costs more than compiling a route.
#[derive(Debug, Default)]
pub(crate) struct RegexValidator {
    results: HashMap<(String, RegexContext), Option<String>>,
    old: HashMap<(String, RegexContext), Option<String>>,
    /// The number of results that the last full compilation used, or `usize::MAX` while one is running.
    in_use: usize,
}

impl RegexValidator {
    /// Starts a full compilation. Results that it does not use are dropped.
    pub(crate) fn begin_full_compile(&mut self) {
        (self.old, self.in_use) = (std::mem::take(&mut self.results), usize::MAX);
    }

    /// Ends a full compilation.
    pub(crate) fn end_full_compile(&mut self) {
        (self.old, self.in_use) = (HashMap::default(), self.results.len());
    }

    /// Returns the error of a regex, or `None` if it is valid.
    pub(crate) fn problem(&mut self, pattern: &str, place: RegexContext) -> Option<String> {
        let (_, rest) = route_regex::split(pattern, place);
        if self.results.len() >= self.in_use.saturating_mul(2).saturating_add(SPARE) {
            self.old = std::mem::take(&mut self.results);
        }
        let old = &mut self.old;
        let verdict = self.results.entry((rest.to_owned(), place));
        verdict.or_insert_with_key(|key| old.remove(key).unwrap_or_else(|| route_regex::problem(rest, place))).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route_regex::RegexCache;

    #[test]
    fn what_is_in_use_is_kept_and_the_rest_is_bounded() {
        let mut regexes = RegexValidator::default();
        // Refused ones cost least.
        let ask = |regexes: &mut RegexValidator, numbers: std::ops::Range<usize>| {
            for number in numbers {
                assert_eq!(
                    regexes.problem(&format!("({number}"), RegexContext::Path).as_deref(),
                    Some("unclosed group")
                );
            }
        };
        ask(&mut regexes, 0..SPARE + 1);
        assert!(regexes.results.len() <= SPARE, "also before the first full compilation");
        regexes.begin_full_compile();
        ask(&mut regexes, 0..2 * SPARE);
        // From what is remembered.
        ask(&mut regexes, 0..2);
        regexes.end_full_compile();
        assert_eq!(regexes.results.len(), 2 * SPARE);
        regexes.begin_full_compile();
        assert_eq!(regexes.problem(r"/a/\pN+", RegexContext::Path), None);
        regexes.end_full_compile();
        ask(&mut regexes, 0..3 * SPARE);
        assert!(regexes.results.len() + regexes.old.len() <= 2 * (2 + SPARE));
    }

    #[test]
    fn what_stands_for_a_bad_expression_compiles_and_matches_nothing() {
        let [path, value] = [RegexContext::Path, RegexContext::Value]
            .map(|place| RegexCache::default().compile(NEVER, place).expect("it parses"));
        for text in ["", "/", "a", "\n", "[^\\s\\S]"] {
            assert!(!path.is_match(text) && !value.is_match(text), "{text:?}");
        }
    }
}
