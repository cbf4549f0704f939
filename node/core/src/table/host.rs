//! A map from host patterns to values, searched from the most specific pattern to the least.

use std::borrow::Borrow;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::Text;
use super::shared::SharedMap;
use crate::snapshot::HostPattern;

/// Values by host pattern. A lookup allocates nothing and computes one hash per label. Clones share structure.
#[derive(Debug)]
pub(super) struct HostMap<T> {
    exact: Names<T>,
    one_label: Names<T>,
    wildcard: Names<T>,
    any: Option<Arc<T>>,
}

/// Uses large leaves: there can be many names, and each extra level adds a cache miss.
type Names<T> = SharedMap<KeyedByName<T>, (), 64>;

/// A name and its value in one allocation, used as the map key. This keeps a map of many hosts small and saves one
/// indirection per request.
#[derive(Debug)]
struct KeyedByName<T>(Arc<HostEntry<T>>);

#[derive(Clone, Debug)]
struct HostEntry<T> {
    name: Text,
    value: T,
}

impl<T> Clone for KeyedByName<T> {
    fn clone(&self) -> Self {
        KeyedByName(Arc::clone(&self.0))
    }
}

impl<T> Borrow<str> for KeyedByName<T> {
    fn borrow(&self) -> &str {
        &self.0.name
    }
}

impl<T> Hash for KeyedByName<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.name.as_str().hash(state);
    }
}

impl<T> PartialEq for KeyedByName<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.name == other.0.name
    }
}

impl<T> Eq for KeyedByName<T> {}

impl<T> Clone for HostMap<T> {
    fn clone(&self) -> Self {
        let HostMap { exact, one_label, wildcard, any } = self;
        HostMap { exact: exact.clone(), one_label: one_label.clone(), wildcard: wildcard.clone(), any: any.clone() }
    }
}

impl<T> Default for HostMap<T> {
    fn default() -> Self {
        let (exact, one_label, wildcard) = Default::default();
        HostMap { exact, one_label, wildcard, any: None }
    }
}

fn value<'m, T>(map: &'m Names<T>, name: &str) -> Option<&'m T> {
    map.get_key_value(name).map(|(named, ())| &named.0.value)
}

impl<T: Clone> HostMap<T> {
    /// Inserts or replaces the value of a pattern.
    pub(super) fn insert(&mut self, pattern: &HostPattern, value: T) {
        if let Some(known) = self.get_mut(pattern) {
            *known = value;
            return;
        }
        match self.named(pattern) {
            Some((map, name)) => drop(map.insert(KeyedByName(Arc::new(HostEntry { name: name.into(), value })), ())),
            None => self.any = Some(Arc::new(value)),
        }
    }

    /// Removes a pattern.
    pub(super) fn remove(&mut self, pattern: &HostPattern) {
        match self.named(pattern) {
            Some((map, name)) => drop(map.remove(name)),
            None => self.any = None,
        }
    }

    /// The value of exactly this pattern.
    pub(super) fn get(&self, pattern: &HostPattern) -> Option<&T> {
        match pattern {
            HostPattern::Exact(name) => value(&self.exact, name),
            HostPattern::WildcardOneLabel(suffix) => value(&self.one_label, suffix),
            HostPattern::Wildcard(suffix) => value(&self.wildcard, suffix),
            HostPattern::Any => self.any.as_deref(),
        }
    }

    /// Mutable access to the value of exactly this pattern.
    pub(super) fn get_mut(&mut self, pattern: &HostPattern) -> Option<&mut T> {
        if *pattern == HostPattern::Any {
            return self.any.as_mut().map(Arc::make_mut);
        }
        let (map, name) = self.named(pattern)?;
        map.get_key_value_mut(name).map(|(named, ())| &mut Arc::make_mut(&mut named.0).value)
    }

