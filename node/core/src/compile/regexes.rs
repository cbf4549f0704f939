//! Which regular expressions compile.

use crate::collections::HashMap;
use crate::expression::{self, Place};

/// Verdicts that are kept beyond twice those of the last full compilation.
const SPARE: usize = 10_000;

/// Remembers which rests of expressions compile, because compiling one costs more than compiling a route.
#[derive(Debug, Default)]
pub(crate) struct Regexes {
    known: HashMap<(String, Place), Option<String>>,
    old: HashMap<(String, Place), Option<String>>,
    /// Of `known`; none during a full compilation, which asks for what is in use.
    limit: Option<usize>,
}

impl Regexes {
    /// Begins a full compilation: what it does not ask for is forgotten.
    pub(crate) fn renew(&mut self) {
        (self.old, self.limit) = (std::mem::take(&mut self.known), None);
    }

    /// Ends it.
    pub(crate) fn settle(&mut self) {
        (self.old, self.limit) = (HashMap::default(), Some(2 * self.known.len() + SPARE));
    }

    /// What is wrong with an expression; `None` if it is good.
    pub(crate) fn problem(&mut self, pattern: &str, place: Place) -> Option<String> {
        if self.limit.is_some_and(|limit| self.known.len() >= limit) {
            self.old = std::mem::take(&mut self.known);
        }
        let old = &mut self.old;
        let (_, rest) = expression::split(pattern, place);
        let verdict = self.known.entry((rest.to_owned(), place));
        verdict.or_insert_with_key(|key| old.remove(key).unwrap_or_else(|| expression::problem(rest, place))).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_in_use_is_kept_and_the_rest_is_bounded() {
        let mut regexes = Regexes::default();
        // Refused ones cost least.
        let ask = |regexes: &mut Regexes, numbers: std::ops::Range<usize>| {
            for number in numbers {
                assert_eq!(regexes.problem(&format!("({number}"), Place::Path).as_deref(), Some("unclosed group"));
            }
        };
        regexes.renew();
        ask(&mut regexes, 0..2 * SPARE);
        regexes.settle();
        assert_eq!(regexes.known.len(), 2 * SPARE);
        regexes.renew();
        assert_eq!(regexes.problem("/a/[0-9]+", Place::Path), None);
        regexes.settle();
        ask(&mut regexes, 0..3 * SPARE);
        assert!(regexes.known.len() + regexes.old.len() <= 2 * (2 + SPARE));
    }
}
