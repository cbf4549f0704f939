//! Reads the labels of nodes from the file beside the manifests.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use meshgate_core::snapshot::Labels;

use super::NODE_LABELS_FILE;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// Labels by node name.
pub type LabelsByNode = BTreeMap<String, Labels>;

/// Reads the [`NODE_LABELS_FILE`] of a folder. A folder without that file has no labels.
///
/// # Errors
///
/// Fails if the folder is missing, or the file is unreadable, too large or malformed.
pub fn read_node_labels(folder: &Path) -> io::Result<LabelsByNode> {
    let path = folder.join(NODE_LABELS_FILE);
    let metadata = match fs::metadata(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound && folder.is_dir() => return Ok(LabelsByNode::new()),
        result => result?,
    };
    if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
        return Err(io::Error::other("expected a file of at most 1 MiB"));
    }
    parse(&fs::read_to_string(path)?).map_err(io::Error::other)
}

fn parse(text: &str) -> Result<LabelsByNode, String> {
    let mut nodes = LabelsByNode::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        let mut words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
        let Some(node) = words.next() else { continue };
        if node.contains(['=', ':']) {
            return Err(format!("line {number}: expected a node's name first, found {node:?}"));
        }
        let mut labels = BTreeMap::new();
        for word in words {
            let label = word.split_once('=').filter(|(name, value)| !name.is_empty() && !value.contains([',', '"']));
            let (name, value) = label.ok_or_else(|| format!("line {number}: expected LABEL=VALUE, found {word:?}"))?;
            labels.insert(name, value);
        }
        if nodes.insert(node.to_owned(), labels.into_iter().collect()).is_some() {
            return Err(format!("line {number}: the node {node:?} is listed twice"));
        }
    }
    Ok(nodes)
}

/// The zone that a node's labels name.
pub fn node_zone(labels: &Labels) -> Option<&str> {
    labels.get("topology.kubernetes.io/zone").filter(|zone| !zone.is_empty())
}
