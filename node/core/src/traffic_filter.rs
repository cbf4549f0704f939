//! The filter that the access log and `meshctl tap` share, such as `status=5xx or duration>1s or share=1%`.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use crate::snippet::units;

/// The longest filter. Every request is tested against it.
const MAX_BYTES: usize = 1_024;
const LEVELS: [&str; 3] = ["info", "warn", "error"];
const EXAMPLES: &str = "status=5xx, level=error, method=POST, duration>500ms or share=1%";

/// Selects finished requests, connections and flows.
#[derive(Clone, Debug, PartialEq)]
pub struct OutcomeFilter {
    /// The filter matches if all conditions of one alternative hold.
    alternatives: Vec<Vec<Condition>>,
}

#[derive(Clone, Debug, PartialEq)]
enum Condition {
    Status(Vec<RangeInclusive<u16>>),
    Level(Vec<String>),
    Method(Vec<String>),
    LongerThan(Duration),
    ShorterThan(Duration),
    /// From 0 to 1.
    Share(f64),
    Not(Box<Condition>),
}

/// What an [`OutcomeFilter`] tests. The fields have the meanings of the access log's.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Outcome<'a> {
    /// 0 without an HTTP response.
    pub status: u16,
    /// `info`, `warn` or `error`.
    pub level: &'a str,
    /// Empty for a connection or flow.
    pub method: &'a str,
    /// The time until the end of the response, or the lifetime of a connection or flow.
    pub duration: Duration,
}

impl OutcomeFilter {
    /// Whether the filter keeps this traffic. `random` draws from 0 to below 1, and is called only for a `share`.
    pub fn matches(&self, outcome: &Outcome<'_>, random: fn() -> f64) -> bool {
        self.alternatives.iter().any(|conditions| conditions.iter().all(|it| it.holds(outcome, random)))
    }
}

impl Condition {
    fn holds(&self, outcome: &Outcome<'_>, random: fn() -> f64) -> bool {
        match self {
            Condition::Status(ranges) => ranges.iter().any(|range| range.contains(&outcome.status)),
            Condition::Level(levels) => levels.iter().any(|level| level == outcome.level),
            Condition::Method(methods) => methods.iter().any(|method| method.eq_ignore_ascii_case(outcome.method)),
            Condition::LongerThan(limit) => outcome.duration > *limit,
            Condition::ShorterThan(limit) => outcome.duration < *limit,
            Condition::Share(share) => random() < *share,
            Condition::Not(condition) => !condition.holds(outcome, random),
        }
    }

    /// Parses one condition from its words, so that there may be spaces around its operator and its commas.
    fn parse(words: &[&str]) -> Result<Self, String> {
        let shown = words.join(" ");
        let wrong = |problem: &str| format!("invalid condition {shown:?}: {problem}");
        let is_punctuation = |c: char| "=!<>,".contains(c);
        if words.windows(2).any(|pair| !pair[0].ends_with(is_punctuation) && !pair[1].starts_with(is_punctuation)) {
            return Err(wrong("join conditions with `and` or `or`"));
        }
        let text = words.concat();
        let (field, rest) = text.split_at(text.find(is_punctuation).unwrap_or(text.len()));
        let (operator, value) = rest.split_at(rest.find(|c| !is_punctuation(c)).unwrap_or(rest.len()));
        let condition = match (field, operator) {
            ("status", "=" | "!=") => list(value, status_or_none).map(Condition::Status),
            ("level", "=" | "!=") => list(value, level).map(Condition::Level),
            ("method", "=" | "!=") => list(value, method).map(Condition::Method),
            ("duration", ">") => duration(value).map(Condition::LongerThan),
            ("duration", "<") => duration(value).map(Condition::ShorterThan),
            ("share", "=") => share(value).map(Condition::Share),
            _ => None,
        };
        let condition = condition.ok_or_else(|| wrong(&expectation(field)))?;
        Ok(if operator == "!=" { Condition::Not(Box::new(condition)) } else { condition })
    }
}

fn expectation(field: &str) -> String {
    match field {
        "status" => "expected = or != and codes or classes, as in status=404,5xx".to_owned(),
        "level" => "expected = or != and info, warn or error, as in level=warn,error".to_owned(),
        "method" => "expected = or != and methods, as in method=POST,PUT".to_owned(),
        "duration" => "expected > or < and a whole number with a unit, as in duration>500ms".to_owned(),
        "share" => "expected a percentage from 0 to 100, as in share=0.5%".to_owned(),
        _ => format!("expected one such as {EXAMPLES}"),
    }
}

