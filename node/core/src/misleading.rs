//! Recognizes literal values that are written like a pattern, and says how to write what was probably meant.
//!
//! Each advice is the end of a sentence that begins with the value.

/// Advice for a path that has a placeholder, a regular expression, a wildcard or a query.
pub fn path(path: &str) -> Option<String> {
    if let Some(all) = alternatives(path) {
        return Some(format!("is no regular expression; list each path: {}", all.join(", ")));
    }
    let pattern = path.find(['{', '<', '[', '*', '|', '\\', '^']).into_iter();
    let pattern = pattern.chain(["(.", "(?", "(/", ".+"].iter().filter_map(|it| path.find(it)));
    let pattern = pattern.chain(path.find("/:").map(|at| at + 1)).min();
    let query = path.find('?').filter(|query| pattern.is_none_or(|pattern| *query < pattern));
    if let Some(start) = query.map(|at| &path[..at]) {
        return Some(format!("has a query, which is not part of a path; write {start}, which covers every query"));
    }
    let Some(at) = pattern else {
        return path.strip_suffix('$').map(|it| format!("is no regular expression; write {it} with type: Exact"));
    };
    let (start, rest) = path.split_at(at);
    let start = start.trim_end_matches(['.', '(']);
    let advice = match rest.rsplit_once('/').filter(|_| start.ends_with('/')) {
        Some((_, last)) if !last.is_empty() && self::path(&format!("/{last}")).is_none() => {
            format!("list each path, such as {start}example/{last}")
        }
        _ => format!("list each path, or use the prefix {start}, which covers all paths below it"),
    };
    Some(format!("is compared as literal text, without placeholders or wildcards; {advice}"))
}

/// Advice for a header value that has a wildcard or a regular expression.
pub fn header_value(value: &str) -> Option<String> {
    // The IDs of some providers have a bar too, as in `auth0|17` and `samlp|ann@shop.test`.
    let is_name = |part: &str| {
        !part.is_empty() && !part.contains(|it: char| it.is_ascii_digit()) && part.contains('@') == value.contains('@')
    };
    let without_group = || alternatives(&format!("({value})")).filter(|_| value.split('|').all(is_name));
    if let Some(all) = alternatives(value).or_else(without_group) {
        return Some(format!("is no regular expression; write a condition for each value: {}", all.join(", ")));
    }
    let is_media_range = ["*/*", "text/*", "image/*", "audio/*", "video/*", "application/*"].contains(&value);
    let is_pattern = value.starts_with(['*', '^']) || value.ends_with('*') || value.contains(".*");
    let advice = "is compared with the whole value, without wildcards; write a rule for each value, or present: true \
                  for any value";
    (is_pattern && !is_media_range).then(|| advice.to_owned())
}

/// Advice for a claim's value that has a wildcard at one end. A scope such as `read:*` is often meant literally.
pub fn claim_value(value: &str) -> Option<String> {
    let suffix = value.strip_prefix('*').map(|rest| ("suffixes", rest));
    let prefix = value.strip_suffix('*').filter(|rest| !rest.ends_with(':')).map(|rest| ("prefixes", rest));
    let (field, rest) = suffix.or(prefix).filter(|(_, rest)| !rest.is_empty())?;
    Some(format!("has a *, which is no wildcard; write {field}: [{:?}]", rest.trim_matches('*')))
}

/// Whether a header's lower-case name says who a client is, or looks like a misspelling of a header in `set`.
pub(crate) fn resembles_identity_header(name: &str, set: &[String]) -> bool {
    const WORDS: [&str; 16] = [
        "account",
        "admin",
        "client",
        "consumer",
        "email",
        "group",
        "identity",
        "org",
        "permission",
        "role",
        "scope",
        "sub",
        "subject",
        "team",
        "tenant",
        "user",
    ];
    let stem = name.trim_end_matches("id").trim_end_matches("name").trim_end_matches(['-', '_', 's']);
    let is_close = |other: &String| strsim::osa_distance(name, other) <= (other.len() / 5).clamp(1, 2);
    let names_client = stem.rsplit(['-', '_']).next().is_some_and(|word| WORDS.contains(&word));
    // Browsers and Cloudflare set the headers with these prefixes.
    names_client && !name.starts_with("sec-") && !name.starts_with("cf-") || set.iter().any(is_close)
}

/// Expands the only group of a text such as `/(admin|debug)`, if the rest is literal.
fn alternatives(text: &str) -> Option<Vec<String>> {
    let (start, rest) = text.split_once('(')?;
    let (group, end) = rest.split_once(')')?;
    let is_literal = !text.contains(['*', '$', '?', '[', '{', '^']) && !rest.contains('(');
    (is_literal && group.contains('|')).then(|| group.split('|').map(|it| format!("{start}{it}{end}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_shows_the_right_spelling() {
        for (advice, spelling) in [
            (path("/{tenant}/admin"), "such as /example/admin"),
            (path("/users/:id"), "the prefix /users/,"),
            (path("/(admin|debug)/x"), "/admin/x, /debug/x"),
            (path("/admin(/|$)(.*)"), "the prefix /admin,"),
            (path("/admin/.*"), "the prefix /admin/,"),
            (path("/admin$"), "/admin with type: Exact"),
            (path("/app?debug=*"), "write /app,"),
            (header_value("*bot*"), "present: true"),
            (header_value("(curl|wget)"), "curl, wget"),
            (header_value("ann|bob"), "ann, bob"),
            (claim_value("*@shop.test"), "suffixes: [\"@shop.test\"]"),
        ] {
            assert!(advice.as_ref().is_some_and(|it| it.contains(spelling)), "{advice:?} lacks {spelling}");
        }
    }

    #[test]
    fn an_identity_header_is_recognized_by_its_last_word_or_by_a_typo() {
        let resembles = |name| resembles_identity_header(name, &["x-department".to_owned()]);
        assert_eq!(["x-user", "x-username", "x-client-id", "remote-groups", "x-departmnet"].map(resembles), [true; 5]);
        assert_eq!(["user-agent", "x-client-version", "x-request-id", "x-origin-secret"].map(resembles), [false; 4]);
    }

    #[test]
    fn unusual_literals_get_no_advice() {
        for literal in ["/", "/odata/$metadata", "/Products(1)", "/v1/jobs:cancel", "/%7Bid%7D", "/c++", "/café"] {
            assert_eq!(path(literal), None);
        }
        assert_eq!([header_value("*/*"), header_value("auth0|17"), claim_value("read:*")], [None, None, None]);
    }
}
