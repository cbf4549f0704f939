//! Bytes as version 1 wrote them, which every later version must read: one line each in `testdata/v1`. Nothing
//! rewrites them. A message that is not there yet gets its line by `UPDATE=1 cargo test --workspace --lib`.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::Path;

/// What version 1 wrote under this name. `now` is only written down where there is nothing yet.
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
