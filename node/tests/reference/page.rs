//! Reads and updates a page of `docs/reference`. meshctl's test includes this file too.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The root of the repository.
pub fn root() -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).parent().unwrap().to_owned()
}

/// A Markdown page.
pub struct Page {
    path: PathBuf,
    /// The text that the page should have. It starts as the content of the file.
    pub text: String,
}

impl Page {
    pub fn open(name: &str) -> Self {
        let path = root().join("docs/reference").join(name);
        Page { text: std::fs::read_to_string(&path).unwrap(), path }
    }

    /// Replaces the text between `<!-- generated: NAME -->` and the next `<!-- end -->`.
    pub fn fill(&mut self, name: &str, content: &str) {
        let marker = format!("<!-- generated: {name} -->");
        let start = self.text.find(&marker).unwrap_or_else(|| panic!("the page lacks {marker}")) + marker.len();
        let end = start + self.text[start..].find("<!-- end -->").unwrap();
        self.text.replace_range(start..end, &format!("\n\n{}\n\n", content.trim_end()));
    }

    /// The rows of all tables whose first column has this heading, without backticks.
    pub fn rows(&self, heading: &str) -> Vec<Vec<String>> {
        let tables = self.text.split("\n\n").filter(|block| block.starts_with(&format!("| {heading} |")));
        let cells = |row: &str| row.trim_matches('|').split('|').map(|cell| cell.trim().replace('`', "")).collect();
        tables.flat_map(|table| table.lines().skip(2)).map(cells).collect()
    }

    /// Fails unless the first column of the tables with this heading lists exactly `names`.
    pub fn assert_lists(&self, heading: &str, names: impl IntoIterator<Item = impl Into<String>>) {
        let documented = self.rows(heading).into_iter().map(|row| row[0].clone());
        assert_same(heading, documented, names.into_iter().map(Into::into));
    }

    /// Fails if the file differs from `text`. With `UPDATE` set, rewrites the file instead.
    pub fn assert_current(&self) {
        let stored = std::fs::read_to_string(&self.path).unwrap();
        if stored == self.text {
            return;
        }
        assert!(
            std::env::var_os("UPDATE").is_some(),
            "{} is out of date; run `UPDATE=1 cargo test --workspace --test reference`\nfirst difference: {:#?}",
            self.path.display(),
            stored.lines().zip(self.text.lines()).find(|(stored, expected)| stored != expected),
        );
        std::fs::write(&self.path, &self.text).unwrap();
    }
}

/// Fails unless the page and the code have the same set of items.
pub fn assert_same<T: Ord + Debug>(what: &str, page: impl IntoIterator<Item = T>, code: impl IntoIterator<Item = T>) {
    let (page, code) = (BTreeSet::from_iter(page), BTreeSet::from_iter(code));
    let (missing, stale) = (Vec::from_iter(code.difference(&page)), Vec::from_iter(page.difference(&code)));
    assert!(page == code, "{what}: not on the page: {missing:?}; not in the code: {stale:?}");
}

/// Formats a Markdown table.
pub fn table<const N: usize>(headings: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut text = format!("| {} |\n|{}\n", headings.join(" | "), "---|".repeat(N));
    for row in rows {
        text += &format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | "));
    }
    text
}

/// Formats values as a comma-separated list of code spans.
pub fn code_list(values: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    Vec::from_iter(values.into_iter().map(|value| format!("`{value}`"))).join(", ")
}

/// The `--help` of a command.
pub fn help(program: &str, subcommand: &[&str]) -> String {
    // The help shows the values of environment variables, and wraps at `COLUMNS`.
    let output = Command::new(program).args(subcommand).arg("--help").env_clear().output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The entries of a help text below headings such as `Options:`, except `--help`, as a table. It is empty if there are
/// none.
pub fn help_table(help: &str, headings: &[&str]) -> String {
    let mut rows: Vec<[String; 2]> = Vec::new();
    let mut is_wanted = false;
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        // Lines that continue a description are indented further.
        let begins_entry =
            line.starts_with("      --") || line.strip_prefix("  ").is_some_and(|it| !it.starts_with(' '));
        if !line.starts_with(' ') {
            is_wanted = headings.contains(&line);
        } else if is_wanted && begins_entry {
            let (name, text) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
            rows.push([format!("`{name}`"), text.trim().to_owned()]);
        } else if let Some([_, text]) = rows.last_mut().filter(|_| is_wanted) {
            let line = Vec::from_iter(line.split_whitespace()).join(" ");
            *text = match line.strip_prefix("- ").and_then(|value| value.split_once(": ")) {
                Some((value, meaning)) if text.ends_with(':') => format!("{text} `{value}`: {meaning}"),
                Some((value, meaning)) => format!("{text}. `{value}`: {meaning}"),
                None if line == "Possible values:" => format!("{}. {line}", text.trim_end_matches('.')),
                None => format!("{text} {line}").trim().to_owned(),
            };
        }
    }
    rows.retain(|[name, _]| !name.contains("--help"));
    let plain = |[name, text]: [String; 2]| [name, text.replace("=]", "]").replace('<', "&lt;")];
    if rows.is_empty() { String::new() } else { table(["Argument or flag", "Meaning"], rows.into_iter().map(plain)) }
}
