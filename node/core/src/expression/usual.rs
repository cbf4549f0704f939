//! Tells that an expression compiles, without compiling it: the leader needs no more than that, and the library's parser
//! alone costs it as much as a whole route.
//!
//! Only the library says that one is wrong, and what one means. A property test holds this to it.

/// Characters of an expression, each as often as it is repeated: far within [`super::SIZE_LIMIT`].
const WEIGHT: usize = 512;
/// Groups within each other: each may be four of the levels that [`super::NEST_LIMIT`] counts.
const LEVELS: usize = 8;
/// They stand for themselves behind a backslash only.
const SPECIAL: &[u8] = br"\.+*?()|[]{}^$";

/// Is it small, of ASCII, and made of nothing but characters, classes, groups, alternatives, repetitions and anchors?
pub(crate) fn is_usual(pattern: &str) -> bool {
    matches!(parts(pattern.strip_prefix("(?i)").unwrap_or(pattern).as_bytes(), LEVELS), Some((_, [])))
}

/// The weight of what was read, and the text behind it; `None` at the least doubt.
type Read<'t> = Option<(usize, &'t [u8])>;

/// Up to the end, or to that of the group.
fn parts(mut text: &[u8], levels: usize) -> Read<'_> {
    let mut sum = 1;
    while sum <= WEIGHT {
        let weight;
        (weight, text) = match text {
            [] | [b')', ..] => return Some((sum, text)),
            [b'|' | b'^' | b'$', rest @ ..] | [b'\\', b'b', rest @ ..] => (1, rest),
            [b'(', b'?', b':', rest @ ..] | [b'(', rest @ ..] => {
                let (weight, rest) = parts(rest, levels.checked_sub(1)?)?;
                repeated(weight, rest.strip_prefix(b")")?)?
            }
            [b'[', b'^', rest @ ..] | [b'[', rest @ ..] => class(rest)?,
            [b'.', rest @ ..] => repeated(1, rest)?,
            _ => repeated(1, behind_character(text)?)?,
        };
        sum += weight;
    }
    None
}

/// What is in brackets, and how often.
fn class(all: &[u8]) -> Read<'_> {
    let mut text = all;
    loop {
        let length = all.len() - text.len();
        text = match text {
            [b']', rest @ ..] | [b'-', b']', rest @ ..] if length > 0 => return repeated(1 + length / 8, rest),
            [first, b'-', last, rest @ ..] if first.is_ascii_alphanumeric() && last.is_ascii_alphanumeric() => {
                (first <= last).then_some(rest)?
            }
            [b'-' | b'&' | b'~', ..] => return None,
            [b'.' | b'+', rest @ ..] => rest,
            _ => behind_character(text)?,
        };
    }
}

/// Behind one that stands for itself, or a class such as `\w`.
fn behind_character(text: &[u8]) -> Option<&[u8]> {
    match text {
        [b'\\', escaped, rest @ ..] => (SPECIAL.contains(escaped) || b"/-wWdDsS".contains(escaped)).then_some(rest),
        [plain @ b' '..=b'~', rest @ ..] if !SPECIAL.contains(plain) => Some(rest),
        _ => None,
    }
}

/// Something of a weight, as often as the text behind it says.
fn repeated(weight: usize, text: &[u8]) -> Read<'_> {
    let number = |digits: &str| digits.parse::<u8>().ok().filter(|_| !digits.starts_with('+'));
    let (times, rest) = match text {
        [b'*' | b'+' | b'?', rest @ ..] => (1, rest),
        [b'{', rest @ ..] => {
            let (counts, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'}')?);
            let counts = str::from_utf8(counts).ok()?;
            let (least, most) = counts.split_once(',').unwrap_or((counts, counts));
            let (least, most) = (number(least)?, number(if most.is_empty() { least } else { most })?);
            (Some(most).filter(|most| least <= *most)?.max(1), rest.get(1..)?)
        }
        _ => return Some((weight, text)),
    };
    Some((weight * usize::from(times), rest.strip_prefix(b"?").unwrap_or(rest)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{Place, SIZE_LIMIT, build, parse, problem};
    use super::*;

    const PLACES: [Place; 3] = [Place::Path, Place::PathPrefix, Place::Value];

    #[test]
    fn what_people_write_is_usual() {
        let uuid = "[0-9a-f]{8}-(?:[0-9a-f]{4}-){3}[0-9a-f]{12}";
        for pattern in ["", "(/|$)(.*)", r"(?i)^v\d+\.[\w.-]{1,}$", "(^|;) *canary=always *(;|$)", "[^/]+?", uuid] {
            assert!(is_usual(pattern), "{pattern}");
        }
    }

    #[test]
    fn the_largest_and_the_deepest_compile() {
        let large = [".", r"\W{255}", "(.)", ".*?", "(k?)+", r"\b", "()", ".|", "[^acegikm]", r"[^\w!#%]{2,9}"];
        let large = large.map(|part| (1..).map(|times| part.repeat(times)).take_while(|all| is_usual(all)).last());
        let deep = format!("{}[ab]+{}", "(a|b".repeat(LEVELS), ")*".repeat(LEVELS));
        assert!(is_usual(&deep) && !is_usual(&format!("({deep})")) && !is_usual("(a{255}){255}"));
        for pattern in large.into_iter().map(Option::unwrap).chain([deep]) {
            for place in PLACES {
                let size = build(parse(&pattern, place).unwrap(), place).unwrap().memory_usage();
                assert!(size < SIZE_LIMIT, "{size} bytes for {pattern}");
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]

        #[test]
        fn what_is_usual_compiles(
            pattern in r"(\(\?i\))?([ab]|[(|)^$.]|\(\??:?[a|]?\)|\\[ -~]|[*+?]|a\{[+ ]?[0-3]?,?[0-3]?\}|\[\^?([-a-c9&~:.\[\]^]|\\[wb-]|[a-c]-[a-c]){0,3}\]|[ -~]){1,4}",
            place in prop::sample::select(&PLACES[..]),
        ) {
            prop_assert_eq!(is_usual(&pattern).then(|| problem(&pattern, place)).flatten(), None);
        }
    }
}
