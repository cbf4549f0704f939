//! Regexes, compiled with one set of rules and limits so that every peer can compile what the leader accepts.
//!
//! Path regexes mostly differ only in a literal prefix: `/cart(/|$)(.*)`, `/shop(/|$)(.*)`. Each regex is therefore
//! split into a prefix, which is compared as a string, and a suffix, which is compiled once and shared. A compiled
//! regex takes 9 KiB, and more for every thread that uses it.

use std::fmt;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use regex_automata::meta::{BuildError, Regex};
use regex_automata::nfa::thompson::WhichCaptures;
use regex_automata::util::captures::Captures;
use regex_automata::{Anchored, Input};
use regex_syntax::hir::{
    Capture, Class, ClassBytes, ClassBytesRange, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Look, Repetition,
};
use smol_str::SmolStr;

use crate::collections::HashMap;

/// The maximum size of a compiled regex in bytes. It rejects patterns such as `(a{1000}){1000}`.
const SIZE_LIMIT: usize = 256 * 1024;

/// Groups nest at most this deep.
const NEST_LIMIT: u32 = 64;

/// The context of a regex, which determines its anchoring and case sensitivity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RegexContext {
    /// Matches a whole path, or a whole gRPC service or method name.
    Path,
    /// Matches the start of a path, ignoring case (`~* ^` in nginx).
    PathPrefix,
    /// Matches anywhere in a value.
    Value,
    /// Matches anywhere in a value, and has capture groups.
    Search,
}

impl RegexContext {
    fn is_anywhere(self) -> bool {
        matches!(self, RegexContext::Value | RegexContext::Search)
    }
}

/// A regex in the syntax of the `regex` crate. Matching takes time linear in the input.
///
/// As in nginx, `\w`, `\d`, `\s`, `\b` and `(?i)` are ASCII-only, unless the pattern names non-ASCII characters.
#[derive(Clone, Debug)]
pub struct RouteRegex {
    context: RegexContext,
    prefix: SmolStr,
    suffix: Arc<Suffix>,
}

/// The part of a pattern after its literal prefix, in source and compiled form.
struct Suffix {
    pattern: Box<str>,
    regex: Regex,
}

/// Writes the original pattern.
impl fmt::Display for RouteRegex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.prefix, self.suffix.pattern)
    }
}

/// Omits the engine, whose caches change with every use.
impl fmt::Debug for Suffix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.pattern.fmt(f)
    }
}

impl RouteRegex {
    /// Whether the regex matches `text`.
    pub fn is_match(&self, text: &str) -> bool {
        self.after_prefix(text).is_some_and(|input| self.suffix.regex.is_match(input))
    }

    /// The capture groups for a path.
    pub fn groups<'t>(&self, text: &'t str) -> Groups<'t> {
        let mut captures = self.suffix.regex.create_captures();
        if let Some(input) = self.after_prefix(text) {
            self.suffix.regex.captures(input, &mut captures);
        }
        Groups { text, captures }
    }

    /// The number of its capture groups.
    pub fn group_count(&self) -> usize {
        self.suffix.regex.captures_len().saturating_sub(1)
    }

    /// Checks the literal prefix and returns the input for the suffix. The input retains the prefix as context for `^`
    /// and `\b`.
    fn after_prefix<'t>(&self, text: &'t str) -> Option<Input<'t>> {
        let start = text.get(..self.prefix.len())?;
        let begins = match self.context {
            RegexContext::Path => start == self.prefix,
            RegexContext::PathPrefix => start.eq_ignore_ascii_case(&self.prefix),
            RegexContext::Value | RegexContext::Search => return Some(Input::new(text)),
        };
        begins.then(|| Input::new(text).range(start.len()..).anchored(Anchored::Yes))
    }
}

/// Compiles regexes and shares the suffixes that are in use. Clones share one cache.
#[derive(Clone, Debug, Default)]
pub struct RegexCache(Arc<Mutex<Suffixes>>);

type Suffixes = HashMap<(String, RegexContext), Weak<Suffix>>;

