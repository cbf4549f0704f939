//! Compares header names as backends do. CGI and PHP read `X-User`, `X_User` and `X.User` as one variable.

/// Whether a backend could take one name for the other.
pub fn is_read_alike(one: &str, other: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    one.len() == other.len() && one.bytes().map(fold).eq(other.bytes().map(fold))
}

/// A name with `-` in place of all other punctuation.
pub(crate) fn hyphenated(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "-")
}

/// Like [`is_read_alike`], but a `pattern` that ends with `*` stands for all names that begin with the rest.
pub fn is_covered(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => name.get(..start.len()).is_some_and(|name| is_read_alike(start, name)),
        None => is_read_alike(pattern, name),
    }
}
