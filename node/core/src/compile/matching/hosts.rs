//! Intersection of hostname patterns, and an index that finds overlapping ones.

use std::collections::{BTreeMap, BTreeSet};

use crate::snapshot::{HostPattern, RouteHost};

/// The hosts that both cover; `None` if there are none.
pub(crate) fn intersect(a: &HostPattern, b: &HostPattern) -> Option<HostPattern> {
    if b.covers(a) {
        Some(a.clone())
    } else if a.covers(b) {
        Some(b.clone())
    } else {
        None
    }
}

/// Intersects a route's hostnames with a listener's, sorted by the resulting host. A route without hostnames inherits
/// the listener's. If several hostnames give the same result, the most specific one is kept.
pub(crate) fn common(route: &[HostPattern], listener: &HostPattern) -> Vec<RouteHost> {
    if route.is_empty() {
        return vec![RouteHost { served: listener.clone(), declared: HostPattern::Any }];
    }
    let meet = |host: &HostPattern| Some(RouteHost { served: intersect(host, listener)?, declared: host.clone() });
    let mut hosts: Vec<RouteHost> = route.iter().filter_map(meet).collect();
    hosts.sort_by(|a, b| a.served.cmp(&b.served).then_with(|| a.declared.specificity().cmp(&b.declared.specificity())));
    hosts.dedup_by(|a, b| a.served == b.served);
    hosts
}

/// Maps host patterns to sets of values, and finds the patterns that overlap a host without scanning all of them.
#[derive(Debug)]
pub(crate) struct HostSets<T> {
    any: BTreeSet<T>,
    /// Keyed by the labels in reverse order, so that all names under a suffix are adjacent.
    exact: BTreeMap<String, BTreeSet<T>>,
    wildcard: BTreeMap<String, BTreeSet<T>>,
}

impl<T> Default for HostSets<T> {
    fn default() -> Self {
        HostSets { any: BTreeSet::new(), exact: BTreeMap::new(), wildcard: BTreeMap::new() }
    }
}

impl<T: Ord + Clone> HostSets<T> {
    /// Adds a value for a host.
    pub(crate) fn insert(&mut self, host: &HostPattern, who: &T) {
        let set = match host {
            HostPattern::Any => &mut self.any,
            HostPattern::Exact(name) => self.exact.entry(reversed(name)).or_default(),
            HostPattern::Wildcard(suffix) | HostPattern::WildcardOneLabel(suffix) => {
                self.wildcard.entry(reversed(suffix)).or_default()
            }
        };
        set.insert(who.clone());
    }

    /// Removes a value for a host.
    pub(crate) fn remove(&mut self, host: &HostPattern, who: &T) {
        let (sets, name) = match host {
            HostPattern::Any => {
                self.any.remove(who);
                return;
            }
            HostPattern::Exact(name) => (&mut self.exact, reversed(name)),
            HostPattern::Wildcard(suffix) | HostPattern::WildcardOneLabel(suffix) => {
                (&mut self.wildcard, reversed(suffix))
            }
        };
        let Some(set) = sets.get_mut(&name) else { return };
        set.remove(who);
        if set.is_empty() {
            sets.remove(&name);
        }
    }

    /// Returns whether there are no values.
    pub(crate) fn is_empty(&self) -> bool {
        self.any.is_empty() && self.exact.is_empty() && self.wildcard.is_empty()
    }

    /// Returns the set of each pattern that overlaps `host`.
    pub(crate) fn overlapping(&self, host: &HostPattern) -> Vec<&BTreeSet<T>> {
        let mut sets = self.overlapping_named(host);
        sets.insert(0, &self.any);
        sets
    }

    /// Like [`Self::overlapping`], without the set for [`HostPattern::Any`].
    pub(crate) fn overlapping_named(&self, host: &HostPattern) -> Vec<&BTreeSet<T>> {
        let mut sets = Vec::new();
        match host {
            HostPattern::Any => sets.extend(self.exact.values().chain(self.wildcard.values())),
            HostPattern::Exact(name) => {
                let name = reversed(name);
                sets.extend(self.exact.get(&name));
                sets.extend(self.above(&name));
            }
            HostPattern::Wildcard(suffix) | HostPattern::WildcardOneLabel(suffix) => {
                let suffix = reversed(suffix);
                sets.extend(self.wildcard.get(&suffix));
                sets.extend(self.above(&suffix));
                sets.extend(below(&self.exact, &suffix));
                sets.extend(below(&self.wildcard, &suffix));
            }
        }
        sets
    }

    /// Returns the sets of the wildcards at each parent domain of `name`.
    fn above(&self, name: &str) -> impl Iterator<Item = &BTreeSet<T>> {
        let ends = name.match_indices('.').map(|(at, _)| at);
        ends.filter_map(|at| self.wildcard.get(name.get(..at)?))
    }
}

