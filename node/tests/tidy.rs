//! Enforces the rules of ARCHITECTURE.md that the compiler does not: layering, import cycles, where third-party crates
//! may appear, and the length of files and functions.

#![allow(clippy::panic, reason = "an integration test")]

#[path = "tidy/facade.rs"]
mod facade;
#[path = "tidy/imports.rs"]
mod imports;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The crates by folder, from the top layer down. A crate depends only on crates of lower layers.
const CRATE_LAYERS: &[&[&str]] = &[
    &["node", "node/fuzz", "node/pack", "node/testkit", "ctl", "bench"],
    &["node/demo", "node/dataplane", "node/control"],
    &["node/tunnel", "node/replica", "ctl/dashboard"],
    &["node/identity", "node/http", "node/ambient"],
    &["node/config", "node/runtime", "node/wire", "node/api"],
    &["node/core", "node/version", "proto"],
];

/// Folders whose modules are layered, from the top layer down. A module imports from its own layer and lower ones.
const FOLDER_LAYERS: &[(&str, &[&[&str]])] = &[
    ("node/src", &[&["app"], &["admin"]]),
    ("node/dataplane/src", &[&["edge"], &["capture"], &["proxy"]]),
    ("node/replica/src", &[&["replicate"], &["gossip"]]),
    (
        "node/dataplane/src/proxy",
        &[
            &["request"],
            &["inbound"],
            &["layer4"],
            &["filter"],
            &["upstream"],
            &["exchange"],
            &["policy", "state"],
            &["transport"],
            &["availability", "telemetry"],
            &["trust_anchors"],
            &["client_chain", "local_reply", "origin", "reason"],
        ],
    ),
    (
        "node/core/src/compile",
        &[
            &["incremental"],
            &["ingress"],
            &["route"],
            &["world"],
            &["policy"],
            &["ingress_class"],
            &["gateway"],
            &["objects"],
            &["matching"],
            &["diagnostics"],
        ],
    ),
];

/// The most sibling modules that may import each other, directly or through one another.
const MAX_CYCLE: usize = 4;

/// Third-party crates, and the only places in a peer that may name them.
const HOMES: &[(&str, &[&str])] = &[
    ("chitchat", &["node/replica/src/gossip"]),
    ("quinn", &["node/tunnel", "node/dataplane/src/edge"]),
    ("h3", &["node/dataplane/src/edge"]),
    ("kube", &["node/control", "node/api"]),
    ("k8s_openapi", &["node/control", "node/api"]),
    (
        "prost",
        &[
            "node/wire",
            "node/tunnel",
            "node/replica",
            "node/runtime/src/migration",
            "node/src/admin",
            "node/fuzz",
            "node/dataplane/src/proxy/filter/external_auth/grpc.rs",
            "node/dataplane/src/proxy/filter/external_auth/grpc_fields.rs",
            "node/dataplane/src/proxy/upstream/picker",
            "node/dataplane/src/proxy/upstream/health_checks/grpc.rs",
            "node/dataplane/src/proxy/telemetry",
        ],
    ),
    ("tonic", &["node/replica/src/replicate", "node/src/admin", "node/demo", "node/identity/src/join"]),
    ("opentelemetry", &["node/dataplane/src/proxy/telemetry"]),
    ("opentelemetry_sdk", &["node/dataplane/src/proxy/telemetry"]),
    ("opentelemetry_otlp", &["node/dataplane/src/proxy/telemetry"]),
    ("hickory_resolver", &["node/dataplane/src/proxy/transport/dns.rs"]),
    ("hickory_proto", &["node/ambient/src/lookups", "node/fuzz"]),
    ("jsonwebtoken", &["node/identity"]),
    ("rcgen", &["node/identity", "node/demo"]),
];

/// Crates that `meshgate-core` must not depend on.
const IMPURE: &[&str] = &["tokio", "kube", "quinn", "hyper", "rustls", "prost", "chitchat", "rand", "mio", "socket2"];