impl FromStr for OutcomeFilter {
    /// A message for the user, which names the condition and its valid forms.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > MAX_BYTES {
            return Err(format!("the filter is longer than {MAX_BYTES} bytes"));
        }
        let words = Vec::from_iter(text.split_whitespace());
        let alternative = |words: &[&str]| {
            words.split(|word| word.eq_ignore_ascii_case("and")).map(Condition::parse).collect::<Result<Vec<_>, _>>()
        };
        let alternatives = words.split(|word| word.eq_ignore_ascii_case("or")).map(alternative);
        Ok(OutcomeFilter { alternatives: alternatives.collect::<Result<_, _>>()? })
    }
}

fn list<T>(text: &str, parse: fn(&str) -> Option<T>) -> Option<Vec<T>> {
    text.split(',').map(parse).collect()
}

/// Parses an HTTP status such as `503`, or a class such as `5xx`.
pub fn status_range(text: &str) -> Option<RangeInclusive<u16>> {
    match *text.as_bytes() {
        [class @ b'1'..=b'5', b'x' | b'X', b'x' | b'X'] => {
            let first = u16::from(class - b'0') * 100;
            Some(first..=first + 99)
        }
        [b'1'..=b'9', _, _] => text.parse().ok().map(|code| code..=code),
        _ => None,
    }
}

fn status_or_none(text: &str) -> Option<RangeInclusive<u16>> {
    if text == "0" { Some(0..=0) } else { status_range(text) }
}

fn level(text: &str) -> Option<String> {
    LEVELS.contains(&text).then(|| text.to_owned())
}

fn method(text: &str) -> Option<String> {
    let is_word = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_word.then(|| text.to_owned())
}

/// A unit is required, because the log counts in microseconds and other proxies' filters in milliseconds.
fn duration(text: &str) -> Option<Duration> {
    units::duration(text).filter(|_| text.ends_with(['s', 'm', 'h']))
}

fn share(text: &str) -> Option<f64> {
    let percent: f64 = text.strip_suffix('%')?.parse().ok()?;
    (0.0..=100.0).contains(&percent).then_some(percent / 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keeps(filter: &str, status: u16, method: &str, millis: u64) -> bool {
        let level = if status >= 500 { "error" } else { "info" };
        let outcome = Outcome { status, level, method, duration: Duration::from_millis(millis) };
        filter.parse::<OutcomeFilter>().unwrap().matches(&outcome, || 0.3)
    }

    #[test]
    fn and_binds_more_tightly_than_or() {
        let filter = "status=404,5xx or method = post and duration > 1s";
        assert!(keeps(filter, 503, "GET", 1) && keeps(filter, 404, "GET", 1) && keeps(filter, 200, "POST", 1001));
        assert!(!keeps(filter, 200, "POST", 1000) && !keeps(filter, 403, "GET", 5000));
    }

    #[test]
    fn each_field_is_tested() {
        assert!(keeps("status!=2xx, 3xx", 0, "", 1) && !keeps("status!=2xx,3xx", 302, "GET", 1));
        assert!(keeps("status=0", 0, "", 1) && keeps("duration<2ms", 200, "GET", 1));
        assert!(keeps("level=warn,error", 500, "GET", 1) && !keeps("level!=info", 200, "GET", 1));
        assert!(keeps("share=30.1%", 200, "GET", 1) && !keeps("share=30%", 200, "GET", 1));
    }

    #[test]
    fn a_mistake_names_its_condition_and_the_valid_form() {
        for (filter, message) in [
            ("", "such as status=5xx"),
            ("status=5xx or", "such as status=5xx"),
            ("path=/a", "\"path=/a\": expected one such as"),
            ("status>=500", "as in status=404,5xx"),
            ("status=5xx,", "as in status=404,5xx"),
            ("method=GET POST", "join conditions with"),
            ("status=5xx duration>1s", "join conditions with"),
            ("duration>500", "with a unit"),
            ("share=0.1", "percentage"),
            ("share=NaN%", "percentage"),
            ("level=debug", "info, warn or error"),
        ] {
            let error = filter.parse::<OutcomeFilter>().unwrap_err();
            assert!(error.contains(message), "{filter}: {error}");
        }
    }
}
