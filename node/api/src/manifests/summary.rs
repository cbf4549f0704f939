//! How much was read from a set of files, and what was left out.

use std::fmt;

/// The number of skipped names that the text lists.
const NAMED: usize = 10;

/// How much was read, and what was left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Summary {
    /// The manifest files, including those with errors.
    pub files: usize,
    /// The objects in them.
    pub objects: usize,
    /// The objects among them that have a kind that meshgate does not use.
    pub ignored: usize,
    /// Hidden files and folders, and files without the extension of a manifest.
    pub skipped: Vec<String>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |number: usize, noun: &str| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
        write!(f, "Read {} with {}", count(self.files, "file"), count(self.objects, "object"))?;
        if self.ignored > 0 {
            write!(f, ", {} of kinds that meshgate does not use", self.ignored)?;
        }
        if !self.skipped.is_empty() {
            // Names such as `policy.yaml.txt` come first, because they are the most likely to be mistakes.
            let mut names: Vec<&String> = self.skipped.iter().collect();
            names.sort_by_key(|name| ![".yaml", ".yml", ".json"].iter().any(|part| name.contains(part)));
            let named: Vec<String> = names.iter().take(NAMED).map(|name| name.escape_debug().to_string()).collect();
            write!(f, ". Skipped as hidden or not *.yaml, *.yml or *.json: {}", named.join(", "))?;
            if names.len() > NAMED {
                write!(f, " and {} more", names.len() - NAMED)?;
            }
        }
        f.write_str(".")
    }
}
