//! Parses htpasswd files. Password verification happens elsewhere.

/// The highest bcrypt cost accepted. Each step doubles the hashing time; at this cost a hash takes about a second.
const MAX_COST: u32 = 14;

/// The most rounds of SHA crypt, which take about as long.
const MAX_ROUNDS: u32 = 1_000_000;

/// The first line of a file that was put together from a Secret with one key for each user.
pub const FROM_MAP: &[u8] = b"# one key for each user\n";

/// A password hashing scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// `$2a$`, `$2b$` or `$2y$`, with a cost of at most 14.
    Bcrypt,
    /// `$apr1$`, the default of `htpasswd`.
    Apr1,
    /// `{SHA}`.
    Sha1,
}

impl Scheme {
    /// Detects the scheme of a hash; `None` if it is unsupported.
    pub fn of(hash: &str) -> Option<Self> {
        let is = |starts: &[&str]| starts.iter().any(|start| hash.starts_with(start));
        if is(&["$2a$", "$2b$", "$2y$"]) {
            let cost = hash.split('$').nth(2).and_then(|cost| cost.parse().ok());
            cost.is_some_and(|cost: u32| cost <= MAX_COST).then_some(Scheme::Bcrypt)
        } else if is(&["$apr1$"]) {
            Some(Scheme::Apr1)
        } else {
            is(&["{SHA}"]).then_some(Scheme::Sha1)
        }
    }
}

/// Whether a hash is a whole one of SHA-256 or SHA-512 crypt (`$5$`, `$6$`) with a bearable number of rounds.
pub fn is_sha_crypt(hash: &str) -> bool {
    let is_bearable = |field: &str| {
        let rounds = field.strip_prefix("rounds=").and_then(|rounds| rounds.parse().ok());
        rounds.is_some_and(|rounds: u32| rounds <= MAX_ROUNDS)
    };
    let parts: Vec<&str> = hash.split('$').collect();
    let (id, digest) = match parts[..] {
        ["", id, salt, digest] if !salt.starts_with("rounds=") => (id, digest),
        ["", id, rounds, _, digest] if is_bearable(rounds) => (id, digest),
        _ => return false,
    };
    matches!((id, digest.len()), ("5", 43) | ("6", 86))
}

/// Whether peers can verify a password with this hash.
pub fn is_supported(hash: &str) -> bool {
    Scheme::of(hash).is_some() || is_sha_crypt(hash)
}

/// Users and their hashes, in file order. Duplicates are not removed; the first entry of a user is the one that
/// applies.
pub fn users(file: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    lines(file).filter_map(|(_, line)| user(std::str::from_utf8(line).ok()?))
}

/// The lines that are neither empty nor comments, each with its number from 1.
pub(crate) fn lines(file: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let all = (1..).zip(file.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii));
    all.filter(|(_, line)| !line.is_empty() && !line.starts_with(b"#"))
}

/// The name and the hash in a line. A second colon starts an optional comment.
pub(crate) fn user(line: &str) -> Option<(&str, &str)> {
    line.trim().split_once(':').map(|(name, rest)| (name, rest.split(':').next().unwrap_or(rest)))
}

/// Whether a hash has the whole form of its scheme. A shell or a template may have expanded its `$` parts.
pub(crate) fn is_complete(hash: &str) -> bool {
    let is_encoded = |text: &str, length: usize| {
        text.len() == length && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./+=".contains(&byte))
    };
    let parts: Vec<&str> = hash.split('$').collect();
    match (Scheme::of(hash), parts.as_slice()) {
        (Some(Scheme::Bcrypt), [_, _, cost, digest]) => cost.len() == 2 && is_encoded(digest, 53),
        (Some(Scheme::Apr1), [_, _, salt, digest]) => salt.len() <= 8 && is_encoded(digest, 22),
        (Some(Scheme::Sha1), _) => hash.strip_prefix("{SHA}").is_some_and(|digest| is_encoded(digest, 28)),
        _ => is_sha_crypt(hash),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_users_and_hashes() {
        let file = b"ann:$apr1$s$h\r\n# no:one\n\nbob:{SHA}x:Bob\nnonsense\n\xff:x\ncat:$1$s$h";
        let read: Vec<_> = users(file).map(|(name, hash)| (name, hash, Scheme::of(hash))).collect();
        let expected =
            [("ann", "$apr1$s$h", Some(Scheme::Apr1)), ("bob", "{SHA}x", Some(Scheme::Sha1)), ("cat", "$1$s$h", None)];
        assert_eq!(read, expected);
        let with_rounds = |rounds: &str| is_sha_crypt(&format!("$5$rounds={rounds}$s${}", "a".repeat(43)));
        assert_eq!(["1000000", "1000001", "x"].map(with_rounds), [true, false, false]);
        assert_eq!(["$2y$10$x", "$2a$14$x"].map(Scheme::of), [Some(Scheme::Bcrypt); 2]);
        assert_eq!(["$2y$15$x", "$2b$31$x", "$2y$031$x", "$2y$x", "$2y$"].map(Scheme::of), [None; 5]);
    }
}
