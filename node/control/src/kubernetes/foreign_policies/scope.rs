//! The namespaces to which a policy may apply. Whatever cannot be evaluated counts as a match.

use std::collections::BTreeMap;

use meshgate_core::compile::PolicyScopes;
use meshgate_core::snapshot::Labels;

/// The label in which the API server repeats a namespace's name.
pub(super) const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// A condition on a namespace's labels. Build it with [`Scope::all`] and [`Scope::any`], which simplify it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Scope {
    #[default]
    Everywhere,
    Nowhere,
    Label {
        key: String,
        test: Test,
        is_negated: bool,
    },
    All(Vec<Scope>),
    Any(Vec<Scope>),
}

/// A test of a label. An absent label passes none.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Test {
    Exists,
    In(Vec<String>),
    StartsWith(String),
    EndsWith(String),
    Contains(String),
}

impl Test {
    fn passes(&self, value: &str) -> bool {
        match self {
            Test::Exists => true,
            Test::In(values) => values.iter().any(|wanted| wanted == value),
            Test::StartsWith(part) => value.starts_with(part.as_str()),
            Test::EndsWith(part) => value.ends_with(part.as_str()),
            Test::Contains(part) => value.contains(part.as_str()),
        }
    }
}

impl Scope {
    pub(super) fn label(key: &str, test: Test, is_negated: bool) -> Scope {
        match test {
            Test::Exists if key == NAME_LABEL && is_negated => Scope::Nowhere,
            Test::Exists if key == NAME_LABEL => Scope::Everywhere,
            test => Scope::Label { key: key.to_owned(), test, is_negated },
        }
    }

    pub(super) fn namespace(name: &str) -> Scope {
        Scope::label(NAME_LABEL, Test::In(vec![name.to_owned()]), false)
    }

    pub(super) fn all(parts: impl IntoIterator<Item = Scope>) -> Scope {
        match Vec::from_iter(parts.into_iter().filter(|part| *part != Scope::Everywhere)) {
            parts if parts.is_empty() => Scope::Everywhere,
            parts if parts.contains(&Scope::Nowhere) => Scope::Nowhere,
            parts => Scope::All(parts),
        }
    }

    pub(super) fn any(parts: impl IntoIterator<Item = Scope>) -> Scope {
        match Vec::from_iter(parts.into_iter().filter(|part| *part != Scope::Nowhere)) {
            parts if parts.is_empty() => Scope::Nowhere,
            parts if parts.contains(&Scope::Everywhere) => Scope::Everywhere,
            parts => Scope::Any(parts),
        }
    }

    /// `labels` is `None` if they are unknown.
    pub(super) fn may_select(&self, namespace: &str, labels: Option<&BTreeMap<String, String>>) -> bool {
        match self {
            Scope::Everywhere => true,
            Scope::Nowhere => false,
            Scope::All(parts) => parts.iter().all(|part| part.may_select(namespace, labels)),
            Scope::Any(parts) => parts.iter().any(|part| part.may_select(namespace, labels)),
            Scope::Label { key, test, is_negated } if key == NAME_LABEL => test.passes(namespace) != *is_negated,
            Scope::Label { key, test, is_negated } => labels.is_none_or(|labels| match labels.get(key) {
                Some(value) => test.passes(value) != *is_negated,
                None => *is_negated || labels.contains_key(Labels::INCOMPLETE),
            }),
        }
    }
}

/// Policies with their scopes, each as a clause for findings.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Policies {
    /// Only the first of each namespace, so that the text, which is in the findings of many pods, seldom changes.
    namespaced: BTreeMap<String, String>,
    cluster_wide: Vec<(Scope, String)>,
}

impl Policies {
    pub(super) fn add_namespaced(&mut self, namespace: &str, name: &str) {
        self.namespaced.entry(namespace.to_owned()).or_insert_with(|| format!("the namespace has {name}"));
    }

    pub(super) fn add_cluster_wide(&mut self, scope: Scope, name: &str) {
        if scope != Scope::Nowhere {
            self.cluster_wide.push((scope, format!("the cluster has {name}")));
        }
    }

    /// Of several policies for one namespace, the earliest is named.
    pub(super) fn merge<'a>(parts: impl Iterator<Item = &'a Policies>) -> Policies {
        let mut all = Policies::default();
        for part in parts {
            all.cluster_wide.extend_from_slice(&part.cluster_wide);
            for (namespace, clause) in &part.namespaced {
                all.namespaced.entry(namespace.clone()).or_insert_with(|| clause.clone());
            }
        }
        all
    }

    pub(super) fn is_empty(&self) -> bool {
        self.namespaced.is_empty() && self.cluster_wide.is_empty()
    }
}

impl PolicyScopes for Policies {
    fn policy_in(&self, namespace: &str, labels: Option<&BTreeMap<String, String>>) -> Option<&str> {
        let selecting = self.cluster_wide.iter().find(|(scope, _)| scope.may_select(namespace, labels));
        selecting.map(|(_, clause)| clause).or(self.namespaced.get(namespace)).map(String::as_str)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Which of `shop` (`team=red`), `bank` (`team=blue`) and `kube-system` the scope selects.
    pub(in super::super) fn selected(scope: &Scope) -> String {
        let namespaces = [("shop", Some("red")), ("bank", Some("blue")), ("kube-system", None)].into_iter();
        let labels = |team: Option<&str>| BTreeMap::from_iter(team.map(|team| ("team".to_owned(), team.to_owned())));
        let selected = namespaces.filter(|(name, team)| scope.may_select(name, Some(&labels(*team))));
        Vec::from_iter(selected.map(|(name, _)| name)).join(" ")
    }

    #[test]
    fn of_unknown_labels_only_the_name_rules_a_namespace_out() {
        let scope = Scope::all([Scope::namespace("shop"), Scope::label("team", Test::Exists, false)]);
        let incomplete = BTreeMap::from([(Labels::INCOMPLETE.to_owned(), String::new())]);
        for labels in [None, Some(&incomplete)] {
            assert_eq!(["shop", "bank"].map(|name| scope.may_select(name, labels)), [true, false]);
        }
        assert!(!scope.may_select("shop", Some(&BTreeMap::new())));
    }

    #[test]
    fn a_policy_counts_only_where_it_applies() {
        let mut parts = [(); 2].map(|()| Policies::default());
        parts[0].add_cluster_wide(Scope::Nowhere, "of-hosts");
        assert!(parts[0].is_empty());
        parts[0].add_namespaced("shop", "first");
        parts[1].add_namespaced("shop", "second");
        parts[1].add_cluster_wide(Scope::namespace("bank"), "wide");
        let all = Policies::merge(parts.iter());
        let expected = [Some("the namespace has first"), Some("the cluster has wide"), None];
        assert_eq!(["shop", "bank", "other"].map(|name| all.policy_in(name, None)), expected);
    }
}
