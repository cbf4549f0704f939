//! Generates texts that a regular expression is likely to match: one plain text, and variations of one part at a time.

use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, Hir, HirKind, Repetition};

/// The most samples of an expression, or of one of its parts.
const MAX_SAMPLES: usize = 32;

/// The longest sample, in bytes.
const MAX_LENGTH: usize = 2048;

/// The samples, starting with the plain one. There are none if it needs characters that a URL cannot have. Anchors and
/// word boundaries are ignored, so a sample may fail to match.
pub fn of(regex: &str) -> Vec<String> {
    let parsed = ParserBuilder::new().unicode(false).utf8(false).build().parse(regex);
    parsed.map(|hir| samples(&hir)).unwrap_or_default()
}

fn samples(hir: &Hir) -> Vec<String> {
    let mut all = match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => vec![String::new()],
        HirKind::Literal(literal) => vec![String::from_utf8_lossy(&literal.0).into_owned()],
        HirKind::Class(class) => characters(class).into_iter().map(String::from).collect(),
        HirKind::Capture(capture) => samples(&capture.sub),
        HirKind::Repetition(repetition) => repeated(repetition),
        HirKind::Concat(parts) => joined(&Vec::from_iter(parts.iter().map(samples))),
        HirKind::Alternation(choices) => {
            let choices = Vec::from_iter(choices.iter().map(samples));
            let plain = choices.iter().filter_map(|choice| choice.first());
            plain.chain(choices.iter().flat_map(|choice| choice.iter().skip(1))).cloned().collect()
        }
    };
    all.retain(|sample| sample.len() <= MAX_LENGTH);
    all.truncate(MAX_SAMPLES);
    all
}

/// A letter for a class such as `.`, and otherwise the ends of its ranges.
fn characters(class: &Class) -> Vec<char> {
    let ranges: Vec<(char, char)> = match class {
        Class::Unicode(class) => class.iter().map(|range| (range.start(), range.end())).collect(),
        Class::Bytes(class) => class.iter().map(|range| (range.start().into(), range.end().into())).collect(),
    };
    let has = |wanted: &char| ranges.iter().any(|(first, last)| (first..=last).contains(&wanted));
    if ['a', '0', '~'].iter().all(has) {
        return vec!['a'];
    }
    let is_usable = |c: &char| c.is_ascii_alphanumeric() || "-._~/=,:@+".contains(*c);
    let mut ends: Vec<char> = ranges.iter().flat_map(|(first, last)| [*first, *last]).filter(is_usable).collect();
    // Of a letter in both cases, the lower case stands for both.
    ends.retain(|c| !(ranges.len() == 2 && c.is_ascii_uppercase() && has(&c.to_ascii_lowercase())));
    ends.sort_by_key(|c| (!c.is_ascii_lowercase(), !c.is_ascii_digit(), *c));
    ends.dedup();
    ends
}

fn repeated(repetition: &Repetition) -> Vec<String> {
    let once = samples(&repetition.sub);
    let least = repetition.min as usize;
    let most = repetition.max.map_or(least.max(1) + 1, |max| max as usize);
    let times = |text: &String, count: usize| (text.len() * count <= MAX_LENGTH).then(|| text.repeat(count));
    let mut all: Vec<String> = once.iter().filter_map(|text| times(text, least.max(1))).collect();
    all.extend((least == 0).then(String::new));
    all.extend(once.first().filter(|_| most > least.max(1)).and_then(|text| times(text, most)));
    all
}

fn joined(parts: &[Vec<String>]) -> Vec<String> {
    let Some(plain) = parts.iter().map(|part| part.first().map(String::as_str)).collect::<Option<Vec<_>>>() else {
        return Vec::new();
    };
    let mut all = vec![plain.concat()];
    for (index, part) in parts.iter().enumerate() {
        for other in part.iter().skip(1).take(MAX_SAMPLES.saturating_sub(all.len())) {
            all.push([plain[..index].concat(), other.clone(), plain[index + 1..].concat()].concat());
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_match_and_vary_each_part() {
        assert_eq!(of("/v[1-3]/(cart|shop)"), ["/v1/cart", "/v3/cart", "/v1/shop"]);
        for pattern in [r"/app(/|$)(.*)", r"(?i)/users/\d{2,4}/[^/]+\.json", r"/(a|b)*c?"] {
            let whole = regex::Regex::new(&format!("^(?:{pattern})$")).unwrap();
            assert!(of(pattern).first().is_some_and(|plain| whole.is_match(plain)), "{pattern}: {:?}", of(pattern));
        }
    }

    #[test]
    fn an_impossible_or_huge_expression_has_no_sample() {
        for pattern in [r"/a[\x00-\x08]", "(", "((a{1000}){1000}){1000}"] {
            assert_eq!(of(pattern), [""; 0], "{pattern}");
        }
    }
}
