//! Turns the paths and rewrites of an Ingress into those of an HTTPRoute.

use meshgate_core::admission::CHALLENGES;
use meshgate_core::sanitize::path::pattern;
use meshgate_core::snapshot::PathMatch;
use serde_json::{Value, json};

use super::obstacle::Obstacle;

/// The characters that have a meaning in a regex.
const SPECIAL: &str = r"\.+*?()|[]{}^$";

/// The ends of a regex that match whole segments and capture the rest of the path, with the number of that group.
const SEGMENT_TAILS: [(&str, u8); 2] = [("(/|$)(.*)", 2), ("(?:/|$)(.*)", 1)];
/// The same for whole regexes that match every path.
const ROOT_TAILS: [(&str, u8); 3] = [("/()(.*)", 2), ("/(.*)", 1), ("/?(.*)", 1)];

/// The path of an HTTPRoute's match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Path {
    /// `Exact`.
    Exact(String),
    /// `PathPrefix`.
    Prefix(String),
    /// `RegularExpression`.
    Regex {
        /// It must match the whole path.
        pattern: String,
        /// Every path that it matches begins with this, in some case.
        start: String,
    },
}

/// A change of the path in `URLRewrite` or `RequestRedirect`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NewPath {
    /// `ReplaceFullPath`.
    Full(String),
    /// `ReplacePrefixMatch`.
    Prefix(String),
}

/// A match and a rewrite that together do what a `rewrite-target` did.
#[derive(Debug, PartialEq, Eq)]
pub struct Rewritten {
    /// The match.
    pub path: Path,
    /// The rewrite; `None` if the path stays as it is.
    pub new_path: Option<NewPath>,
    /// Whether the match lacks paths that the regex had.
    pub is_narrower: bool,
}

impl Path {
    /// The match for exactly the same paths.
    pub fn of(path: &PathMatch) -> Result<Self, Obstacle> {
        // The CRD allows these characters only in a regex.
        let needs_regex = |text: &str| text.contains(['|', '^', '[', '\\', '?', '{']);
        Ok(match path {
            PathMatch::Exact(text) if needs_regex(text) => {
                Path::Regex { pattern: escape(&pattern(text)), start: pattern(text) }
            }
            PathMatch::Prefix(text) if needs_regex(text) => Path::Prefix(pattern(text)).promoted(),
            PathMatch::Exact(path) => Path::Exact(path.clone()),
            PathMatch::Prefix(path) => Path::Prefix(path.clone()),
            PathMatch::TextPrefix(text) => {
                Path::Regex { pattern: format!("{}.*", escape(&pattern(text))), start: pattern(text) }
            }
            PathMatch::RegexPrefix(regex) => Path::of_regex(regex),
            PathMatch::Regex(_) | PathMatch::Rpc(_) => return Err(Obstacle::no_equivalent("a rule without paths")),
        })
    }

    fn of_regex(regex: &str) -> Self {
        let is_root = ["", "/", "/*", "/.*", "/(.*)", "/()(.*)", "/?(.*)"].contains(&regex.trim_end_matches('$'));
        if is_root && regex != "/$" { Path::root() } else { Path::with_groups(regex) }
    }

    /// The match for the regex of an Ingress, with the same groups.
    pub fn with_groups(regex: &str) -> Self {
        Path::starting_with("(?i)", regex)
    }

    /// The same for the regex of a snippet, if it matches only at the start of a path.
    pub fn of_anchored(regex: &str) -> Option<Self> {
        let rest = regex.strip_prefix('^').filter(|rest| !has_outer_alternatives(rest))?;
        Some(Path::starting_with("", rest))
    }

    fn starting_with(flags: &str, regex: &str) -> Self {
        let has_alternatives = has_outer_alternatives(regex);
        let pattern = if has_alternatives {
            format!("{flags}(?:{regex}).*")
        } else if (regex.ends_with(".*") || regex.ends_with("(.*)")) && !regex.ends_with(r"\.*") {
            format!("{flags}{regex}")
        } else {
            format!("{flags}{regex}.*")
        };
        let mut start: String = regex.chars().take_while(|c| !has_alternatives && !SPECIAL.contains(*c)).collect();
        if regex[start.len()..].starts_with(['?', '*', '{']) {
            start.pop();
        }
        Path::Regex { pattern, start }
    }

    /// The match for all paths.
    pub fn root() -> Self {
        Path::Prefix("/".to_owned())
    }

    /// The same match as a regex, which ranks before all prefixes.
    pub fn promoted(&self) -> Self {
        let Path::Prefix(prefix) = self else { return self.clone() };
        let start = prefix.trim_end_matches('/').to_owned();
        Path::Regex { pattern: format!("{}(/.*)?", escape(&start)), start }
    }

    /// Whether it only matches HTTP-01 challenges, which no policy redirects to HTTPS.
    pub fn is_challenge(&self) -> bool {
        matches!(self, Path::Exact(path) | Path::Prefix(path) if path.starts_with(CHALLENGES))
    }

    /// Whether some path may match both.
    pub fn may_overlap(&self, other: &Path) -> bool {
        let start = |path: &Path| match path {
            Path::Exact(text) | Path::Regex { start: text, .. } => text.to_ascii_lowercase(),
            Path::Prefix(text) => format!("{}/", text.trim_end_matches('/').to_ascii_lowercase()),
        };
        let ours = start(self);
        let theirs = start(other);
        ours.starts_with(&theirs) || theirs.starts_with(&ours)
    }

