//! Finds which sibling modules import each other.
//!
//! An import anywhere below one sibling of anything below another counts, also when it goes through a re-export. Imports
//! between a module and its own parent or children do not count.

use std::collections::{BTreeMap, BTreeSet};

/// A path from the crate root.
type Path = Vec<String>;

/// For each module of a folder, the siblings that it imports.
pub type Graph = BTreeMap<String, BTreeSet<String>>;

/// The graph of each folder.
pub type Graphs = BTreeMap<String, Graph>;

/// The graphs of the crate whose sources are in `folder`, from the paths and the code of its files.
pub fn graphs<'a>(folder: &str, files: impl Iterator<Item = (&'a str, &'a str)>) -> Graphs {
    let modules: BTreeMap<Path, &str> = files.filter_map(|(file, code)| Some((module(folder, file)?, code))).collect();
    let mut imports = Vec::new();
    let mut aliases = BTreeMap::new();
    for (module, code) in &modules {
        for (path, name) in paths(code) {
            let Some(path) = resolve(&modules, module, &path) else { continue };
            aliases.extend(name.map(|name| ([&module[..], &[name]].concat(), path.clone())));
            imports.push((module, path));
        }
    }
    let mut graphs = Graphs::new();
    for (from, path) in imports {
        let to = defining_module(&modules, &aliases, path);
        let shared = from.iter().zip(&to).take_while(|(from, to)| from == to).count();
        if let (Some(importer), Some(imported)) = (from.get(shared), to.get(shared)) {
            let parent = from[..shared].iter().fold(folder.to_owned(), |parent, name| format!("{parent}/{name}"));
            graphs.entry(parent).or_default().entry(importer.clone()).or_default().insert(imported.clone());
        }
    }
    graphs
}

/// The sets of modules in which each reaches all the others.
pub fn cycles(graph: &Graph) -> BTreeSet<BTreeSet<&str>> {
    let reach: BTreeMap<&str, _> = graph.keys().map(|from| (from.as_str(), reachable(graph, from))).collect();
    let reaches = |from: &str, to: &str| reach.get(from).is_some_and(|reached| reached.contains(to));
    let cycles = reach.iter().map(|(from, reached)| reached.iter().copied().filter(|to| reaches(to, from)).collect());
    cycles.filter(|cycle: &BTreeSet<&str>| !cycle.is_empty()).collect()
}

fn reachable<'g>(graph: &'g Graph, from: &'g str) -> BTreeSet<&'g str> {
    let (mut reached, mut pending) = (BTreeSet::new(), vec![from]);
    while let Some(next) = pending.pop() {
        pending.extend(graph.get(next).into_iter().flatten().map(String::as_str).filter(|to| reached.insert(*to)));
    }
    reached
}

/// The module of a file. `None` for the files of further binaries, which are crates of their own.
fn module(folder: &str, file: &str) -> Option<Path> {
    let names = file.strip_prefix(folder)?.strip_suffix(".rs")?.split('/').skip(1);
    let path: Path = names.filter(|name| !["mod", "lib", "main"].contains(name)).map(str::to_owned).collect();
    let is_binary = file.contains("/src/bin/") || file == "node/src/main.rs";
    (!is_binary).then_some(path)
}

/// Every path in the code, with the name that it gets if a `use` imports it.
pub fn paths(code: &str) -> Vec<(String, Option<String>)> {
    let mut lines = code.lines().map(|line| line.split("//").next().unwrap_or("").trim());
    let mut found = Vec::new();
    while let Some(line) = lines.next() {
        match line.split_once("use ").filter(|(before, _)| before.is_empty() || before.starts_with("pub")) {
            Some((_, tree)) => {
                let mut tree = tree.to_owned();
                while !tree.ends_with(';') {
                    tree.push_str(lines.next().expect("a `use` ends with a semicolon"));
                }
                flatten(&tree, &mut found);
            }
            None => {
                let words = line.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
                found.extend(words.filter(|word| word.contains("::")).map(|word| (word.to_owned(), None)));
            }
        }
    }
    found
}

/// Expands `a::{b, c::{d as e}};` into its paths and their names.
fn flatten(tree: &str, into: &mut Vec<(String, Option<String>)>) {
    let mut prefixes = vec![String::new()];
    for piece in tree.split_inclusive(['{', '}', ',', ';']) {
        let (text, end) = piece.split_at(piece.len() - 1);
        let whole = format!("{}{}", prefixes.last().expect("balanced braces"), text.trim());
        if end == "{" {
            prefixes.push(whole);
            continue;
        }
        if !text.trim().is_empty() {
            let (path, alias) = whole.split_once(" as ").map_or((&*whole, None), |(path, alias)| (path, Some(alias)));
            let path = path.trim_end_matches("::self");
            into.push((path.to_owned(), alias.or(path.rsplit("::").next()).map(str::to_owned)));
        }
        if end == "}" {
            prefixes.pop();
        }
    }
}

/// A path as written in `module`, from the crate root. `None` if it is in another crate.
fn resolve(modules: &BTreeMap<Path, &str>, module: &Path, path: &str) -> Option<Path> {
    let mut resolved = module.clone();
    for (index, name) in path.split("::").enumerate() {
        match name {
            "crate" => resolved.clear(),
            "super" => drop(resolved.pop()),
            "self" => {}
            name => {
                resolved.push(name.to_owned());
                if index == 0 && !modules.contains_key(&resolved) {
                    return None;
                }
            }
        }
    }
    Some(resolved)
}

/// The module that defines the item at `path`, following re-exports.
fn defining_module(modules: &BTreeMap<Path, &str>, aliases: &BTreeMap<Path, Path>, mut path: Path) -> Path {
    loop {
        let length = (0..=path.len()).rev().find(|length| modules.contains_key(&path[..*length])).unwrap_or(0);
        match path.get(..=length).and_then(|item| aliases.get(item)) {
            Some(source) => path = [source, &path[length + 1..]].concat(),
            None => return path[..length].to_vec(),
        }
    }
}

#[test]
fn a_cycle_is_found_through_re_exports_nested_modules_and_inline_paths() {
    let files = [
        ("src/lib.rs", "mod x;"),
        ("src/x/mod.rs", "pub use b::{Thing as Other};"),
        ("src/x/a.rs", "use std::fmt;\nuse super::{\n    Other,\n    d::{self, D},\n};"),
        ("src/x/b.rs", "// use super::e::E;"),
        ("src/x/b/inner.rs", "fn f() { crate::x::c::g() }"),
        ("src/x/c.rs", "use super::a;"),
        ("src/x/d.rs", ""),
        ("src/x/e.rs", "use super::a::A;"),
    ];
    let graphs = graphs("src", files.into_iter());
    assert_eq!(graphs["src/x"]["a"], BTreeSet::from(["b".to_owned(), "d".to_owned()]));
    assert_eq!(cycles(&graphs["src/x"]), BTreeSet::from([BTreeSet::from(["a", "b", "c"])]));
}
