//! Golden encodings from version 1, which every later version must be able to read. Each is one line of a file in
//! `testdata/v1`, and is never rewritten. `UPDATE=1 cargo test --workspace --lib` adds the line of a new message.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::Path;

/// Returns the golden bytes stored under `name`. With `UPDATE` set, a missing entry is recorded from `now`.
pub(crate) fn frozen(file: &str, name: &str, now: &[u8]) -> Vec<u8> {
    let folder = Path::new(&std::env::var("CARGO_MANIFEST_DIR").expect("cargo runs the tests")).join("../testdata/v1");
    let path = folder.join(format!("{file}.hex"));
    let text = fs::read_to_string(&path).unwrap_or_default();
    if let Some(digits) = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')) {
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        return (0..digits.len()).step_by(2).map(byte).collect();
    }
    assert!(std::env::var_os("UPDATE").is_some(), "{name} is not in {}: UPDATE=1 adds it", path.display());
    let line = now.iter().fold(format!("{name} "), |mut line, byte| {
        write!(line, "{byte:02x}").unwrap();
        line
    });
    let mut file = OpenOptions::new().create(true).append(true).open(path).unwrap();
    writeln!(file, "{line}").unwrap();
    now.to_vec()
}
