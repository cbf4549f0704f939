//! `metrics.md`, compared with a running peer and with the source.
//!
//! A peer exports a labelled metric only once it has a series, and some metrics exist only on a cluster or with
//! capture. The source covers those.

use std::collections::{BTreeMap, BTreeSet};

use crate::page::{Page, assert_same};
use crate::{peer, source};

struct Documented {
    kind: String,
    labels: BTreeSet<String>,
}

fn documented() -> BTreeMap<String, Documented> {
    let entry = |row: Vec<String>| {
        let labels = row[2].split(", ").filter(|label| !label.is_empty()).map(str::to_owned).collect();
        (row[0].clone(), Documented { kind: row[1].clone(), labels })
    };
    Page::open("metrics.md").rows("Metric").into_iter().map(entry).collect()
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

/// Whether a source file has a label struct with exactly these fields, or uses each of them in a `(name, value)` pair.
fn declares(file: &str, labels: &BTreeSet<String>) -> bool {
    let mut structs = file.split("EncodeLabelSet)]\n").skip(1).map(|rest| source::members(rest, " {"));
    structs.any(|fields| BTreeSet::from_iter(fields.into_iter().map(|field| field.name)) == *labels)
        || labels.iter().all(|label| file.contains(&format!("(\"{label}\", ")))
}

#[test]
fn the_page_matches_a_running_peer() {
    let (documented, exported) = (documented(), &peer::OUTPUT.metrics);
    let families = Vec::from_iter(exported.split("# TYPE ").skip(1));
    assert!(!families.is_empty(), "{exported}");
    for family in families {
        let mut lines = family.lines();
        let (name, kind) = lines.next().unwrap().split_once(' ').unwrap();
        let metric = documented.get(name).unwrap_or_else(|| panic!("{name} is not on the page"));
        assert_eq!(metric.kind, kind, "{name}");
        for sample in lines.filter(|line| line.starts_with(name)) {
            let pairs = sample.split_once('{').map_or("", |(_, pairs)| pairs).split("\",");
            let labels = pairs.filter_map(|pair| Some(pair.split_once('=')?.0)).filter(|label| *label != "le");
            assert_same(name, metric.labels.iter().map(String::as_str), labels);
        }
    }
}

#[test]
fn the_page_matches_the_source() {
    let documented = documented();
    let files = source::read_all("node");
    let stems = files.iter().flat_map(|file| registered(file).into_iter().map(move |stem| (stem, file)));
    let file_of = BTreeMap::from_iter(stems);
    assert_same("metrics", documented.keys().map(|name| stem(name)), file_of.keys().cloned());
    for (name, metric) in &documented {
        assert_eq!(metric.kind == "counter", name.ends_with("_total"), "the type of {name}");
        assert!(declares(file_of[&stem(name)], &metric.labels), "the labels of {name}");
    }
}
