//! Finds the lines of fields in a document. This parses the text again, so it is done only when there are findings.

use meshgate_core::collections::HashMap;
use serde_saphyr::granit_parser::{Event, Parser};

/// The 0-based line of each field path, or of its nearest ancestor if the field is absent.
pub(super) fn of_fields(text: &str, fields: &[String]) -> Vec<usize> {
    let paths: Vec<String> = fields.iter().map(|field| dotted(field)).collect();
    let mut lines: HashMap<&str, Option<usize>> =
        paths.iter().flat_map(|path| with_ancestors(path)).map(|path| (path, None)).collect();
    if !lines.is_empty() {
        visit(text, |path, line| {
            if let Some(slot) = lines.get_mut(path) {
                slot.get_or_insert(line);
            }
        });
    }
    paths.iter().map(|path| with_ancestors(path).find_map(|path| *lines.get(path)?).unwrap_or(0)).collect()
}

/// Spells `a[0]["b"]` as `.a.0.b`.
fn dotted(field: &str) -> String {
    let parts = field.split(['.', '[', ']', '"']).filter(|part| !part.is_empty());
    parts.flat_map(|part| [".", part]).collect()
}

fn with_ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| Some(path.rsplit_once('.')?.0)).filter(|path| !path.is_empty())
}

/// An open mapping or sequence.
struct Collection {
    is_mapping: bool,
    /// The length of its path.
    path: usize,
    /// The nodes seen in it. In a mapping, keys and values alternate.
    nodes: usize,
}

/// Calls `found` with the dotted path and the line of every key and list item. JSON is parsed as YAML.
fn visit(text: &str, mut found: impl FnMut(&str, usize)) {
    let mut open: Vec<Collection> = Vec::new();
    let mut path = String::new();
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        if matches!(event, Event::MappingEnd { .. } | Event::SequenceEnd { .. }) {
            open.pop();
        }
        if !event.is_node() {
            continue;
        }
        if let Some(parent) = open.last_mut() {
            let step = match &event {
                _ if !parent.is_mapping => Some(parent.nodes.to_string()),
                Event::Scalar { value: key, .. } if parent.nodes % 2 == 0 => Some(key.to_string()),
                _ => None,
            };
            parent.nodes += 1;
            if let Some(step) = step {
                path.truncate(parent.path);
                path.extend([".", &step]);
                found(&path, span.start.line().saturating_sub(1));
            }
        }
        if matches!(event, Event::MappingStart { .. } | Event::SequenceStart { .. }) {
            open.push(Collection {
                is_mapping: matches!(event, Event::MappingStart { .. }),
                path: path.len(),
                nodes: 0,
            });
        }
    }
}