impl RegexCache {
    /// Compiles a pattern. Path patterns are matched against normalised paths ([`crate::sanitize::path`]), which are
    /// ASCII.
    ///
    /// # Errors
    /// A one-line message for the pattern's author if it does not parse or exceeds the limits.
    pub fn compile(&self, pattern: &str, place: RegexContext) -> Result<RouteRegex, String> {
        let (start, rest) = split(pattern, place);
        let mut known = self.0.lock();
        let key = (rest.to_owned(), place);
        let rest = match known.get(&key).and_then(Weak::upgrade) {
            Some(known) => known,
            None => {
                let new = Arc::new(Suffix { pattern: rest.into(), regex: build(parse(rest, place)?, place)? });
                if known.len() == known.capacity() {
                    known.retain(|_, rest| rest.strong_count() > 0);
                    // Reserve as many slots again, so that the cost of this sweep is amortised.
                    let in_use = known.len();
                    known.reserve(in_use);
                }
                known.insert(key, Arc::downgrade(&new));
                new
            }
        };
        Ok(RouteRegex { context: place, prefix: start.into(), suffix: rest })
    }
}

/// The capture groups of a match.
#[derive(Debug)]
pub struct Groups<'t> {
    text: &'t str,
    captures: Captures,
}

impl<'t> Groups<'t> {
    /// The text of a group, numbered from 1; `None` if the group does not exist or did not participate in the match.
    pub fn get(&self, number: usize) -> Option<&'t str> {
        self.text.get(self.captures.get_group(number)?.range())
    }

    /// The named groups and their texts.
    pub(crate) fn named(&self) -> impl Iterator<Item = (&str, &'t str)> {
        let names = self.captures.group_info().all_names();
        names.filter_map(|(_, number, name)| Some((name?, self.get(number).unwrap_or_default())))
    }
}

/// Splits a pattern into its literal prefix and suffix. The suffix alone determines whether the pattern compiles.
pub(crate) fn split(pattern: &str, place: RegexContext) -> (&str, &str) {
    // Only the parser knows where classes and comments end, and so whether a later `|` is at the top level.
    let is_doubtful = pattern.rsplit_once('|').is_some_and(|(before, _)| before.contains(['[', '#']));
    let start = Some(literal_prefix(pattern)).filter(|start| !place.is_anywhere() && !is_doubtful && start.is_ascii());
    let length = start.map_or(0, str::len);
    // A repeated character belongs to the suffix.
    pattern.split_at(length.saturating_sub(usize::from(pattern[length..].starts_with('+'))))
}

/// The literal prefix shared by everything that a pattern can match. It also works for PCRE-only patterns.
pub(crate) fn literal_prefix(pattern: &str) -> &str {
    let end = pattern.find(|c| r"\.+*?()|[]{}^$".contains(c)).unwrap_or(pattern.len());
    let (text, rest) = pattern.split_at(end);
    let is_optional = rest.starts_with(['*', '?', '{']);
    let text = if is_optional { text.strip_suffix(|_| true).unwrap_or_default() } else { text };
    if has_alternatives(rest) { "" } else { text }
}

/// Whether the pattern has a `|` outside all groups and classes.
fn has_alternatives(expression: &str) -> bool {
    let (mut chars, mut depth, mut in_class) = (expression.chars(), 0_usize, false);
    while let Some(char) = chars.next() {
        match char {
            '\\' => _ = chars.next(),
            '[' | ']' => in_class = char == '[',
            _ if in_class => {}
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            '|' if depth == 0 => return true,
            _ => {}
        }
    }
    false
}

/// The error that [`RegexCache::compile`] would return for a suffix, if any.
pub(crate) fn problem(rest: &str, place: RegexContext) -> Option<String> {
    parse(rest, place).and_then(|parsed| build(parsed, place)).err()
}