/// The files outside `app` that spawn a task or thread, and what ends it.
const SPAWNS: &[(&str, &str)] = &[
    (
        "node/dataplane/src/proxy/upstream/picker/stream.rs",
        "a finished call, until the picker has closed it or 5 s have passed",
    ),
    ("node/ambient/src/cni/installer.rs", "keeps the CNI plugin installed: joined when the helper stops"),
    ("node/ambient/src/cni/plugin/request.rs", "one request to the helper: has timeouts, or ends with the plugin"),
    ("node/ambient/src/helper/mod.rs", "the helper's threads: joined by `run`, or end with the process"),
    ("node/ambient/src/helper/server.rs", "the threads of the helper's clients: end with their connections"),
    ("node/dataplane/src/proxy/telemetry/span_export.rs", "exports spans: joined when Spans is dropped"),
    ("node/dataplane/src/edge/listen.rs", "a listener's acceptor: stopped and awaited by the acceptor thread"),
    ("node/dataplane/src/edge/mod.rs", "the acceptor thread: joined by the edge's future"),
    (
        "node/dataplane/src/proxy/filter/oidc/refresh.rs",
        "refreshes one session, even if its client leaves: has a timeout",
    ),
    ("node/dataplane/src/edge/pod_udp/flow.rs", "reads a path that a flow has left: has a timeout"),
    ("node/dataplane/src/edge/http2.rs", "a stream of an HTTP/2 connection: ends with it"),
    (
        "node/dataplane/src/edge/worker_thread.rs",
        "a worker thread: joined by the edge's future, or ends with the tunnel",
    ),
    ("node/dataplane/src/proxy/filter/mirror.rs", "sends one mirrored request: bounded in number and time"),
    ("node/dataplane/src/proxy/state/external_hosts.rs", "looks up one host: bounded in number and time"),
    ("node/dataplane/src/proxy/transport/collecting.rs", "collects unread HTTP/2 data once: never waits"),
    ("node/dataplane/src/proxy/transport/pool/connect.rs", "drives one upstream connection: ends with it"),
    ("node/http/src/http2/client.rs", "uploads one request's body: ends with its stream"),
    ("node/http/src/http2/duplex.rs", "delays a reset: bounded in time"),
    ("node/replica/src/replicate/store/mod.rs", "the disk writer's thread: joined by the replica's future"),
    ("node/runtime/src/migration/turns.rs", "spaces the moves of connections: bounded in number and time"),
    ("node/runtime/src/watchdog.rs", "logs the last message before the process exits"),
    ("node/tunnel/src/inbound/deferred.rs", "serves one resumable request: ends with it"),
    ("node/tunnel/src/inbound/relay.rs", "relays one connection: ends with it, once its last bytes are delivered"),
    ("node/tunnel/src/outbound/client.rs", "uploads one request's body: aborted with its response"),
    ("node/tunnel/src/resume/stream/split.rs", "drives one request's stream: ends once its last bytes have arrived"),
    ("node/tunnel/src/socket/udp.rs", "sends the packets that a socket holds back: one at a time, and ends with that"),
];

const MAX_FILE: usize = 500;
const MAX_FUNCTION: usize = 70;

/// Files and functions that may be longer, each with its reason.
const EXCEPTIONS: &[(&str, &str)] = &[];

struct Source {
    shown: String,
    text: String,
}

impl Source {
    /// The code without its unit tests, which always stand last.
    fn code(&self) -> &str {
        let is_inline = |at: &usize| self.text[*at..].lines().nth(2).is_some_and(|line| line.ends_with('{'));
        let tests = self.text.match_indices("\n#[cfg(test)]\nmod ").map(|(at, _)| at).find(is_inline);
        &self.text[..tests.unwrap_or(self.text.len())]
    }

    fn is_compat(&self) -> bool {
        self.shown.ends_with("/compat.rs") || self.shown.contains("/compat/")
    }

    fn is_test(&self) -> bool {
        self.shown.ends_with("tests.rs")
            || self.shown.contains("/tests/")
            || self.shown.ends_with("/testing.rs")
            || self.shown.starts_with("node/testkit/")
    }
}

fn root() -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").expect("cargo runs the tests"))
        .parent()
        .expect("node/ is inside the workspace")
        .to_owned()
}

fn sources(folders: &[&str]) -> Vec<Source> {
    fn walk(folder: &Path, into: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
            let path = entry.expect("a readable entry").path();
            if path.is_dir() {
                walk(&path, into);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                into.push(path);
            }
        }
    }
    let root = root();
    let mut paths = Vec::new();
    for folder in folders {
        walk(&root.join(folder), &mut paths);
    }
    paths.sort();
    assert!(!paths.is_empty(), "no sources found: the test would prove nothing");
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).expect("a readable source");
        let shown = path.strip_prefix(&root).expect("below the root").display().to_string();
        Source { shown, text }
    };
    paths.into_iter().map(read).collect()
}

fn crates() -> impl Iterator<Item = &'static str> {
    CRATE_LAYERS.iter().copied().flatten().copied()
}

fn everything() -> Vec<Source> {
    crates().flat_map(|folder| sources(&[&format!("{folder}/src")])).collect()
}

/// The sources of the crates below `node/`, without their tests.
fn peer_sources() -> Vec<Source> {
    everything().into_iter().filter(|source| source.shown.starts_with("node/") && !source.is_test()).collect()
}