/// Returns the entries for all subdomains of `suffix`.
fn below<'a, T>(names: &'a BTreeMap<String, T>, suffix: &str) -> impl Iterator<Item = &'a T> {
    let start = format!("{suffix}.");
    names.range(start.clone()..).take_while(move |(name, _)| name.starts_with(&start)).map(|(_, of)| of)
}

fn reversed(name: &str) -> String {
    name.rsplit('.').collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intersections() {
        let cases = [
            ("a.com", "a.com", Some("a.com")),
            ("a.com", "b.com", None),
            ("*", "a.com", Some("a.com")),
            ("*", "*.a.com", Some("*.a.com")),
            ("*", "*", Some("*")),
            ("*.a.com", "x.a.com", Some("x.a.com")),
            ("*.a.com", "x.y.a.com", Some("x.y.a.com")),
            ("*.a.com", "a.com", None),
            ("*.a.com", "xa.com", None),
            ("*.a.com", ".a.com", None),
            ("*.a.com", "*.a.com", Some("*.a.com")),
            ("*.a.com", "*.b.a.com", Some("*.b.a.com")),
            ("*.a.com", "*.ba.com", None),
            ("*.a.com", "*.com", Some("*.a.com")),
        ];
        for (a, b, expected) in cases {
            let (a, b) = (HostPattern::of_gateway(a), HostPattern::of_gateway(b));
            let expected = expected.map(HostPattern::of_gateway);
            assert_eq!(intersect(&a, &b), expected, "{a} and {b}");
            assert_eq!(intersect(&b, &a), expected, "{b} and {a}");
        }
    }

    #[test]
    fn sets_of_hosts_meet_what_has_names_in_common() {
        let names = ["a.com", "b.com", "*.com", "*.a.com", "x.a.com", "x.y.a.com", "*.y.a.com", "xa.com", "*", "*.org"];
        let mut sets = HostSets::default();
        names.iter().for_each(|name| sets.insert(&HostPattern::of_gateway(name), name));
        let check = |sets: &HostSets<&str>, there: &[&str]| {
            for name in names {
                let host = HostPattern::of_gateway(name);
                let met: BTreeSet<&str> = sets.overlapping(&host).into_iter().flatten().copied().collect();
                let common = |other: &&str| intersect(&HostPattern::of_gateway(other), &host).is_some();
                assert_eq!(met, there.iter().copied().filter(|other| common(other)).collect(), "{name}");
            }
        };
        check(&sets, &names);
        for (at, name) in names.iter().enumerate() {
            sets.remove(&HostPattern::of_gateway(name), name);
            check(&sets, &names[at + 1..]);
        }
        assert!(sets.exact.is_empty() && sets.wildcard.is_empty());
    }

    #[test]
    fn an_ingress_wildcard_covers_one_label() {
        let one = HostPattern::of_ingress("*.a.com");
        let cases = [
            (HostPattern::of_gateway("x.a.com"), Some("x.a.com")),
            (HostPattern::of_gateway("x.y.a.com"), None),
            (HostPattern::of_gateway("*.a.com"), Some("*.a.com")),
            (HostPattern::of_gateway("*.com"), Some("*.a.com")),
            (HostPattern::of_gateway("*.y.a.com"), None),
            (HostPattern::of_ingress("*.a.com"), Some("*.a.com")),
            (HostPattern::of_ingress("*.y.a.com"), None),
        ];
        for (other, expected) in cases {
            let expected = expected.map(HostPattern::of_ingress);
            assert_eq!(intersect(&one, &other), expected, "{other}");
            assert_eq!(intersect(&other, &one), expected, "{other}");
        }
    }

    #[test]
    fn hosts_in_common_are_sorted_and_single() {
        let route = ["b.a.com", "a.a.com", "b.a.com", "other.org"].map(HostPattern::of_gateway);
        let named = |name| RouteHost::named(HostPattern::of_gateway(name));
        assert_eq!(common(&route, &HostPattern::of_gateway("*.a.com")), ["a.a.com", "b.a.com"].map(named));
        assert!(common(&route, &HostPattern::of_gateway("c.org")).is_empty());
    }

    #[test]
    fn the_routes_own_hostname_is_kept() {
        let host = |served, declared| RouteHost {
            served: HostPattern::of_gateway(served),
            declared: HostPattern::of_gateway(declared),
        };
        let listener = HostPattern::of_gateway("a.b.com");
        assert_eq!(common(&[], &listener), [host("a.b.com", "*")]);
        for route in [["*.com", "*.b.com"], ["*.b.com", "*.com"]].map(|names| names.map(HostPattern::of_gateway)) {
            assert_eq!(common(&route, &listener), [host("a.b.com", "*.b.com")]);
        }
    }
}
