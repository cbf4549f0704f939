//! Reads the golden files of other crates' tests, for use as seeds. Paths are relative to this crate's folder, which
//! is the working directory of both `cargo test` and `run`.

use std::fs;

/// The named messages in `node/testdata/v1/<file>.hex`.
pub(crate) fn messages(file: &str) -> Vec<(String, Vec<u8>)> {
    let text = fs::read_to_string(format!("../testdata/v1/{file}.hex")).expect("the golden file is readable");
    text.lines().filter_map(|line| line.split_once(' ')).map(|(name, hex)| (name.to_owned(), from_hex(hex))).collect()
}

/// The names and contents of the files in `node/wire/testdata`, sorted by name.
pub(crate) fn wire_files() -> Vec<(String, Vec<u8>)> {
    let read = |entry: std::io::Result<fs::DirEntry>| {
        let entry = entry.ok()?;
        let name = entry.file_name().to_str()?.strip_suffix(".hex")?.to_owned();
        Some((name, from_hex(&fs::read_to_string(entry.path()).ok()?)))
    };
    let mut files: Vec<_> = fs::read_dir("../wire/testdata").expect("the folder exists").filter_map(read).collect();
    files.sort();
    files
}

fn from_hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.chars().filter_map(|digit| digit.to_digit(16)).map(|digit| digit as u8).collect();
    digits.as_chunks().0.iter().map(|[high, low]| high << 4 | low).collect()
}
