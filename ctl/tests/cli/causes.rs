//! One mistake is shown as one cause, and `explain` gives the remedy of its code.

use std::fs;
use std::path::Path;

use crate::fake::{self, Run};

/// Analyzes the demo's manifests after the first `old` in one file has become `new`.
fn analyze_typo(file: &str, old: &str, new: &str) -> Run {
    let folder = tempfile::tempdir().unwrap();
    let demo = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../manifests/examples/demo");
    for entry in fs::read_dir(demo)
        .unwrap()
        .map(Result::unwrap)
        .filter(|it| it.path().extension().is_some_and(|it| it == "yaml"))
    {
        let text = fs::read_to_string(entry.path()).unwrap();
        let text = if entry.file_name() == file { text.replacen(old, new, 1) } else { text };
        fs::write(folder.path().join(entry.file_name()), text).unwrap();
    }
    fake::run(&format!("analyze -f {}", folder.path().display()))
}

/// The codes of the lines, with an arrow before those of effects.
fn codes(run: &Run) -> String {
    let code = |line: &str| {
        let arrow = if line.starts_with("  ->") { ">" } else { "" };
        format!("{arrow}{}", &line[line.find("MG").unwrap()..][..6])
    };
    Vec::from_iter(run.stdout.lines().map(code)).join(" ")
}

#[test]
fn one_typo_is_one_error_with_its_effects_below_it() {
    for (file, old, new, expected) in [
        ("60-policies.yaml", "requests:", "request:", "MG0017 >MG0381 >MG0016 >MG0011"),
        ("50-services.yaml", "ports:", "prots:", "MG0017 >MG0106 >MG0106 >MG0011"),
        ("50-services.yaml", "name: cart\n", "name: crat\n", "MG0106 >MG0106 >MG0106"),
        ("10-gateways.yaml", "protocol: HTTP\n", "protocol: HTP\n", "MG0201 >MG0302"),
        ("60-policies.yaml", "- name: portal", "- name: protal", "MG0101 >MG0382 >MG0382"),
        ("shop-tls.yaml", "tls.crt:", "tls.cert:", "MG0011 >MG0103"),
    ] {
        let run = analyze_typo(file, old, new);
        assert_eq!((codes(&run).as_str(), run.code), (expected, 1), "{}", run.stdout);
        assert!(run.stderr.contains("1 error, 0 warnings."), "{}", run.stderr);
    }
}

#[test]
fn two_mistakes_in_one_object_stay_two_errors() {
    let run = analyze_typo("60-policies.yaml", "requests: 5, per: 1m", "requests: 0, per: soon");
    assert!(run.stderr.contains("2 errors, 0 warnings."), "{}{}", run.stdout, run.stderr);
}

#[test]
fn explain_prints_the_remedy_of_a_code_without_a_peer() {
    let server = format!("--server {}", fake::nobody());
    let run = fake::run(&format!("{server} explain MG0375"));
    assert!(run.code == 0 && run.stdout.starts_with("MG0375 (warning)\n"), "{}", run.stderr);
    assert!(run.stdout.contains("Protect that way too"), "{}", run.stdout);
    let linked = fake::run(&format!("{server} explain mg0508")).stdout;
    assert!(linked.contains("is rejected (docs/guides/issuer.md). The"), "{linked}");
    assert_eq!(fake::run(&format!("{server} explain MG9999")).code, 2);
}