/// The imports between sibling modules, for every folder of every crate.
fn import_graphs() -> imports::Graphs {
    let mut graphs = imports::Graphs::new();
    for folder in crates().map(|folder| format!("{folder}/src")) {
        let sources = sources(&[&folder]);
        // Aliases for released paths point everywhere, and nothing uses them.
        let counted = sources.iter().filter(|source| !source.is_test() && !source.is_compat());
        graphs.extend(imports::graphs(&folder, counted.map(|source| (source.shown.as_str(), source.code()))));
    }
    graphs
}

/// The index of the layer that holds `name`. The top layer is 0.
fn depth(layers: &[&[&str]], name: &str) -> Option<usize> {
    layers.iter().position(|layer| layer.contains(&name))
}

#[test]
fn a_crate_depends_only_on_lower_layers() {
    let arguments = ["metadata", "--no-deps", "--offline", "--format-version", "1"];
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(root()).output().expect("cargo runs");
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("cargo prints metadata");
    let workspace = Path::new(metadata["workspace_root"].as_str().expect("a workspace root"));
    let layer = |folder: &Path| {
        let folder = folder.strip_prefix(workspace).expect("inside the workspace").display().to_string();
        depth(CRATE_LAYERS, &folder).unwrap_or_else(|| panic!("add {folder} to CRATE_LAYERS and ARCHITECTURE.md"))
    };
    let mut wrong = Vec::new();
    for package in metadata["packages"].as_array().expect("packages") {
        let own = layer(Path::new(package["manifest_path"].as_str().expect("a path")).parent().expect("a folder"));
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            if dependency["kind"] != "dev" && dependency["path"].as_str().is_some_and(|to| layer(Path::new(to)) <= own)
            {
                wrong.push(format!("{} depends on {}", package["name"], dependency["name"]));
            }
        }
    }
    assert!(wrong.is_empty(), "dependencies that do not point down:\n{}", wrong.join("\n"));
}

#[test]
fn a_layered_module_never_imports_from_a_higher_layer() {
    let graphs = import_graphs();
    let mut wrong = Vec::new();
    for (folder, layers) in FOLDER_LAYERS {
        let layer = |name: &str| depth(layers, name).unwrap_or_else(|| panic!("add {folder}/{name} to FOLDER_LAYERS"));
        for (from, imported) in &graphs[*folder] {
            let upward = imported.iter().filter(|to| layer(to) < layer(from));
            wrong.extend(upward.map(|to| format!("{folder}: {from} imports {to}")));
        }
    }
    assert!(wrong.is_empty(), "imports that point up:\n{}", wrong.join("\n"));
}

#[test]
fn import_cycles_stay_small() {
    let mut wrong = Vec::new();
    for (folder, graph) in import_graphs() {
        let large = imports::cycles(&graph).into_iter().filter(|cycle| cycle.len() > MAX_CYCLE);
        wrong.extend(large.map(|cycle| format!("{folder}: {cycle:?}")));
    }
    let advice = "move what they share into a module that imports none of them";
    assert!(wrong.is_empty(), "more than {MAX_CYCLE} modules import each other; {advice}:\n{}", wrong.join("\n"));
}

#[test]
fn third_party_crates_stay_in_their_place() {
    let mut wrong = Vec::new();
    for source in peer_sources() {
        for (krate, homes) in HOMES {
            let named = source.code().lines().filter(|line| !line.trim_start().starts_with("//")).any(|line| {
                line.match_indices(&format!("{krate}::"))
                    .any(|(at, _)| !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == ':'))
            });
            if named && !homes.iter().any(|home| source.shown.starts_with(home)) {
                wrong.push(format!("{}: `{krate}` may be used only in {homes:?}", source.shown));
            }
        }
    }
    assert!(wrong.is_empty(), "third-party crates outside their place:\n{}", wrong.join("\n"));
}

#[test]
fn files_and_functions_stay_short() {
    let mut wrong = Vec::new();
    for source in everything() {
        if EXCEPTIONS.iter().any(|(path, _)| *path == source.shown) {
            continue;
        }
        let lines = source.code().lines().count();
        if lines > MAX_FILE {
            wrong.push(format!("{}: {lines} lines, at most {MAX_FILE}", source.shown));
        }
        for (name, length) in functions(source.code()) {
            if length > MAX_FUNCTION {
                wrong.push(format!("{}: fn {name} has {length} lines, at most {MAX_FUNCTION}", source.shown));
            }
        }
    }
    assert!(wrong.is_empty(), "too long:\n{}", wrong.join("\n"));
}

