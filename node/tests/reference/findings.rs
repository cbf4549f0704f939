//! `findings.md`, generated from the explanations of the codes.

use meshgate_core::compile::explanations;

use crate::page::{Page, assert_same, table};
use crate::source;

const GROUPS: [&str; 9] = ["MG000", "MG001", "MG002", "MG003", "MG01", "MG02", "MG03", "MG04", "MG05"];

#[test]
fn the_page_explains_every_code() {
    let mut page = Page::open("findings.md");
    for group in GROUPS {
        let rows = explanations().filter(|it| it.code.starts_with(group)).map(|it| {
            let anchor = format!("<a id=\"{}\"></a>", it.code.to_lowercase());
            [anchor + it.code, it.severity.to_owned(), it.text.to_owned()]
        });
        page.fill(group, &table(["Code", "Severity", "Meaning and remedy"], rows));
    }
    page.assert_current();
    let mut files = source::read_all("node");
    files.retain(|file| !file.contains("pub fn explanations("));
    let code = files.concat();
    let reported = source::identifiers(&code, "MG").filter(|id| id.len() == "MG0000".len());
    let listed = explanations().map(|it| it.code).filter(|id| GROUPS.iter().any(|group| id.starts_with(group)));
    assert_same("finding codes", listed, reported);
}
