//! Follows the labels of nodes: those of a cluster's Nodes, or those in a file beside the manifests.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use meshgate_api::source::NODE_LABELS_FILE as FILE;
use meshgate_core::compile::codes;
use meshgate_core::intent::Finding;
use meshgate_core::snapshot::Labels;

use crate::kubernetes::observed_node::ObservedNodes;
use crate::source::SourceConfig;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// Labels by node name.
pub(crate) type LabelsByNode = BTreeMap<String, Labels>;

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
            SourceConfig::Directory { path, .. } => self.read_file(&path.join(FILE)),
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

    fn read_file(&mut self, path: &Path) -> Option<LabelsByNode> {
        let labels = read(path).and_then(|text| parse(&text));
        let problem = labels.as_ref().err().map(|error| Finding {
            origin: FILE.to_owned(),
            ..codes::NODE_LABELS_INVALID.finding(format!("{error:#}; the previous labels stay in use"))
        });
        self.has_changed |= problem != self.problem;
        self.problem = problem;
        labels.ok()
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    let metadata = match fs::metadata(path) {
        // A missing directory is never treated as empty.
        Err(error) if error.kind() == ErrorKind::NotFound && path.parent().is_some_and(Path::is_dir) => {
            return Ok(String::new());
        }
        result => result?,
    };
    ensure!(metadata.is_file() && metadata.len() <= MAX_FILE_BYTES, "expected a file of at most 1 MiB");
    Ok(io::read_to_string(File::open(path)?)?)
}

fn parse(text: &str) -> anyhow::Result<LabelsByNode> {
    let mut nodes = LabelsByNode::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        let mut words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
        let Some(node) = words.next() else { continue };
        ensure!(!node.contains(['=', ':']), "line {number}: expected a node's name first, found {node:?}");
        let mut labels = BTreeMap::new();
        for word in words {
            let label = word.split_once('=').filter(|(name, value)| !name.is_empty() && !value.contains([',', '"']));
            let (name, value) =
                label.with_context(|| format!("line {number}: expected LABEL=VALUE, found {word:?}"))?;
            labels.insert(name, value);
        }
        let before = nodes.insert(node.to_owned(), labels.into_iter().collect());
        ensure!(before.is_none(), "line {number}: the node {node:?} is listed twice");
    }
    Ok(nodes)
}
