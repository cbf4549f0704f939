//! Reaching a mesh through kubectl, for which a script stands in, and running as its plugin.

use std::fs;
use std::process::Command;

use crate::fake::inspect::current;
use crate::fake::{self, Run, Running, Served, mesh, meshctl};

struct Cluster(tempfile::TempDir);

impl Cluster {
    /// A cluster with a ready gateway pod for each peer, named `a`, `b`, ..., and pods that must be passed over.
    fn new(peers: &[&Served]) -> Self {
        let cluster = Cluster(tempfile::tempdir().unwrap());
        let mut pods = "0-helper True meshgate-helper\n".to_owned();
        for (name, peer) in ["a", "b"].iter().zip(peers) {
            pods.push_str(&format!("{name} True meshgate-gateway\n"));
            cluster.write(name, &peer.address);
        }
        cluster.write("pods", &pods);
        cluster
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.0.path().join(file), text).unwrap();
    }

    fn calls(&self) -> String {
        fs::read_to_string(self.0.path().join("calls")).unwrap_or_default()
    }

    fn command(&self, args: &str) -> Command {
        let (tests, path) = (std::env::var("CARGO_MANIFEST_DIR").unwrap(), std::env::var("PATH").unwrap());
        let mut command = meshctl(args);
        command.current_dir(self.0.path()).env("PATH", format!("{tests}/tests/cli/cluster/bin:{path}"));
        command.env("MESHCTL", env!("CARGO_BIN_EXE_meshctl"));
        command
    }

    fn run(&self, args: &str) -> Run {
        self.command(args).output().unwrap().into()
    }
}

#[test]
fn live_traffic_goes_through_exec_in_a_current_pod() {
    let (older, newer) = (mesh::fake().serve(), current().serve_with_socket());
    let cluster = Cluster::new(&[&older, &newer]);
    cluster.write("a.error", "error: unrecognized subcommand 'relay'\n\ncommand terminated with exit code 2\n");
    let run = cluster.run("--context test tap --count 2 --no-headers");
    assert_eq!((run.code, run.stdout.lines().count()), (0, 2), "{}", run.stderr);
    let calls = cluster.calls();
    assert!(calls.ends_with("-i b -c meshgate -- meshctl relay\n") && !calls.contains("0-helper"), "{calls}");
}

#[test]
fn a_missing_permission_is_named() {
    let peer = current().serve_with_socket();
    let cluster = Cluster::new(&[&peer]);
    cluster.write("a.error", "Error from server (Forbidden): pods \"a\" is forbidden\n");
    let run = cluster.run("--context test top --once");
    assert!(run.code == 3 && run.stderr.contains("`create` on pods/exec"), "{}", run.stderr);
    let run = cluster.run("--context test routes --stats");
    assert!(run.code == 0 && run.stdout.contains("shop/cart") && run.stderr.contains("pods/exec"), "{}", run.stderr);
}

#[test]
fn a_named_server_never_leads_to_kubectl() {
    let (named, other) = (current().serve(), current().serve_with_socket());
    let cluster = Cluster::new(&[&other]);
    assert_eq!(cluster.run(&format!("--server {} top --once", named.address)).code, 3);
    assert_eq!(cluster.calls(), "");
}

#[test]
fn an_older_pod_is_passed_over() {
    let (older, newer) = (mesh::fake().serve(), current().serve());
    assert_eq!(Cluster::new(&[&older, &newer]).run("--context test endpoints").code, 0);
    let run = Cluster::new(&[&older]).run("--context test endpoints");
    assert!(run.code == 3 && run.stderr.contains("does not support this: pod/a\n"), "{}", run.stderr);
}

#[test]
fn a_dead_port_forward_is_started_again() {
    let mut renamed = mesh::fake();
    renamed.peers.peers[0].node = "node-z".into();
    let (first, second) = (mesh::fake().serve(), renamed.serve());
    let cluster = Cluster::new(&[&first]);
    let mut watch = Running::start(cluster.command("--context test peers --watch --no-headers"));
    let listed = [(); 4].map(|()| watch.line());
    assert!(listed[0].starts_with("node-a"), "{listed:?}");
    cluster.write("a", &second.address);
    drop(first);
    let (new, gone) = (watch.line(), watch.line());
    assert!(new.starts_with("node-z") && gone.starts_with("node-a") && gone.ends_with("gone"), "{new}\n{gone}");
    assert_eq!(watch.stop().0, 0);
}

/// Runs meshctl through a link with another name.
fn run_as(name: &str, args: &[&str]) -> Run {
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join(name);
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_meshctl"), &link).unwrap();
    Command::new(link).args(args).env_remove("MESHCTL_SERVER").output().unwrap().into()
}

#[test]
fn the_plugin_names_itself_as_the_user_types_it() {
    let help = run_as("kubectl-meshgate", &["help", "routes"]);
    assert!(help.stdout.contains("Usage: kubectl meshgate routes [OPTIONS]"), "{}", help.stdout);
    let older = mesh::fake().serve();
    let run = run_as("kubectl-meshgate", &["endpoints", "--server", &older.address]);
    assert!(run.stderr.contains("check: `kubectl meshgate version`"), "{}", run.stderr);
}

#[test]
fn the_plugin_completes_its_arguments() {
    let complete = |words: &[&str]| run_as("kubectl_complete-meshgate", words).stdout;
    assert_eq!(complete(&["r"]), "routes\n:4\n");
    assert_eq!(complete(&["routes", "--st"]), "--stats\n:4\n");
    assert_eq!(complete(&["routes", "-o", "w"]), "wide\n:4\n");
    assert_eq!(complete(&["top", ""]), "routes\nworkloads\ncalls\n:4\n");
    assert_eq!(complete(&["analyze", "-f", ""]), ":0\n");
}

#[test]
fn bash_completes_subcommands_and_their_flags() {
    let script = fake::run("completion bash").stdout;
    for (words, expected) in [("r", "routes"), ("tap --ma", "--max-rate"), ("bug-report --no-h", "--no-headers")] {
        let ask = format!(
            "{script}\nCOMP_WORDS=(meshctl {words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
            _meshctl meshctl \"${{COMP_WORDS[-1]}}\" \"${{COMP_WORDS[-2]}}\"; echo \"${{COMPREPLY[*]}}\""
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, ask).unwrap();
        let run = Run::from(Command::new("bash").arg(file.path()).output().unwrap());
        assert_eq!(run.stdout.trim(), expected, "{}", run.stderr);
    }
    for shell in ["zsh", "fish"] {
        let script = fake::run(&format!("completion {shell}")).stdout;
        assert!(script.contains("max-rate") && !script.contains("relay"), "{shell}");
    }
}