    /// `matches[].path`.
    pub fn manifest(&self) -> Value {
        match self {
            Path::Exact(value) => json!({"type": "Exact", "value": value}),
            Path::Prefix(value) => json!({"type": "PathPrefix", "value": value}),
            Path::Regex { pattern, .. } => json!({"type": "RegularExpression", "value": pattern}),
        }
    }
}

impl NewPath {
    /// The `path` of the filter.
    pub fn manifest(&self) -> Value {
        match self {
            NewPath::Full(path) => json!({"type": "ReplaceFullPath", "replaceFullPath": path}),
            NewPath::Prefix(path) => json!({"type": "ReplacePrefixMatch", "replacePrefixMatch": path}),
        }
    }
}

/// Converts a path together with a `rewrite-target`, in which `$1` to `$9` are the groups of the path's regex. Returns
/// `None` if no standard filter does the same.
pub fn rewrite(path: &PathMatch, target: &str) -> Option<Rewritten> {
    let regex = if let PathMatch::RegexPrefix(regex) = path { regex.as_str() } else { "" };
    let groups = regex::Regex::new(regex).ok()?.captures_len();
    // A group that the regex lacks is empty.
    let target = (groups..10).fold(target.to_owned(), |target, number| target.replace(&format!("${number}"), ""));
    if !target.contains('$') {
        return Some(Rewritten {
            path: Path::of(path).ok()?,
            new_path: Some(NewPath::Full(target)),
            is_narrower: false,
        });
    }
    let split = |(tail, group): &(&'static str, u8)| {
        let prefix = regex.strip_suffix(tail).filter(|it| !it.contains(|c| SPECIAL.contains(c)))?;
        let base = target.strip_suffix(&format!("${group}")).filter(|it| it.ends_with('/') && !it.contains('$'))?;
        (!prefix.ends_with('/')).then_some((prefix, base))
    };
    let of_root = ROOT_TAILS.iter().filter(|(tail, _)| *tail == regex);
    let (prefix, base) = SEGMENT_TAILS.iter().chain(of_root).find_map(split)?;
    let matched = if prefix.is_empty() { "/" } else { prefix };
    let new_path = (!prefix.is_empty() || base != "/").then(|| NewPath::Prefix(base.to_owned()));
    let is_narrower = prefix.contains(|c: char| c.is_ascii_alphabetic());
    Some(Rewritten { path: Path::Prefix(matched.to_owned()), new_path, is_narrower })
}

/// A regex for exactly this text.
pub fn escape(text: &str) -> String {
    // Clients send these either plain or escaped.
    let either = |regex: String, byte: &u8| {
        let plain = format!(r"\{}", char::from(*byte));
        regex.replace(&plain, &format!("(?:{plain}|%{byte:02X})"))
    };
    b"|^[]{}".iter().fold(regex::escape(text).replace(r"\-", "-"), either)
}

/// Whether a regex may have a `|` outside all groups.
fn has_outer_alternatives(regex: &str) -> bool {
    // An escaped or bracketed parenthesis would upset the count.
    if regex.contains(['\\', '[']) {
        return regex.contains('|');
    }
    let mut depth = 0;
    regex.chars().any(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        c == '|' && depth == 0
    })
}

#[cfg(test)]
mod tests {
    use meshgate_core::route_regex::{RegexCache, RegexContext};

    use super::*;

    #[test]
    fn a_converted_regex_matches_the_same_paths() {
        let regexes =
            ["/a", "/a$", "/$", "/a|/b", "/ab?", "/a(/|$)(.*)", r"/a\.*", "/a|/b.*", "/[(]|/b", "/(.*)$", "/*"];
        let paths = ["/", "/a", "/A", "/ab", "/a/b", "/a.", "/a.x", "/b", "/b/c", "/c", "/("];
        let cache = RegexCache::default();
        for regex in regexes {
            let before = cache.compile(regex, RegexContext::PathPrefix).unwrap();
            let Path::Regex { pattern, start } = Path::of_regex(regex).promoted() else { unreachable!() };
            let after = cache.compile(&pattern, RegexContext::Path).unwrap();
            for path in paths {
                assert_eq!(before.is_match(path), after.is_match(path), "{regex} as {pattern} on {path}");
                assert!(!after.is_match(path) || path.to_lowercase().starts_with(&start), "{regex} on {path}");
            }
        }
    }

    #[test]
    fn only_a_rewrite_of_a_prefix_or_to_a_fixed_path_is_converted() {
        let convert =
            |regex: &str, target| rewrite(&PathMatch::RegexPrefix(regex.to_owned()), target).map(|it| it.new_path);
        assert_eq!(convert("/api(/|$)(.*)", "/$2"), Some(Some(NewPath::Prefix("/".into()))));
        assert_eq!(convert("/(.*)", "/v1/$1"), Some(Some(NewPath::Prefix("/v1/".into()))));
        assert_eq!(convert("/()(.*)", "/$2"), Some(None));
        assert_eq!(convert("/api", "/x/$2"), Some(Some(NewPath::Full("/x/".into()))));
        assert_eq!(convert("/api(/|$)(.*)", "/$1"), None);
        assert_eq!(convert("/(a|b)/(.*)", "/$2"), None);
        assert_eq!(convert("/api/(.*)", "/$1"), None);
    }
}