/// Parses without Unicode classes unless the pattern needs them. A single Unicode `\w` takes six times as long to
/// compile as a whole ASCII regex, and eight times the memory.
fn parse(rest: &str, place: RegexContext) -> Result<Hir, String> {
    let mut parser = regex_syntax::ParserBuilder::new();
    parser.nest_limit(NEST_LIMIT).case_insensitive(place == RegexContext::PathPrefix);
    let mut read = |unicode| parser.unicode(unicode).utf8(unicode).build().parse(rest).map_err(|it| parse_error(&it));
    if let Some(parsed) = read(false).ok().and_then(|bytes| map_leaves(bytes, &|leaf| of_characters(leaf, place))) {
        return Ok(parsed);
    }
    let parsed = read(true)?;
    Ok(if place.is_anywhere() { parsed } else { map_leaves(parsed, &within_ascii).unwrap_or_else(Hir::fail) })
}

fn build(parsed: Hir, place: RegexContext) -> Result<Regex, String> {
    let (hir, captures) = match place {
        RegexContext::Path => (Hir::concat(vec![parsed, Hir::look(Look::End)]), WhichCaptures::All),
        RegexContext::PathPrefix | RegexContext::Search => (parsed, WhichCaptures::All),
        RegexContext::Value => (parsed, WhichCaptures::Implicit),
    };
    let config = Regex::config().nfa_size_limit(Some(SIZE_LIMIT)).which_captures(captures).utf8_empty(false);
    // Inputs are short, so a prefilter costs more to build than it saves. The full DFA is disabled explicitly: another
    // crate (the log filter) enables the feature, and building it takes twice as long as everything else.
    let config = config.auto_prefilter(false).dfa(false);
    Regex::builder().configure(config).build_from_hir(&hir).map_err(|error| build_error(&error))
}

/// Applies `map` to every literal and class. Returns `None` if `map` does for any of them.
fn map_leaves(hir: Hir, map: &impl Fn(HirKind) -> Option<Hir>) -> Option<Hir> {
    // The parser has bounded the depth.
    let one = |part: Box<Hir>| map_leaves(*part, map).map(Box::new);
    let all = |parts: Vec<Hir>| parts.into_iter().map(|part| map_leaves(part, map)).collect::<Option<_>>();
    Some(match hir.into_kind() {
        HirKind::Repetition(of) => Hir::repetition(Repetition { sub: one(of.sub)?, ..of }),
        HirKind::Capture(of) => Hir::capture(Capture { sub: one(of.sub)?, ..of }),
        HirKind::Concat(parts) => Hir::concat(all(parts)?),
        HirKind::Alternation(parts) => Hir::alternation(all(parts)?),
        HirKind::Look(look) => Hir::look(look),
        HirKind::Empty => Hir::empty(),
        leaf => map(leaf)?,
    })
}

/// Converts a byte literal or class to one that matches whole characters. Returns `None` if it distinguishes between
/// non-ASCII characters.
fn of_characters(leaf: HirKind, place: RegexContext) -> Option<Hir> {
    match leaf {
        HirKind::Literal(text) if text.0.is_ascii() => Some(Hir::literal(text.0)),
        HirKind::Class(Class::Bytes(class)) if !class.is_ascii() => any_beyond_ascii(class, place),
        HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => None,
        HirKind::Class(class) => Some(Hir::class(class)),
        _ => None,
    }
}

/// Restricts a Unicode class to ASCII, for paths.
fn within_ascii(leaf: HirKind) -> Option<Hir> {
    match leaf {
        HirKind::Literal(text) => Some(Hir::literal(text.0)),
        HirKind::Class(Class::Unicode(mut class)) => {
            class.intersect(&ClassUnicode::new([ClassUnicodeRange::new('\0', '\x7f')]));
            Some(Hir::class(Class::Unicode(class)))
        }
        HirKind::Class(bytes) => Some(Hir::class(bytes)),
        _ => None,
    }
}

