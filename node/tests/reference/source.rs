//! Reads facts from the source text, where no API exposes them.

use std::path::Path;

use crate::page::root;

/// The text of a source file without its unit tests. `path` is relative to the repository.
pub fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.split("\n#[cfg(test)]\nmod tests {").next().unwrap().to_owned()
}

/// The text of every source file under a directory, without tests.
pub fn read_all(directory: impl AsRef<Path>) -> Vec<String> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(root().join(directory)).unwrap() {
        let path = entry.unwrap().path();
        if ["tests", "testdata", "fuzz", "target"].map(Some).contains(&path.file_stem().unwrap().to_str()) {
            continue;
        }
        if path.is_dir() {
            files.extend(read_all(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(read(&path));
        }
    }
    files
}

/// The string literals that directly follow `before`, ignoring white space.
pub fn literals_after<'a>(text: &'a str, before: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(before).skip(1).filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next())
}

/// The value of the argument at the offset `at`: a string literal, or a variable that an earlier `let` binds to one.
pub fn string_argument(text: &str, at: usize) -> String {
    let (before, argument) = (&text[..at], text[at..].trim_start());
    let literal = argument.strip_prefix('"').unwrap_or_else(|| {
        let variable = argument.split([',', ')']).next().unwrap();
        let value = before.rsplit_once(&format!("let {variable} =")).map(|(_, value)| value.trim_start());
        value.and_then(|value| value.strip_prefix('"')).unwrap_or_else(|| panic!("`{variable}` is no string literal"))
    });
    let value = String::from_iter(literal.split('"').next().unwrap().split("\\\n").map(str::trim_start));
    assert!(!value.contains(['\\', '\n']), "an escape or a line break in `{value}`");
    value
}

/// The string literals that start with `prefix` and consist of one identifier.
pub fn identifiers<'a>(text: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let is_identifier = |piece: &&str| piece.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    text.split('"').filter(move |piece| piece.starts_with(prefix)).filter(is_identifier)
}

/// A field of a struct, or a variant of an enum.
pub struct Member {
    pub name: String,
    /// The type of a field.
    pub rust_type: String,
    /// The doc comment, on one line.
    pub doc: String,
}

/// The direct members of the block whose first line ends in `opening`, such as `struct Config {`.
pub fn members(text: &str, opening: &str) -> Vec<Member> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut lines = text.lines().skip_while(|line| !line.ends_with(opening));
    let outer = indent(lines.next().unwrap_or_else(|| panic!("no `{opening}` in the source")));
    let body = lines.take_while(|line| line.is_empty() || indent(line) > outer);
    let (mut members, mut doc) = (Vec::new(), Vec::new());
    for line in body.filter(|line| indent(line) == outer + 4).map(str::trim) {
        if let Some(words) = line.strip_prefix("///") {
            doc.push(words.trim());
        } else if line.starts_with(char::is_alphabetic) {
            let line = line.trim_start_matches("pub ").trim_end_matches([',', '{', ' ']);
            let (name, rust_type) = line.split_once(": ").unwrap_or((line, ""));
            let doc = std::mem::take(&mut doc).join(" ");
            members.push(Member { name: name.to_owned(), rust_type: rust_type.to_owned(), doc });
        }
    }
    members
}
