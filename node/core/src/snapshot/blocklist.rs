//! The settings of the filter that rejects clients by address, `User-Agent` or `Referer`.

use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use http::header::{REFERER, USER_AGENT};
use http::{HeaderMap, HeaderName};

use crate::route_regex::{RegexCache, RegexContext, RouteRegex};
use crate::sanitize::Cidr;

/// The most regexes in one list. A request is matched against each of them.
const MAX_REGEXES: usize = 1024;

/// Requests that get 403, whatever else would admit them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Blocklist {
    /// Client addresses.
    pub clients: Vec<Cidr>,
    /// Values of `User-Agent`.
    pub user_agents: ValuePatterns,
    /// Values of `Referer`.
    pub referers: ValuePatterns,
}

impl Blocklist {
    /// Whether a client's address is blocked.
    pub fn blocks_client(&self, client: IpAddr) -> bool {
        self.clients.iter().any(|range| range.contains(client))
    }

    /// Whether a request is blocked for its headers.
    pub fn blocks_headers(&self, headers: &HeaderMap) -> bool {
        self.user_agents.matches(headers, USER_AGENT) || self.referers.matches(headers, REFERER)
    }
}

/// Patterns for a header's value. They compare by their source.
#[derive(Clone, Debug, Default)]
pub struct ValuePatterns {
    values: Vec<String>,
    regexes: Vec<String>,
    compiled: Arc<[RouteRegex]>,
}

impl ValuePatterns {
    /// `values` match a whole value and ignore case; an empty one matches a missing header. `regexes` match anywhere in
    /// a value that is not empty.
    ///
    /// # Errors
    /// A regex is invalid, or there are too many.
    pub fn new(values: Vec<String>, regexes: Vec<String>) -> Result<Self, String> {
        if regexes.len() > MAX_REGEXES {
            return Err(format!("it has more than {MAX_REGEXES} regular expressions"));
        }
        let cache = RegexCache::default();
        let compile = |regex: &String| {
            let start = || regex.chars().take(80).collect::<String>();
            let compiled = cache.compile(regex, RegexContext::Value);
            compiled.map_err(|problem| format!("the regular expression {:?} is invalid: {problem}", start()))
        };
        let compiled = regexes.iter().map(compile).collect::<Result<_, _>>()?;
        Ok(ValuePatterns { values, regexes, compiled })
    }

    /// The whole values and the regexes.
    pub fn sources(&self) -> (&[String], &[String]) {
        (&self.values, &self.regexes)
    }

    fn matches(&self, headers: &HeaderMap, name: HeaderName) -> bool {
        let matches = |value: &[u8]| {
            let text = String::from_utf8_lossy(value);
            self.values.iter().any(|blocked| blocked.eq_ignore_ascii_case(&text))
                || !text.is_empty() && self.compiled.iter().any(|regex| regex.is_match(&text))
        };
        let mut lines = headers.get_all(name).iter().peekable();
        if lines.peek().is_none() { matches(b"") } else { lines.any(|line| matches(line.as_bytes())) }
    }
}

impl PartialEq for ValuePatterns {
    fn eq(&self, other: &Self) -> bool {
        self.sources() == other.sources()
    }
}

impl Eq for ValuePatterns {}

impl Hash for ValuePatterns {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.sources().hash(state);
    }
}
