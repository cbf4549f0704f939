//! The document of `meshctl diff`.

use serde::Serialize;

/// The host of what concerns all hosts, or those that no route names.
pub const ALL_HOSTS: &str = "*";

/// Output of `diff`.
#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Diff {
    /// The number of requests that were compared.
    pub requests: usize,
    /// The differences, lost restrictions first.
    pub changes: Vec<Change>,
    /// What the comparison says nothing about, or less than everything.
    pub uncovered: Vec<Uncovered>,
}

/// One difference.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Change {
    /// Its kind.
    pub kind: ChangeKind,
    /// `shop.example`, `*.shop.example` or `*`.
    pub host: String,
    /// What changes, such as `password`, `backend` or a header's name.
    pub subject: String,
    /// Its value for the example in the first configuration; `null` if it has none.
    pub before: Option<String>,
    /// Likewise in the second.
    pub after: Option<String>,
    /// A request that shows it; `null` if declarations were compared.
    pub example: Option<Example>,
    /// The rule that serves the example in the first configuration, as `httproute/shop/cart#0`.
    pub before_rule: Option<String>,
    /// Likewise in the second.
    pub after_rule: Option<String>,
    /// The number of compared requests that show it.
    pub requests: usize,
    /// Whether it is common to all Ingresses. Its host is then `*`.
    pub common: bool,
}

/// The kinds of changes, in the order in which they are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// A check is gone, or a request that was refused is forwarded.
    LostRestriction,
    /// A check admits other clients, which may be more.
    ChangedRestriction,
    /// A check is new.
    AddedRestriction,
    /// The client gets another status.
    Status,
    /// Other backends or weights.
    Backend,
    /// The path and query for the backend, or the `Location` of a redirect.
    Target,
    /// A header for the backend.
    RequestHeader,
    /// A header for the client.
    ResponseHeader,
    /// Anything else, such as a timeout.
    Setting,
}

/// A request.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Example {
    /// Its method.
    pub method: String,
    /// Its URL.
    pub url: String,
    /// Its headers, each as `name: value`.
    pub headers: Vec<String>,
}

/// A limit of the comparison.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Uncovered {
    /// Its kind.
    pub kind: UncoveredKind,
    /// The host that it concerns, or `*`.
    pub host: String,
    /// What was not compared, and why.
    pub message: String,
}

/// The kinds of limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum UncoveredKind {
    /// A file or an object is invalid.
    Unread,
    /// Neither side serves anything.
    Empty,
    /// Lines of the access log were skipped.
    Log,
    /// A route is not served, or fails on both sides.
    Unserved,
    /// Regular expressions were compared by samples, or not at all.
    Regex,
    /// There are too many combinations to try.
    Combinations,
    /// A host moves to another Gateway, whose address other clients may reach.
    Address,
    /// A peer does not show these settings.
    Live,
    /// Services or Secrets that the files lack were compared by name, or nodes only by their selector.
    Assumed,
}

impl Uncovered {
    /// An entry from its parts.
    pub fn new(kind: UncoveredKind, host: &str, message: String) -> Self {
        Uncovered { kind, host: host.to_owned(), message }
    }
}
