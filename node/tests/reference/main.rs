//! Keeps the pages in `docs/reference` in step with the code.
//!
//! Some parts of a page are generated, and `UPDATE=1 cargo test --workspace --test reference` rewrites them. The others
//! are written by hand, and a test compares the names in their tables with the code. meshctl has a test of the same
//! name for the pages that need its binary.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod access_log;
mod configuration;
mod crds;
mod findings;
mod limits;
mod metrics;
mod page;
mod peer;
mod reasons;
mod source;

#[test]
fn no_page_refers_to_rust_source() {
    for entry in std::fs::read_dir(page::root().join("docs/reference")).unwrap() {
        let path = entry.unwrap().path();
        for line in std::fs::read_to_string(&path).unwrap().lines() {
            let names_file = line
                .split(|c: char| !c.is_alphanumeric() && c != '.')
                .any(|word| word.ends_with(".rs") && word != "docs.rs");
            let has_rustdoc_link = line.contains("[`") && !line.contains("`](");
            assert!(!names_file && !has_rustdoc_link, "{}: {line}", path.display());
        }
    }
}
