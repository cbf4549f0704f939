//! The sets of nodes to which Gateways are limited.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use super::labels::{requirement_text, selector_text};
use super::{Key, LabelRequirement, LabelSelector};

/// Stands for the label in a selector that could not be read. No node can have it.
const UNKNOWN_LABEL: &str = "(unknown)";

/// Identifies a node set. The order and repetition of requirements make no difference. The default selects all nodes.
#[derive(Clone, Debug, Default)]
pub struct NodeSelector {
    labels: Arc<LabelSelector>,
    /// In the notation of `kubectl -l`. Keys are derived from it, so it must never change.
    text: Arc<str>,
}

impl NodeSelector {
    /// Selects the nodes that meet all `requirements`.
    pub fn new(requirements: impl IntoIterator<Item = LabelRequirement>) -> Self {
        let by_text = BTreeMap::from_iter(requirements.into_iter().map(|it| (requirement_text(&it), it)));
        let (texts, requirements): (BTreeSet<_>, Vec<_>) = by_text.into_iter().unzip();
        NodeSelector { text: selector_text(texts).into(), labels: Arc::new(LabelSelector { requirements }) }
    }

    /// Stands for the selector of parameters that cannot be read. It selects no node.
    pub fn unknown() -> Self {
        NodeSelector::new([LabelRequirement::In(UNKNOWN_LABEL.to_owned(), Vec::new())])
    }

    /// Whether it has no requirement, and so also selects peers that have no Node.
    pub fn is_all(&self) -> bool {
        self.text.is_empty()
    }

    /// Its requirements.
    pub fn labels(&self) -> &LabelSelector {
        &self.labels
    }

    /// A text that is the same in every version, and differs between selectors.
    pub fn id(&self) -> &str {
        &self.text
    }

    /// Those of its labels that the NodeRestriction admission plugin is not known to protect from kubelets.
    pub(crate) fn unprotected_labels(&self) -> BTreeSet<&str> {
        let is_protected = |name: &str| {
            let domain = name.split_once('/').map_or("", |(domain, _)| domain);
            matches!(domain, "node-restriction.kubernetes.io" | "node-role.kubernetes.io")
                || domain.ends_with(".node-restriction.kubernetes.io")
        };
        let names = self.labels.requirements.iter().map(|requirement| match requirement {
            LabelRequirement::In(name, _)
            | LabelRequirement::NotIn(name, _)
            | LabelRequirement::Exists(name)
            | LabelRequirement::DoesNotExist(name) => name.as_str(),
        });
        names.filter(|name| *name != UNKNOWN_LABEL && !is_protected(name)).collect()
    }
}

impl fmt::Display for NodeSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == NodeSelector::unknown() { UNKNOWN_LABEL } else { &self.text })
    }
}

impl PartialEq for NodeSelector {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for NodeSelector {}

impl PartialOrd for NodeSelector {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for NodeSelector {
    fn cmp(&self, other: &Self) -> Ordering {
        self.text.cmp(&other.text)
    }
}

/// The nodes that a selector matches, and the keys that only they hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeSet {
    /// The selector.
    pub selector: NodeSelector,
    /// The nodes that it matches. The set of all nodes lists none.
    pub members: BTreeSet<String>,
    /// Former members that still serve while they drain.
    pub leaving: BTreeSet<String>,
    /// Gateways that have another selector now, and that this set still serves while it drains.
    pub leaving_gateways: BTreeSet<Key>,
    /// The hashes of its sealing keys. The first one seals, and all of them open.
    pub keys: Vec<[u8; 32]>,
    /// Only in the set of all nodes, for the next leader.
    pub generations: KeyGenerations,
}

impl NodeSet {
    /// Whether a node is a member or still drains.
    pub(crate) fn includes(&self, node: &str) -> bool {
        self.selector.is_all() || self.members.contains(node) || self.leaving.contains(node)
    }
}

/// The generations of sealing keys that are in use. The first generation of a mesh has the empty name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyGenerations {
    /// The one that seals.
    pub current: String,
    /// Earlier ones, each with the Unix time at which its grace period ends.
    pub retired: BTreeMap<String, u64>,
    /// The latest of those that have been replaced, oldest first. A name always gives the same keys.
    pub replaced: Vec<String>,
}
