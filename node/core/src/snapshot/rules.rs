//! Request rules: conditions, replies, rewrites and header changes with a closed grammar and the semantics of nginx.
//! The leader makes them from snippets and annotations, and [`crate::evaluate`] runs them.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::route_regex::{RegexCache, RegexContext, RouteRegex};
use crate::sanitize::{Cidr, LARGEST_HEAD};
use crate::template::{Template, Variable};

/// The path of the rule that holds a host's statements for requests that match no path. No request can have it.
pub const UNMATCHED: &str = "@unmatched";

/// The status of [`Statement::Respond`] that ends the connection or stream without a response.
pub const ABORT: u16 = 444;

/// The statuses of the responses that get [`Statement::Expires`], and by default added headers.
pub const SUCCESSES: [u16; 10] = [200, 201, 204, 206, 301, 302, 303, 304, 307, 308];

/// The statements for the requests of one route rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RequestRules {
    /// Those of the host (`server-snippet`). They run first, and their locations compete with the rule's path.
    pub host: Vec<Statement>,
    /// Those of the rule's own path (`configuration-snippet`).
    pub path: Vec<Statement>,
    /// A peer that does not know this filter may serve the rule without it.
    pub is_optional: bool,
}

/// One rule. A setting such as a header change holds for its whole block, wherever it stands.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Statement {
    /// Gives a variable a value. The name has no `$`; `args` is the query.
    Set(String, Template),
    /// Responds with a status and the lines of a body.
    Respond(u16, Vec<Template>),
    /// Responds with a status and a `Location`.
    Redirect(u16, Template),
    /// Changes the path or redirects, if the pattern matches the path. Without one, the rule's own path is the pattern.
    Rewrite(Option<Pattern>, Replacement),
    /// Skips the remaining statements, and keeps the request in its location.
    Break,
    /// Runs the block if the condition holds.
    If(Condition, Vec<Statement>),
    /// A block for some paths, which has no backend.
    Location(LocationMatch, Vec<Statement>),
    /// Allows (`true`) or denies the clients of a range, or all. The first that matches decides.
    Access(bool, Option<Cidr>),
    /// Denies all other methods, before any statement of the block runs.
    Methods(Vec<String>),
    /// Changes a header.
    Header(HeaderRule),
    /// Sets `Expires` and `Cache-Control`.
    Expires(Expires),
    /// The `Content-Type` of a body that the path's extension does not determine.
    DefaultType(String),
    /// Whether a redirect to a path gets the request's scheme and host, as it does by default.
    AbsoluteRedirects(bool),
    /// Raises the limit for the size of the host's request heads to so many bytes.
    HeadSize(usize),
    /// Replaces text in the bodies of responses.
    Substitute(Substitution),
}

/// `sub_filter` or one of its settings. Each kind comes from the innermost block that has it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Substitution {
    /// The lines of a text, whose ASCII case is ignored, and those of its replacement.
    Replace(Vec<Template>, Vec<Template>),
    /// Whether each text is replaced only once, as it is by default.
    Once(bool),
    /// The media types that are edited besides `text/html`; `*` is all.
    Types(Vec<String>),
    /// Whether an edited response keeps `Last-Modified` and a weak `ETag`.
    KeepsValidators(bool),
}

/// A regex that may match anywhere. Only its source is compared.
#[derive(Clone, Debug)]
pub struct Pattern {
    /// The regex as text.
    pub source: String,
    compiled: Option<Arc<RouteRegex>>,
}

/// The target of a rewrite.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replacement {
    /// A path, or the URL of a redirect, without a query.
    pub path: Template,
    /// The new query.
    pub query: Option<Template>,
    /// Whether the request's query is appended.
    pub keeps_query: bool,
    /// What happens afterwards.
    pub then: AfterRewrite,
}

/// What follows a rewrite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AfterRewrite {
    /// The next statement runs. At the end of the block, the request is routed again.
    Continue,
    /// The request is routed again.
    Route,
    /// As [`Statement::Break`].
    Break,
    /// The client is redirected with this status.
    Redirect(u16),
}

