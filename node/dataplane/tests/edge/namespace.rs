//! Test support: runs a test in a network namespace of its own.

use std::process::Command;

const INSIDE: &str = "EDGE_TEST_IN_NAMESPACE";

/// Returns true inside the namespace. Outside, runs `test` again inside one, asserts that it passed, and returns false.
pub fn entered(test: &str) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
        return true;
    }
    let mut again = Command::new("unshare");
    again.arg("--net").arg(std::env::current_exe().unwrap()).args(["--ignored", "--exact", test]).env(INSIDE, "1");
    let output = again.output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{stdout}{stderr}");
    false
}