    /// The map for a pattern's kind, and the pattern's key in it; `None` for [`HostPattern::Any`].
    fn named<'p>(&mut self, pattern: &'p HostPattern) -> Option<(&mut Names<T>, &'p str)> {
        match pattern {
            HostPattern::Exact(name) => Some((&mut self.exact, name)),
            HostPattern::WildcardOneLabel(suffix) => Some((&mut self.one_label, suffix)),
            HostPattern::Wildcard(suffix) => Some((&mut self.wildcard, suffix)),
            HostPattern::Any => None,
        }
    }

    /// Calls `f` on each value whose pattern matches `host` and returns the first `Some`. The order is: exact,
    /// wildcards from longest to shortest (single-label first on a tie), then the catch-all.
    pub(super) fn find<'a, R>(&'a self, host: &str, mut f: impl FnMut(&'a T) -> Option<R>) -> Option<R> {
        if let Some(found) = value(&self.exact, host).and_then(&mut f) {
            return Some(found);
        }
        if !self.one_label.is_empty() || !self.wildcard.is_empty() {
            let dots = host.bytes().enumerate().filter(|&(at, byte)| byte == b'.' && at > 0).map(|(at, _)| at);
            for (number, dot) in dots.enumerate() {
                let suffix = &host[dot + 1..];
                if number == 0
                    && let Some(found) = value(&self.one_label, suffix).and_then(&mut f)
                {
                    return Some(found);
                }
                if let Some(found) = value(&self.wildcard, suffix).and_then(&mut f) {
                    return Some(found);
                }
            }
        }
        self.any.as_deref().and_then(f)
    }

    /// Whether there are no values.
    pub(super) fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.one_label.is_empty() && self.wildcard.is_empty() && self.any.is_none()
    }

    /// All values, in no order.
    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        let named = [&self.exact, &self.one_label, &self.wildcard].into_iter().flat_map(|map| map.iter());
        named.map(|(named, ())| &named.0.value).chain(self.any.as_deref())
    }

    /// All patterns with their values, the most specific first.
    pub(super) fn sorted(&self) -> Vec<(HostPattern, &T)> {
        fn all<T>(map: &Names<T>, kind: fn(String) -> HostPattern) -> impl Iterator<Item = (HostPattern, &T)> {
            map.iter().map(move |(named, ())| (kind(named.0.name.to_string()), &named.0.value))
        }
        let named = all(&self.exact, HostPattern::Exact)
            .chain(all(&self.one_label, HostPattern::WildcardOneLabel))
            .chain(all(&self.wildcard, HostPattern::Wildcard));
        let mut all: Vec<_> = named.chain(self.any.iter().map(|value| (HostPattern::Any, &**value))).collect();
        all.sort_by(|(a, _), (b, _)| a.specificity().cmp(&b.specificity()).then_with(|| a.cmp(b)));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(text: &str) -> HostPattern {
        match text.strip_prefix("*.") {
            _ if text == "*" => HostPattern::Any,
            Some(suffix) => HostPattern::Wildcard(suffix.into()),
            None => match text.strip_prefix("?.") {
                Some(suffix) => HostPattern::WildcardOneLabel(suffix.into()),
                None => HostPattern::Exact(text.into()),
            },
        }
    }

    fn order(patterns: &[&str], host: &str) -> Vec<String> {
        let mut map = HostMap::default();
        for text in patterns {
            map.insert(&pattern(text), text.to_string());
        }
        let mut seen = Vec::new();
        map.find(host, |text| {
            seen.push(text.clone());
            None::<()>
        });
        seen
    }

    #[test]
    fn the_most_specific_pattern_comes_first() {
        let all = ["*", "*.com", "?.b.com", "*.b.com", "a.b.com", "*.a.b.com"];
        assert_eq!(order(&all, "a.b.com"), ["a.b.com", "?.b.com", "*.b.com", "*.com", "*"]);
        assert_eq!(order(&all, "x.y.b.com"), ["*.b.com", "*.com", "*"]);
        assert_eq!(order(&all, "b.com"), ["*.com", "*"]);
        assert_eq!(order(&all, "com"), ["*"]);
        assert_eq!(order(&all, ".com"), ["*"]);
        assert_eq!(order(&all, ""), ["*"]);
    }

    #[test]
    fn covering_means_no_host_is_left_out() {
        let cases = [
            ("*", "*.a", true),
            ("*.a", "*", false),
            ("*.a", "b.a", true),
            ("*.a", "c.b.a", true),
            ("?.a", "b.a", true),
            ("?.a", "c.b.a", false),
            ("*.a", "a", false),
            ("*.a", "xa", false),
            ("*.a", "*.b.a", true),
            ("*.b.a", "*.a", false),
            ("*.a", "?.a", true),
            ("?.a", "*.a", false),
            ("b.a", "b.a", true),
            ("b.a", "*.a", false),
        ];
        for (wide, narrow, expected) in cases {
            assert_eq!(pattern(wide).covers(&pattern(narrow)), expected, "{wide} covers {narrow}");
        }
    }
}
