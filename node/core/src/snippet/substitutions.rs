//! Reads `sub_filter` and its settings. They restrict nobody, so what is wrong with one is only a warning.

use super::headers::{Changes, MALFORMED};
use super::variables::Variables;
use crate::snapshot::rules::{Statement, Substitution};

/// Returns `None` for a directive of another kind.
pub(super) fn read(name: &str, args: &[&str], in_if: bool, variables: &Variables) -> Option<Changes> {
    let lines = |text: &str| {
        let lines = text.split('\n').map(|line| variables.template(line.trim_end_matches('\r')));
        lines.collect::<Result<Vec<_>, _>>().map_err(|why| format!("is ignored: it {why}"))
    };
    let read = match (name.strip_prefix("sub_filter")?, args) {
        _ if in_if => Err("is ignored: it is not allowed in `if`".to_owned()),
        ("", [text, new]) if !text.is_empty() => {
            lines(text).and_then(|text| Ok(Substitution::Replace(text, lines(new)?)))
        }
        ("_once", [value @ ("on" | "off")]) => Ok(Substitution::Once(*value == "on")),
        ("_last_modified", [value @ ("on" | "off")]) => Ok(Substitution::KeepsValidators(*value == "on")),
        ("_types", [_, ..]) => Ok(Substitution::Types(args.iter().map(|name| (*name).to_owned()).collect())),
        _ => Err(MALFORMED.to_owned()),
    };
    Some(match read {
        Ok(substitution) => Changes { statements: vec![Statement::Substitute(substitution)], warning: None },
        Err(why) => Changes { statements: Vec::new(), warning: Some(why) },
    })
}
