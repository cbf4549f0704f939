//! The tables of `metrics.md`, generated from the source and compared with a running peer.
//!
//! The name and the description of a metric are the literals that register it. Its type and labels are spread over
//! Rust types and collectors, so a comment above the registration states them, with the section of the page:
//!
//! ```text
//! // metrics.md#tunnel: counter by peer, reason
//! let help = "Failures of the tunnel to a peer, by reason. Starts at 0";
//! registry.register("meshgate_tunnel_peer_failures", help, failures.clone());
//! ```
//!
//! A peer exports a labelled metric only once it has a series, and some metrics exist only on a cluster or with
//! capture. The labels of those are only compared with the source.

use std::collections::{BTreeMap, BTreeSet};

use crate::page::{Page, assert_same, code_list, table};
use crate::{peer, source};

const MARKER: &str = "// metrics.md#";

struct Metric {
    /// The name in the Prometheus text format.
    name: String,
    section: String,
    kind: String,
    labels: Vec<String>,
    help: String,
}

impl Metric {
    /// Reads the metric whose comment starts at the offset `at` of a source file.
    fn read(file: &str, at: usize) -> Self {
        let (comment, code) = file[at + MARKER.len()..].split_once('\n').unwrap();
        let (section, shape) = comment.split_once(": ").unwrap_or_else(|| panic!("no type in `{comment}`"));
        let (kind, labels) = shape.split_once(" by ").unwrap_or((shape, ""));
        let (kind, suffix) = match kind {
            "counter" => (kind, "_total"),
            "info" => ("gauge", "_info"),
            "gauge" | "histogram" => (kind, ""),
            _ => panic!("unknown type in `{comment}`"),
        };
        let name = source::identifiers(code, "").next().unwrap();
        let (_, arguments) = code.split_once(&format!("\"{name}\",")).unwrap_or_else(|| panic!("no help for {name}"));
        let prefix = source::literals_after(file, "sub_registry_with_prefix(").next();
        let prefix = prefix.map(|prefix| format!("{prefix}_")).unwrap_or_default();
        let statement = arguments.split(";\n").next().unwrap();
        let units = [("Unit::Seconds", "_seconds"), ("Unit::Bytes", "_bytes")];
        let unit = units.into_iter().find(|(unit, _)| statement.contains(unit)).map_or("", |(_, suffix)| suffix);
        Metric {
            name: format!("{prefix}{name}{unit}{suffix}"),
            section: section.to_owned(),
            kind: kind.to_owned(),
            labels: labels.split_terminator(", ").map(str::to_owned).collect(),
            help: source::string_argument(file, file.len() - arguments.len()),
        }
    }

    fn row(&self) -> [String; 4] {
        [format!("`{}`", self.name), self.kind.clone(), code_list(&self.labels), self.help.clone()]
    }
}

/// The metrics that have a comment in a source file.
fn described(file: &str) -> impl Iterator<Item = Metric> {
    file.match_indices(MARKER).map(move |(at, _)| Metric::read(file, at))
}

/// All metrics, by name.
fn all() -> BTreeMap<String, Metric> {
    let files = source::read_all("node");
    files.iter().flat_map(|file| described(file)).map(|metric| (metric.name.clone(), metric)).collect()
}

/// A name without the suffixes that the registry may add for its type and unit.
fn stem(name: &str) -> String {
    let strip = |name: &str, suffix: &str| name.strip_suffix(suffix).unwrap_or(name).to_owned();
    ["_total", "_info", "_seconds", "_bytes"].iter().fold(name.to_owned(), |name, suffix| strip(&name, suffix))
}

/// The stems of the metrics that a source file registers.
fn registered(file: &str) -> Vec<String> {
    if !file.contains("prometheus_client") {
        return Vec::new();
    }
    let Some(prefix) = source::literals_after(file, "sub_registry_with_prefix(").next() else {
        return source::identifiers(file, "meshgate_").chain(source::identifiers(file, "process_")).map(stem).collect();
    };
    let names = source::literals_after(file, ".register(").chain(source::literals_after(file, ".register_with_unit("));
    names.map(|name| stem(&format!("{prefix}_{name}"))).collect()
}

/// What precedes the declaration of a label struct.
const LABEL_STRUCT: &str = "EncodeLabelSet)]\n";

/// Whether a source file uses exactly these labels: in a label struct of its own or of its parent module, or each in a
/// `(name, value)` pair.
fn declares(file: &str, all: &[String], labels: &BTreeSet<String>) -> bool {
    let imported = Vec::from_iter(file.lines().filter(|line| line.starts_with("use super::")));
    let is_imported = |rest: &&str| {
        let name = rest.split(" {").next().and_then(|head| head.rsplit(' ').next());
        imported.iter().flat_map(|line| line.split(|c: char| !c.is_alphanumeric())).any(|word| Some(word) == name)
    };
    let foreign = all.iter().flat_map(|other| other.split(LABEL_STRUCT).skip(1)).filter(is_imported);
    let mut structs = file.split(LABEL_STRUCT).skip(1).chain(foreign).map(|rest| source::members(rest, " {"));
    structs.any(|fields| BTreeSet::from_iter(fields.into_iter().map(|field| field.name)) == *labels)
        || labels.iter().all(|label| file.contains(&format!("(\"{label}\", ")))
}

#[test]
fn the_page_lists_every_metric() {
    let (mut page, metrics) = (Page::open("metrics.md"), all());
    for section in BTreeSet::from_iter(metrics.values().map(|metric| &metric.section)) {
        let rows = metrics.values().filter(|metric| metric.section == *section).map(Metric::row);
        page.fill(section, &table(["Metric", "Type", "Labels", "Description"], rows));
    }
    page.assert_current();
    page.assert_lists("Metric", metrics.keys());
    for note in page.text.lines().filter_map(|line| line.strip_prefix("- `meshgate_")) {
        let name = format!("meshgate_{}", note.split('`').next().unwrap());
        assert!(metrics.contains_key(&name), "the page has a note on {name}, which is not in the code");
    }
}

#[test]
fn the_page_matches_a_running_peer() {
    let (metrics, exported) = (all(), &peer::OUTPUT.metrics);
    let families = Vec::from_iter(exported.split("# HELP ").skip(1));
    assert!(!families.is_empty(), "{exported}");
    for family in families {
        let mut lines = family.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let metric = metrics.get(name).unwrap_or_else(|| panic!("{name} has no `{MARKER}` comment"));
        // The registry adds a full stop, and a collector does not.
        assert_eq!(metric.help, help.trim_end_matches('.'), "{name}");
        assert_eq!(lines.next().unwrap(), format!("# TYPE {name} {}", metric.kind));
        for sample in lines.filter(|line| line.starts_with(name)) {
            let pairs = sample.split_once('{').map_or("", |(_, pairs)| pairs).split("\",");
            let labels = pairs.filter_map(|pair| Some(pair.split_once('=')?.0)).filter(|label| *label != "le");
            assert_same(name, metric.labels.iter().map(String::as_str), labels);
        }
    }
}

#[test]
fn the_comments_match_the_source() {
    let files = source::read_all("node");
    let commented = all().into_keys().map(|name| stem(&name));
    let what = format!("metrics, each of which needs a comment `{MARKER}SECTION: TYPE by LABEL, LABEL`");
    assert_same(&what, commented, files.iter().flat_map(|file| registered(file)));
    for file in &files {
        for metric in described(file) {
            assert!(declares(file, &files, &BTreeSet::from_iter(metric.labels)), "the labels of {}", metric.name);
        }
    }
}