/// Functions and their lengths. Relies on rustfmt: a body ends at the brace that is indented as
/// its `fn` line is.
fn functions(code: &str) -> Vec<(String, usize)> {
    let lines: Vec<&str> = code.lines().collect();
    let mut found = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let indent = line.len() - line.trim_start().len();
        let words: Vec<&str> = line.split_whitespace().collect();
        let Some(position) = words.iter().position(|word| *word == "fn") else { continue };
        let is_definition = words[..position]
            .iter()
            .all(|word| ["pub", "pub(crate)", "pub(super)", "async", "const", "unsafe", "extern"].contains(word));
        // A trait's function without a body.
        if !is_definition || line.ends_with(';') {
            continue;
        }
        let name = words.get(position + 1).map_or("", |word| word.split(['(', '<']).next().unwrap_or(""));
        let close = format!("{}}}", " ".repeat(indent));
        let end = lines[at..].iter().position(|line| *line == close || line.ends_with(';') && !line.starts_with(' '));
        if let Some(end) = end {
            found.push((name.to_owned(), end + 1));
        }
    }
    found
}

#[test]
fn the_function_scanner_sees_what_it_should() {
    let code = "pub async fn one() {\n    two();\n}\n\nimpl X {\n    fn three(&self) -> u8 {\n        3\n    }\n}\n";
    assert_eq!(functions(code), [("one".to_owned(), 3), ("three".to_owned(), 3)]);
}

#[test]
fn every_file_says_what_it_is() {
    let silent: Vec<String> = everything()
        .iter()
        .filter(|source| !source.text.starts_with("//!"))
        .map(|source| source.shown.clone())
        .collect();
    assert!(silent.is_empty(), "without a `//!` line:\n{}", silent.join("\n"));
}

#[test]
fn no_unbounded_channel() {
    let mut wrong = Vec::new();
    for source in everything() {
        for (number, line) in source.code().lines().enumerate() {
            if line.contains("unbounded_channel") || line.contains("mpsc::channel()") {
                wrong.push(format!("{}:{}: {}", source.shown, number + 1, line.trim()));
            }
        }
    }
    assert!(wrong.is_empty(), "every queue has a named bound:\n{}", wrong.join("\n"));
}

#[test]
fn only_app_spawns_long_lived_tasks() {
    let mut wrong = Vec::new();
    let mut used = Vec::new();
    for source in peer_sources() {
        let spawns = ["tokio::spawn(", "spawn_local(", "thread::spawn(", "thread::Builder::new("];
        if source.shown.starts_with("node/src/app/") || !spawns.iter().any(|spawn| source.code().contains(spawn)) {
            continue;
        }
        match SPAWNS.iter().find(|(path, _)| *path == source.shown) {
            Some((path, _)) => used.push(*path),
            None => wrong.push(source.shown.clone()),
        }
    }
    assert!(wrong.is_empty(), "return a future to `app`, or name the owner in SPAWNS:\n{}", wrong.join("\n"));
    let unused: Vec<_> = SPAWNS.iter().filter(|(path, _)| !used.contains(path)).collect();
    assert!(unused.is_empty(), "named in SPAWNS without need: {unused:?}");
}

#[test]
fn core_is_pure() {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "-p", "meshgate-core", "-e", "normal", "--prefix", "none", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(tree.contains("meshgate-core"), "{tree}");
    for line in tree.lines() {
        let name = line.split_whitespace().next().unwrap_or("");
        assert!(!IMPURE.contains(&name), "meshgate-core depends on {name}");
    }
    for source in sources(&["node/core/src"]).into_iter().filter(|source| !source.is_test()) {
        let code = source.code();
        for forbidden in
            [".await", "async fn", "Instant::now", "SystemTime::now", "std::fs", "std::net::Tcp", "std::thread"]
        {
            assert!(!code.contains(forbidden), "{}: {forbidden}", source.shown);
        }
    }
}

#[test]
fn nothing_names_a_machine() {
    let mut wrong = Vec::new();
    for source in everything() {
        for needle in ["/work/", "/root/"] {
            if source.text.contains(needle) {
                wrong.push(format!("{}: {needle}", source.shown));
            }
        }
    }
    assert!(wrong.is_empty(), "paths of one machine:\n{}", wrong.join("\n"));
}

#[test]
fn each_security_guarantee_names_a_test_that_exists() {
    let page = fs::read_to_string(root().join("docs/security.md")).expect("the page exists");
    let (_, table) = page.split_once("| Cannot | Test |\n").expect("it has the table");
    for row in table.lines().skip(1) {
        let name = row.rsplit('|').nth(1).and_then(|cell| cell.split('`').nth(1)).expect("each row names a test");
        let mut grep = Command::new("grep");
        grep.args(["-rqE", &format!(r"(fn|def) {name}\("), "node", "chaos", "manifests", "conformance/lab"]);
        assert!(grep.current_dir(root()).status().expect("grep runs").success(), "no test is called {name}");
    }
}
