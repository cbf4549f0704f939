//! The labels of an object.

use std::collections::BTreeMap;

/// Labels, sorted by name. The leader holds those of every pod, and a `BTreeMap` takes over 500 bytes for a single one.
///
/// Unlike the [`Labels`](crate::snapshot::Labels) that peers get, it also keeps invalid labels, so that they can be reported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectLabels(Box<[(Box<str>, Box<str>)]>);

impl ObjectLabels {
    /// The value of a label.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.binary_search_by(|(known, _)| (**known).cmp(name)).ok().map(|at| &*self.0[at].1)
    }

    /// Adds or replaces a label.
    pub fn insert(&mut self, name: &str, value: &str) {
        *self = self.iter().chain([(name, value)]).collect();
    }

    /// All labels, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// A copy in the form that released types have.
    pub(crate) fn to_map(&self) -> BTreeMap<String, String> {
        self.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }
}

impl<N: Into<Box<str>>, V: Into<Box<str>>> FromIterator<(N, V)> for ObjectLabels {
    /// Of two labels with one name, the later one stays.
    fn from_iter<I: IntoIterator<Item = (N, V)>>(labels: I) -> Self {
        let mut sorted = BTreeMap::new();
        sorted.extend(labels.into_iter().map(|(name, value)| (name.into(), value.into())));
        let mut exact = Vec::with_capacity(sorted.len());
        exact.extend(sorted);
        ObjectLabels(exact.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_found_whatever_the_order_and_the_last_value_wins() {
        let mut labels = ObjectLabels::from_iter([("tier", "web"), ("app", "cart"), ("tier", "db")]);
        labels.insert("app", "shop\n");
        assert_eq!(["app", "team", "tier"].map(|name| labels.get(name)), [Some("shop\n"), None, Some("db")]);
    }
}
