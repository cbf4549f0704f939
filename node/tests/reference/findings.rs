//! `findings.md`. The compiler's codes are generated from their summaries. The other codes are plain constants, so
//! their rows are written by hand.

use meshgate_core::compile::codes;

use crate::page::{Page, table};
use crate::source;

#[test]
fn the_page_lists_every_code() {
    let mut page = Page::open("findings.md");
    for group in ["MG01", "MG02", "MG03", "MG04"] {
        let rows = codes::ALL.iter().filter(|code| code.id.starts_with(group)).map(|code| {
            [code.id.to_owned(), format!("{:?}", code.severity).to_lowercase(), code.summary.trim().to_owned()]
        });
        page.fill(group, &table(["Code", "Severity", "Meaning and remedy"], rows));
    }
    page.assert_current();
    let code = source::read_all("node").concat();
    page.assert_lists("Code", source::identifiers(&code, "MG").filter(|id| id.len() == "MG0000".len()));
}
