//! Follows the labels of nodes: those of a cluster's Nodes, or those in a file beside the manifests.

use std::path::Path;
use std::sync::Arc;

pub(crate) use meshgate_api::manifests::LabelsByNode;
use meshgate_api::manifests::{NODE_LABELS_FILE as FILE, read_node_labels};
use meshgate_core::compile::codes;
use meshgate_core::object::Finding;

use crate::kubernetes::observed_node::ObservedNodes;
use crate::source::SourceConfig;

/// The labels that were last read.
#[derive(Default)]
pub(crate) struct NodeLabels {
    labels: Option<LabelsByNode>,
    observed: ObservedNodes,
    problem: Option<Finding>,
    has_changed: bool,
}

impl NodeLabels {
    /// Reads the labels. Returns whether there is a change to [take](Self::take_change).
    pub(crate) fn refresh(&mut self, source: &SourceConfig) -> bool {
        let now = match source {
            SourceConfig::Directory { path, .. } => self.read_file(path),
            SourceConfig::Kubernetes(source) => self.read_nodes(source.view().nodes()),
        };
        if now.is_some() && now != self.labels {
            self.labels = now;
            self.has_changed = true;
        }
        self.has_changed
    }

    /// The labels, if they may differ from those of the last call.
    pub(crate) fn take_change(&mut self) -> Option<&LabelsByNode> {
        std::mem::take(&mut self.has_changed).then_some(self.labels.as_ref()?)
    }

    /// `None` until they have been read.
    pub(crate) fn all(&self) -> Option<&LabelsByNode> {
        self.labels.as_ref()
    }

    /// Why the file is not in use.
    pub(crate) fn problem(&self) -> Option<Finding> {
        self.problem.clone()
    }

    fn read_nodes(&mut self, nodes: ObservedNodes) -> Option<LabelsByNode> {
        let nodes = nodes.filter(|now| self.observed.as_ref().is_none_or(|known| !Arc::ptr_eq(known, now)))?;
        Some(self.observed.insert(nodes).iter().map(|(name, node)| (name.clone(), node.labels.clone())).collect())
    }

    fn read_file(&mut self, folder: &Path) -> Option<LabelsByNode> {
        let labels = read_node_labels(folder);
        let problem = labels.as_ref().err().map(|error| {
            let mut finding =
                codes::NODE_LABELS_INVALID.to_finding(format!("{error}; the previous labels stay in use"));
            finding.origin = FILE.to_owned();
            finding
        });
        self.has_changed |= problem != self.problem;
        self.problem = problem;
        labels.ok()
    }
}