/// Makes a class such as `.` or `[^;]` match whole UTF-8 characters. Returns `None` if it contains only some of the
/// non-ASCII bytes.
fn any_beyond_ascii(mut class: ClassBytes, place: RegexContext) -> Option<Hir> {
    let bytes = |first, last| ClassBytes::new([ClassBytesRange::new(first, last)]);
    class.ranges().last().filter(|range| range.start() <= 0x80 && range.end() == 0xff)?;
    if !place.is_anywhere() {
        class.intersect(&bytes(0, 0x7f));
        return Some(Hir::class(Class::Bytes(class)));
    }
    // A leading byte followed by its continuation bytes.
    class.difference(&bytes(0x80, 0xbf));
    let sub = Hir::class(Class::Bytes(bytes(0x80, 0xbf))).into();
    let more = Hir::repetition(Repetition { min: 0, max: None, greedy: true, sub });
    Some(Hir::concat(vec![Hir::class(Class::Bytes(class)), more]))
}

/// The parse error without its multi-line position marker.
fn parse_error(error: &regex_syntax::Error) -> String {
    match error {
        regex_syntax::Error::Parse(error) => error.kind().to_string(),
        regex_syntax::Error::Translate(error) => error.kind().to_string(),
        _ => "invalid syntax".to_owned(),
    }
}