/// The condition of [`Statement::If`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Condition {
    /// The value that is tested.
    pub subject: Template,
    /// The test.
    pub test: Test,
    /// Whether the test must fail.
    pub is_negated: bool,
}

/// A test of a value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Test {
    /// It is neither empty nor `0`.
    IsSet,
    /// It equals another.
    Equals(Template),
    /// A regex matches it.
    Matches(Pattern),
}

/// The paths of a location. They are compared after decoding escapes and merging slashes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LocationMatch {
    /// `= /a`.
    Exact(String),
    /// `/a`.
    Prefix(String),
    /// `^~ /a`: a prefix that takes precedence over regexes.
    FinalPrefix(String),
    /// `~ ^/a`.
    Regex(Pattern),
}

/// A change of one header.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HeaderRule {
    /// What is changed, and when.
    pub action: HeaderAction,
    /// The name in lower case. To remove headers, it may end with `*`.
    pub name: String,
    /// The value. An empty one removes the header, or adds none.
    pub value: Template,
    /// The statuses of the responses that it applies to; empty is all.
    pub statuses: Vec<u16>,
    /// The media types of the messages that it applies to; empty is all.
    pub types: Vec<String>,
}

/// The kinds of header changes. They differ in what an inner block inherits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HeaderAction {
    /// Sets a response header (`more_set_headers`). All enclosing blocks apply.
    SetResponse,
    /// Adds a response header (`add_header`). Only the innermost block that has any applies.
    AddResponse,
    /// Removes a header of the backend's response (`proxy_hide_header`). Likewise.
    HideResponse,
    /// Sets a request header before the access filters (`more_set_input_headers`). All enclosing blocks apply.
    SetRequest,
    /// Sets a request header for the backend (`proxy_set_header`). The host's block does not apply.
    SetUpstream,
}

/// How long a response may be cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Expires {
    /// The backend decides.
    Off,
    /// It expired in 1970.
    Epoch,
    /// For ten years.
    Max,
    /// For so many seconds.
    After(i32),
}

impl Pattern {
    /// A pattern that is compiled when its rule enters a table.
    pub fn new(source: String) -> Self {
        Pattern { source, compiled: None }
    }

    pub(crate) fn regex(&self) -> Option<&RouteRegex> {
        self.compiled.as_deref()
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Eq for Pattern {}

impl Hash for Pattern {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.source.hash(state);
    }
}

impl HeaderRule {
    /// A rule for all statuses and media types.
    pub fn new(action: HeaderAction, name: &str, value: Template) -> Self {
        HeaderRule { action, name: name.to_ascii_lowercase(), value, statuses: Vec::new(), types: Vec::new() }
    }
}

impl Statement {
    /// The statements inside this one.
    pub fn block(&self) -> &[Statement] {
        match self {
            Statement::If(_, block) | Statement::Location(_, block) => block,
            _ => &[],
        }
    }

    /// Whether this statement or one inside it passes a test.
    pub fn any(&self, test: &dyn Fn(&Statement) -> bool) -> bool {
        test(self) || self.block().iter().any(|inner| inner.any(test))
    }

    /// Whether it can keep a request from the backend, other than by a redirect or rewrite for all clients.
    pub fn restricts(&self) -> bool {
        self.any(&|it| match it {
            Statement::Access(false, _) | Statement::Methods(_) | Statement::Respond(..) | Statement::Location(..) => {
                true
            }
            // Such as a redirect to a login page.
            Statement::If(_, block) => {
                block.iter().any(|it| matches!(it, Statement::Redirect(..) | Statement::Rewrite(..)))
            }
            _ => false,
        })
    }

    /// Whether it can change the path.
    pub(crate) fn rewrites(&self) -> bool {
        self.any(&|it| matches!(it, Statement::Rewrite(_, to) if !matches!(to.then, AfterRewrite::Redirect(_))))
    }

