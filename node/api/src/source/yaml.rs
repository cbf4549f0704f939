//! A document of YAML as a value of JSON.
//!
//! The library says what a document means. Most of its time, though, goes into what manifests seldom have: anchors, tags,
//! merges, the many ways to write a number. A document without any of that is put together here from the events of the
//! library's own parser, and a property test holds both ways to one result.

use serde_json::{Map, Value};
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

/// Bytes of a simple document, and its levels: far within the budget of [`full`].
const SIMPLE: (usize, usize) = (64 * 1024, 32);

/// Reads one document.
///
/// # Errors
/// The author's: it is no YAML, has a key twice, or is beyond the budget.
pub(super) fn parse(text: &str) -> Result<Value, serde_saphyr::Error> {
    simple(text).map_or_else(|| full(text), Ok)
}

fn full(text: &str) -> Result<Value, serde_saphyr::Error> {
    let options = serde_saphyr::options! {
        // The library's budgets are for small documents; ours is bounded by the file's size.
        budget: serde_saphyr::budget! {
            max_events: 20_000_000,
            max_nodes: 10_000_000,
            max_documents: 1,
            max_total_scalar_bytes: 64 << 20,
            max_depth: 100,
            max_aliases: 10_000,
            max_anchors: 10_000,
        },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: 100_000 },
        // YAML 1.2: a host or header value `no` is a text.
        strict_booleans: true,
        with_snippet: false,
    };
    serde_saphyr::from_str_with_options(text, options)
}

/// `None` at the least doubt, and for every error.
fn simple(text: &str) -> Option<Value> {
    if text.len() > SIMPLE.0 {
        return None;
    }
    let events = Parser::new_from_str(text).map_while(Result::ok).map(|(event, _)| event);
    let mut events = events.filter(|event| !matches!(event, Event::Comment(..)));
    let (Event::StreamStart, Event::DocumentStart(_, None)) = (events.next()?, events.next()?) else { return None };
    let value = node(events.next()?, &mut events, SIMPLE.1)?;
    matches!((events.next()?, events.next()?), (Event::DocumentEnd, Event::StreamEnd)).then_some(value)
}

/// The node that begins with `first`. In the patterns, `0, None` is: without an anchor, without a tag.
fn node<'a>(first: Event<'a>, events: &mut impl Iterator<Item = Event<'a>>, levels: usize) -> Option<Value> {
    let levels = levels.checked_sub(1)?;
    match first {
        Event::Scalar(text, ScalarStyle::SingleQuoted | ScalarStyle::DoubleQuoted, 0, None) => Some(text.into()),
        Event::Scalar(text, ScalarStyle::Plain, 0, None) if is_text(&text) => Some(text.into()),
        // What JSON takes for a boolean, a whole number or null, YAML does.
        Event::Scalar(text, ScalarStyle::Plain, 0, None) => text.parse().ok().filter(|value: &Value| !value.is_f64()),
        Event::SequenceStart(_, 0, None) => {
            let mut items = Vec::new();
            loop {
                match events.next()? {
                    Event::SequenceEnd => return Some(items.into()),
                    event => items.push(node(event, events, levels)?),
                }
            }
        }
        Event::MappingStart(_, 0, None) => {
            let mut fields = Map::new();
            loop {
                let key = match events.next()? {
                    Event::MappingEnd => return Some(fields.into()),
                    Event::Scalar(key, ScalarStyle::Plain, 0, None) if is_text(&key) => key.into_owned(),
                    _ => return None,
                };
                if fields.insert(key, node(events.next()?, events, levels)?).is_some() {
                    return None;
                }
            }
        }
        _ => None,
    }
}

/// Is a scalar without quotes surely a text: a word, a path, an address?
fn is_text(plain: &str) -> bool {
    let is_special =
        ["true", "false", "null", "nan", "inf", "infinity"].iter().any(|word| plain.eq_ignore_ascii_case(word));
    let is_word = plain.starts_with(|first: char| first.is_ascii_alphabetic() || first == '/') && !is_special;
    plain.is_ascii() && (is_word || plain.matches('.').nth(1).is_some())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_usual_manifest_is_simple() {
        let text = "\n# A route.\nkind: HTTPRoute\nspec:\n  rules:\n  - {path: /a, port: 80, ready: true, at: 10.0.0.1}\n  - '*.x'\n";
        assert_eq!(simple(text), Some(full(text).unwrap()));
    }

    /// Flow nodes, some of them broken, with the scalars that YAML is known for.
    fn some_node() -> impl Strategy<Value = String> {
        let scalar = prop_oneof![
            6 => "[a-c/]{1,2}",
            2 => "true|True|FALSE|null|Null|~||y|no|on|NaN|inf|Infinity|\\.inf|<<|&a b|\\*a|!!str 1|true\u{a0}",
            2 => "[-+]?[0-9]{1,21}|[-+0-9.exob_:]{1,5}",
            1 => "'(1|null|~|true|)'|\"(a\\\\n|1|null|)\"|[ -~\n\t]{1,4}",
        ];
        scalar.clone().prop_recursive(2, 6, 3, move |node| {
            let field = (scalar.clone(), node.clone()).prop_map(|(key, value)| format!("{key}: {value}"));
            let joined = |(parts, gap): (Vec<String>, String)| parts.join(&gap);
            prop_oneof![
                (prop::collection::vec(node, 0..3), ",\n? {0,2}").prop_map(move |all| format!("[{}]", joined(all))),
                (prop::collection::vec(field, 0..3), ",\n? {0,2}").prop_map(move |all| format!("{{{}}}", joined(all))),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]

        #[test]
        fn what_is_simple_means_what_the_library_says(
            lines in prop::collection::vec(("[a-d]:( | # c\n- |\n  e: )", some_node()), 1..3)
        ) {
            let text: String = lines.into_iter().map(|(start, node)| start + &node + "\n").collect();
            if let Some(value) = simple(&text) {
                prop_assert_eq!(Ok(value), full(&text).map_err(|error| error.to_string()), "{}", text);
            }
        }
    }
}