fn build_error(error: &BuildError) -> String {
    error
        .size_limit()
        .map_or_else(|| error.to_string(), |limit| format!("the compiled regex would take more than {limit} bytes"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &str, place: RegexContext, text: &str) -> bool {
        RegexCache::default().compile(pattern, place).unwrap().is_match(text)
    }

    #[test]
    fn what_is_wrong_is_said_in_one_line() {
        let deep = format!("{}a{}", "(".repeat(100), ")".repeat(100));
        let cases = [
            ("(", "unclosed group"),
            ("/a)|(/b", "unopened group"),
            ("(?:a{1000}){1000}", "more than 262144 bytes"),
            (deep.as_str(), "nest"),
            ("(?=a)", "look-around"),
            (r"\p{Klingon}", "Unicode property not found"),
        ];
        for place in [RegexContext::Path, RegexContext::PathPrefix, RegexContext::Value] {
            for (pattern, part) in cases {
                let problem = RegexCache::default().compile(pattern, place).unwrap_err();
                assert!(problem.contains(part) && !problem.contains('\n'), "{pattern}: {problem}");
                assert_eq!(super::problem(split(pattern, place).1, place), Some(problem));
            }
        }
    }

    #[test]
    fn a_path_is_matched_whole_a_prefix_in_any_case_and_a_value_anywhere() {
        let path = |text| matches("/a|/b", RegexContext::Path, text);
        assert!(path("/b") && !path("/b/c") && !path("/x/a") && !path("/B"));
        let prefix = |text| matches("/a|/b", RegexContext::PathPrefix, text);
        assert!(prefix("/B/c") && !prefix("/x/b"));
        assert!(matches("b", RegexContext::Value, "abc"));
    }

    #[test]
    fn letters_are_those_of_ascii_unless_others_are_named() {
        let value = |pattern| matches(pattern, RegexContext::Value, "üß");
        assert!(value("^..$") && value(r"^\W[^;]$") && !value("^...") && !value(r"\w"));
        assert!(value(r"^ü\w$") && value(r"^\xfc\w$") && value(r"^\pL\w$") && value(r"(?u)^\w+$") && value("(?i)Ü"));
    }

    #[test]
    fn an_id_is_within_the_bounds() {
        let id = RegexCache::default().compile(r"/users/([\w-]{36})", RegexContext::Path).unwrap();
        assert!(id.is_match("/users/123e4567-e89b-12d3-a456-426614174000"));
        assert!(id.suffix.regex.memory_usage() < 16 * 1024, "{}", id.suffix.regex.memory_usage());
        assert!(matches(
            r"/(?:café|\pL)/[\wü-]{36}",
            RegexContext::PathPrefix,
            "/a/123e4567-e89b-12d3-a456-426614174000"
        ));
        let id = RegexCache::default().compile(r"^[\w-]{36}.*$", RegexContext::Value).unwrap();
        assert!(id.suffix.regex.memory_usage() < 16 * 1024, "{}", id.suffix.regex.memory_usage());
    }

    #[test]
    fn rests_are_shared_while_they_are_in_use_and_forgotten_then() {
        let all = RegexCache::default();
        let cart = all.compile("/cart(/|$)(.*)", RegexContext::PathPrefix).unwrap();
        for number in 0..200 {
            all.compile(&format!("/(a{number})"), RegexContext::Path).unwrap();
        }
        let shop = all.compile("/shop/v2(/|$)(.*)", RegexContext::PathPrefix).unwrap();
        assert!(Arc::ptr_eq(&cart.suffix, &shop.suffix) && all.0.lock().len() < 16);
        assert!(!cart.is_match("/shop/v2/x") && shop.groups("/Shop/v2/x").get(2) == Some("x"));
    }

    const OF_PATHS: &str = r"/ a k S 1 . \w \W \d \s \b \B ^ $ [^/] [a-zü] [^\x00-\x7f] ü \x{212a} \pL (?i) (?-i) (?-u:\w) () [[a](] [|] \( \|";

    fn some_pattern(atoms: &str) -> impl Strategy<Value = String> + use<> {
        let atom = prop::sample::select(atoms.split(' ').map(String::from).collect::<Vec<_>>());
        atom.prop_recursive(3, 12, 4, |part| {
            prop_oneof![
                prop::collection::vec(part.clone(), 2..4).prop_map(|parts| parts.concat()),
                prop::collection::vec(part.clone(), 2..4).prop_map(|parts| parts.join("|")),
                (r"\(|\(\?:", part, r"[*+?]?|\*\?|\{[02]\}")
                    .prop_map(|(open, part, often)| open + &part + ")" + &often),
            ]
        })
    }

    proptest! {
        #[test]
        fn values_match_as_in_the_whole_library_with_classes_of_ascii(
            pattern in some_pattern(r"a S 1 ; . . \w \W \d \S \b ^ $ [^;] [^\x00-\x7f] (?i) (?s)"),
            values in prop::collection::vec("[asS1; \nü€😀]{0,4}", 32),
        ) {
            let classes = [(r"\w", "[[:word:]]"), (r"\W", "[[:^word:]]"), (r"\d", "[0-9]"), (r"\S", "[[:^space:]]"), (r"\b", r"(?-u:\b)")];
            for pattern in [format!("^(?:{pattern})$"), pattern] {
                let whole = classes.iter().fold(pattern.clone(), |whole, (perl, ascii)| whole.replace(perl, ascii));
                let (ours, whole) = (RegexCache::default().compile(&pattern, RegexContext::Value).unwrap(), regex::Regex::new(&whole).unwrap());
                for value in &values {
                    prop_assert_eq!(ours.is_match(value), whole.is_match(value), "{} on {:?}", pattern, value);
                }
            }
        }

        #[test]
        fn paths_match_and_are_caught_as_the_whole_library_does(
            (start, rest) in ("[/aK]{0,3}[+*?]?".prop_filter("nothing to repeat", |start| !start.starts_with(['+', '*', '?'])), some_pattern(OF_PATHS)),
            paths in prop::collection::vec("[/aAkKsS1_%-]{0,5}", 32),
        ) {
            let pattern = format!("{start}{rest}");
            let paths = Vec::from_iter(paths.iter().flat_map(|path| [path.clone(), start.replace(['+', '*', '?'], "") + path]));
            for (place, whole) in [(RegexContext::Path, format!("^(?:{pattern})$")), (RegexContext::PathPrefix, format!("^(?i:{pattern})"))] {
                let (ours, whole) = (RegexCache::default().compile(&pattern, place).unwrap(), regex::Regex::new(&whole).unwrap());
                for path in &paths {
                    prop_assert_eq!(ours.is_match(path), whole.is_match(path), "{} on {}", whole, path);
                    let (ours, theirs) = (ours.groups(path), whole.captures(path));
                    for number in 1..4 {
                        let theirs = theirs.as_ref().and_then(|all| Some(all.get(number)?.as_str()));
                        prop_assert_eq!(ours.get(number), theirs, "${} of {} on {}", number, whole, path);
                    }
                }
            }
        }
    }
}
