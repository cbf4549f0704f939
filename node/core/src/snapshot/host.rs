//! Host patterns and their specificity.

use std::fmt;

/// A set of hosts. Names are lower case without a trailing dot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum HostPattern {
    /// Exactly this name.
    Exact(String),
    /// `*.suffix` of the Gateway API: one or more labels before `.suffix`. Holds `suffix`.
    Wildcard(String),
    /// `*.suffix` of an Ingress: exactly one label before `.suffix`. Holds `suffix`.
    WildcardOneLabel(String),
    /// Every host.
    Any,
}

impl HostPattern {
    /// Parses a Gateway API hostname, in which `*.` covers one or more labels.
    pub fn of_gateway(name: &str) -> Self {
        Self::parse(name, HostPattern::Wildcard)
    }

    /// Parses an Ingress hostname, in which `*.` covers exactly one label.
    pub fn of_ingress(name: &str) -> Self {
        Self::parse(name, HostPattern::WildcardOneLabel)
    }

    fn parse(name: &str, wildcard: fn(String) -> Self) -> Self {
        match name.strip_prefix("*.") {
            Some(suffix) => wildcard(suffix.to_owned()),
            None if name.is_empty() || name == "*" => HostPattern::Any,
            None => HostPattern::Exact(name.to_owned()),
        }
    }

    /// Whether this pattern covers every host that `narrow` covers. Two patterns are either disjoint or one covers the
    /// other, so this also decides whether they intersect.
    pub fn covers(&self, narrow: &HostPattern) -> bool {
        use HostPattern::{Any, Exact, Wildcard, WildcardOneLabel};
        match (self, narrow) {
            (Any, _) => true,
            (_, Any) => false,
            (Exact(a), Exact(b)) | (WildcardOneLabel(a), WildcardOneLabel(b)) => a == b,
            (Wildcard(suffix), Exact(name)) => labels_before(name, suffix).is_some(),
            (WildcardOneLabel(suffix), Exact(name)) => {
                labels_before(name, suffix).is_some_and(|labels| !labels.contains('.'))
            }
            (Wildcard(a), Wildcard(b) | WildcardOneLabel(b)) => a == b || labels_before(b, a).is_some(),
            (Exact(_), Wildcard(_) | WildcardOneLabel(_)) | (WildcardOneLabel(_), Wildcard(_)) => false,
        }
    }
}

/// The specificity of a pattern; smaller is more specific. The order is: exact, wildcards from longest to shortest
/// (single-label first on a tie), then the catch-all. It takes two bytes because every path of every host stores one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Specificity(u16);

/// The longest wildcard suffix that is distinguished, in bytes. DNS names have at most 253.
const LONGEST: u16 = 1000;

impl HostPattern {
    /// The pattern's rank among patterns that match the same host.
    pub fn specificity(&self) -> Specificity {
        let missing = |suffix: &str| LONGEST - u16::try_from(suffix.len()).unwrap_or(LONGEST).min(LONGEST);
        match self {
            HostPattern::Exact(_) => Specificity(0),
            HostPattern::WildcardOneLabel(suffix) => Specificity(1 + 2 * missing(suffix)),
            HostPattern::Wildcard(suffix) => Specificity(2 + 2 * missing(suffix)),
            HostPattern::Any => Specificity(u16::MAX),
        }
    }
}

/// The labels of `name` before `.suffix`; `None` if it has another suffix or no such labels.
fn labels_before<'a>(name: &'a str, suffix: &str) -> Option<&'a str> {
    name.strip_suffix(suffix)?.strip_suffix('.').filter(|labels| !labels.is_empty())
}

/// Whether a hostname in the notation of the Gateway API covers a normalized host. It allocates no [`HostPattern`].
pub(crate) fn covers_host(pattern: &str, host: &str) -> bool {
    pattern.strip_prefix("*.").map_or(pattern == host, |suffix| labels_before(host, suffix).is_some())
}

impl fmt::Display for HostPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HostPattern::Exact(name) => f.write_str(name),
            HostPattern::Wildcard(suffix) | HostPattern::WildcardOneLabel(suffix) => write!(f, "*.{suffix}"),
            HostPattern::Any => f.write_str("*"),
        }
    }
}
