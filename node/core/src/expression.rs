//! Regular expressions, compiled by one set of rules and bounds: what the leader accepts, every peer can use.

use regex_automata::meta::{BuildError, Regex};
use regex_automata::util::captures::Captures;
use regex_syntax::hir::{Capture, Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Look, Repetition};

/// A compiled expression is at most this large, in bytes; `(a{1000}){1000}` is refused, not executed.
const SIZE_LIMIT: usize = 256 * 1024;

/// Groups nest at most this deep.
const NEST_LIMIT: u32 = 64;

/// Where an expression stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Place {
    /// It matches a whole path, or a whole name within one.
    Path,
    /// It matches the start of a path, in any case (what nginx calls `~* ^`).
    PathPrefix,
    /// It matches anywhere in a value.
    Value,
}

/// An expression in the syntax of the `regex` crate. Matching takes time in proportion to the text.
#[derive(Debug)]
pub struct Expression(Regex);

impl Expression {
    /// Compiles a pattern. One for paths matches normalised ones ([`crate::sanitize::path`]), which are ASCII.
    ///
    /// # Errors
    /// The author's, in one line: it does not parse, or is beyond the bounds.
    pub fn new(pattern: &str, place: Place) -> Result<Self, String> {
        let mut parser = regex_syntax::ParserBuilder::new();
        parser.nest_limit(NEST_LIMIT).case_insensitive(place == Place::PathPrefix);
        let parsed = parser.build().parse(pattern).map_err(|error| unreadable(&error))?;
        let hir = match place {
            Place::Path => Hir::concat(vec![Hir::look(Look::Start), within_ascii(parsed), Hir::look(Look::End)]),
            Place::PathPrefix => Hir::concat(vec![Hir::look(Look::Start), within_ascii(parsed)]),
            Place::Value => parsed,
        };
        // Texts are short, so that literals to skip to save less than it costs to find them. A full DFA would be built where
        // any other crate has the feature turned on, as the filter of logs does, and take twice as long as all the rest.
        let config = Regex::config().nfa_size_limit(Some(SIZE_LIMIT)).auto_prefilter(false).dfa(false);
        Regex::builder().configure(config).build_from_hir(&hir).map(Expression).map_err(|error| unusable(&error))
    }

    /// Whether it matches.
    pub fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text)
    }

    /// What its groups catch of a text.
    pub fn groups<'t>(&self, text: &'t str) -> Groups<'t> {
        let mut captures = self.0.create_captures();
        self.0.captures(text, &mut captures);
        Groups { text, captures }
    }
}

/// What the groups of an expression have caught.
#[derive(Debug)]
pub struct Groups<'t> {
    text: &'t str,
    captures: Captures,
}

impl<'t> Groups<'t> {
    /// That of a group, counted from 1; `None` if there is no such group, or it took no part in a match.
    pub fn get(&self, number: usize) -> Option<&'t str> {
        self.text.get(self.captures.get_group(number)?.range())
    }
}

/// The same for texts of ASCII. With all that Unicode calls a letter, one `\w` takes six times as long to compile as a
/// whole path does without, and eight times the memory.
fn within_ascii(hir: Hir) -> Hir {
    let all = |parts: Vec<Hir>| parts.into_iter().map(within_ascii).collect();
    // The parser has bounded the depth.
    match hir.into_kind() {
        HirKind::Class(Class::Unicode(mut class)) => {
            class.intersect(&ClassUnicode::new([ClassUnicodeRange::new('\0', '\x7f')]));
            Hir::class(Class::Unicode(class))
        }
        HirKind::Class(bytes) => Hir::class(bytes),
        HirKind::Repetition(of) => Hir::repetition(Repetition { sub: within_ascii(*of.sub).into(), ..of }),
        HirKind::Capture(of) => Hir::capture(Capture { sub: within_ascii(*of.sub).into(), ..of }),
        HirKind::Concat(parts) => Hir::concat(all(parts)),
        HirKind::Alternation(parts) => Hir::alternation(all(parts)),
        HirKind::Literal(literal) => Hir::literal(literal.0),
        HirKind::Look(look) => Hir::look(look),
        HirKind::Empty => Hir::empty(),
    }
}

/// Without the lines that draw where.
fn unreadable(error: &regex_syntax::Error) -> String {
    match error {
        regex_syntax::Error::Parse(error) => error.kind().to_string(),
        regex_syntax::Error::Translate(error) => error.kind().to_string(),
        _ => "it does not parse".to_owned(),
    }
}

fn unusable(error: &BuildError) -> String {
    error.size_limit().map_or_else(|| error.to_string(), |limit| format!("it would take more than {limit} bytes"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matches(pattern: &str, place: Place, text: &str) -> bool {
        Expression::new(pattern, place).unwrap().is_match(text)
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
        for place in [Place::Path, Place::PathPrefix, Place::Value] {
            for (pattern, part) in cases {
                let problem = Expression::new(pattern, place).unwrap_err();
                assert!(problem.contains(part) && !problem.contains('\n'), "{pattern}: {problem}");
            }
        }
    }

    #[test]
    fn a_path_is_matched_whole_a_prefix_in_any_case_and_a_value_anywhere() {
        let path = |text| matches("/a|/b", Place::Path, text);
        assert!(path("/b") && !path("/b/c") && !path("/x/a") && !path("/B"));
        let prefix = |text| matches("/a|/b", Place::PathPrefix, text);
        assert!(prefix("/B/c") && !prefix("/x/b"));
        assert!(matches("b", Place::Value, "abc") && matches(r"^\w.$", Place::Value, "üß"));
    }

    #[test]
    fn an_id_in_a_path_is_within_the_bounds() {
        let id = Expression::new(r"/users/([\w-]{36})", Place::Path).unwrap();
        assert!(id.is_match("/users/123e4567-e89b-12d3-a456-426614174000"));
        assert!(id.0.memory_usage() < 16 * 1024, "{}", id.0.memory_usage());
    }

    fn some_pattern() -> impl Strategy<Value = String> {
        let atoms = r"/ a k S 1 . \w \W \d \s \b \B ^ $ [^/] [a-zü] [^\x00-\x7f] ü \x{212a} \pL (?i) (?-i) (?-u:\w) ()";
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
        fn paths_match_and_are_caught_as_the_whole_library_does(
            pattern in some_pattern(),
            paths in prop::collection::vec("[/aAkKsS1_%-]{0,5}", 32),
        ) {
            for (place, whole) in [(Place::Path, format!("^(?:{pattern})$")), (Place::PathPrefix, format!("^(?i:{pattern})"))] {
                let (ours, whole) = (Expression::new(&pattern, place).unwrap(), regex::Regex::new(&whole).unwrap());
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
