//! `meshctl explain MG0375`: prints what a finding code means, and its remedy.

use meshgate_core::compile::explanations;
use serde::Serialize;

use crate::failure::{Failure, Outcome};
use crate::screen::Screen;
use crate::table::plain;

/// The document of `-o json` and `-o yaml`.
#[derive(Serialize)]
struct Explained {
    code: &'static str,
    /// `error`, `warning`, or `error or warning`.
    severity: &'static str,
    /// The meaning and the remedy.
    text: String,
}

/// Whether an argument is written like a finding code. A host of that name needs a scheme or a path.
pub fn is_code(text: &str) -> bool {
    text.split_at_checked(2).is_some_and(|(prefix, number)| {
        prefix.eq_ignore_ascii_case("MG") && number.len() == 4 && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

pub fn run(screen: &Screen, code: &str) -> Result<Outcome, Failure> {
    screen.refuse_names("explain CODE")?;
    let unknown = || Failure::Usage(format!("this version of meshctl knows no finding code {code}"));
    let found = explanations().find(|it| it.code.eq_ignore_ascii_case(code)).ok_or_else(unknown)?;
    let explained = Explained { code: found.code, severity: found.severity, text: without_links(found.text) };
    if screen.is_document() {
        screen.document(&explained)?;
    } else {
        let title = format!("{} ({})", explained.code, explained.severity);
        screen.lines(&[vec![plain(title)], vec![plain(&explained.text)]])?;
    }
    Ok(Outcome::Success)
}

/// Replaces each Markdown link with its text, and the manual's page in parentheses.
fn without_links(mut text: &str) -> String {
    let mut plain = String::new();
    while let Some((before, rest)) = text.split_once("](")
        && let Some((start, label)) = before.rsplit_once('[')
        && let Some((target, after)) = rest.split_once(')')
    {
        let page = target.split('#').next().unwrap_or_default();
        let page = page.strip_prefix("../").map_or_else(|| format!("reference/{page}"), str::to_owned);
        plain += &format!("{start}{label} (docs/{page})");
        text = after;
    }
    plain + text
}