    /// Whether it or a statement inside it reads a variable.
    pub(crate) fn reads(&self, variable: &Variable) -> bool {
        self.any(&|it| it.templates().into_iter().flat_map(Template::variables).any(|read| read == variable))
    }

    /// An estimate of its size on the wire, in bytes.
    pub(crate) fn size(&self) -> usize {
        let text = match self {
            Statement::Rewrite(Some(pattern), _)
            | Statement::If(Condition { test: Test::Matches(pattern), .. }, _)
            | Statement::Location(LocationMatch::Regex(pattern), _) => pattern.source.len(),
            Statement::Location(
                LocationMatch::Exact(text) | LocationMatch::Prefix(text) | LocationMatch::FinalPrefix(text),
                _,
            )
            | Statement::Set(text, _)
            | Statement::DefaultType(text) => text.len(),
            Statement::Header(rule) => {
                rule.name.len() + 2 * rule.statuses.len() + rule.types.iter().map(|it| it.len() + 2).sum::<usize>()
            }
            Statement::Methods(names) | Statement::Substitute(Substitution::Types(names)) => {
                names.iter().map(|it| it.len() + 2).sum()
            }
            _ => 0,
        };
        let templates: usize = self.templates().iter().map(|template| template.as_str().len() + 2).sum();
        16 + text + templates + self.block().iter().map(Statement::size).sum::<usize>()
    }

    pub(crate) fn templates(&self) -> Vec<&Template> {
        match self {
            Statement::Set(_, value) | Statement::Redirect(_, value) => vec![value],
            Statement::Respond(_, lines) => lines.iter().collect(),
            Statement::Rewrite(_, to) => to.query.iter().chain([&to.path]).collect(),
            Statement::If(Condition { subject, test: Test::Equals(other), .. }, _) => vec![subject, other],
            Statement::If(condition, _) => vec![&condition.subject],
            Statement::Header(rule) => vec![&rule.value],
            Statement::Substitute(Substitution::Replace(text, new)) => text.iter().chain(new).collect(),
            Statement::Substitute(_) | Statement::HeadSize(_) => Vec::new(),
            Statement::Break | Statement::Location(..) | Statement::Access(..) | Statement::Expires(_) => Vec::new(),
            Statement::DefaultType(_) | Statement::AbsoluteRedirects(_) | Statement::Methods(_) => Vec::new(),
        }
    }

    pub(crate) fn compile(&mut self, cache: &RegexCache) -> Result<(), String> {
        if let Statement::Rewrite(Some(pattern), _)
        | Statement::If(Condition { test: Test::Matches(pattern), .. }, _)
        | Statement::Location(LocationMatch::Regex(pattern), _) = self
        {
            pattern.compiled = Some(Arc::new(cache.compile(&pattern.source, RegexContext::Search)?));
        }
        match self {
            Statement::If(_, block) | Statement::Location(_, block) => {
                block.iter_mut().try_for_each(|inner| inner.compile(cache))
            }
            _ => Ok(()),
        }
    }
}

impl RequestRules {
    /// A copy that can be evaluated.
    ///
    /// # Errors
    /// A regex is invalid.
    pub fn compiled(&self, cache: &RegexCache) -> Result<Self, String> {
        let mut rules = self.clone();
        rules.host.iter_mut().chain(&mut rules.path).try_for_each(|statement| statement.compile(cache))?;
        Ok(rules)
    }

    /// The size of request heads that the host asks for, or 0.
    pub fn head_size(&self) -> usize {
        let size = |it: &Statement| if let Statement::HeadSize(bytes) = it { *bytes } else { 0 };
        self.host.iter().map(size).max().unwrap_or(0).min(LARGEST_HEAD)
    }

    /// Whether any statement [restricts](Statement::restricts) access.
    pub fn restricts(&self) -> bool {
        self.host.iter().chain(&self.path).any(Statement::restricts)
    }
}
