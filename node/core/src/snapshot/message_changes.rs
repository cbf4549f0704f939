//! The changes that a RoutePolicy makes to URLs, headers and bodies. Templates are text here, and the table parses them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// `rewrite` or `redirect`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UrlChange {
    /// It applies to the paths in which this is found. Without it, the groups are those of the rule's own path.
    pub regex: Option<String>,
    /// The template of the new path or URL, with or without a query.
    pub to: String,
    /// Whether the request's query is left out.
    pub drops_query: bool,
    /// The status of a redirect.
    pub status: Option<u16>,
}

/// A header that is set from a template. An empty value removes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HeaderTemplate {
    /// Its name in lower case.
    pub name: String,
    /// The template of its value.
    pub template: String,
}

/// `responseBody`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BodyChanges {
    /// The replacements.
    pub replace: Vec<TextReplacement>,
    /// Whether only the first occurrence of each text is replaced.
    pub only_first: bool,
    /// The media types that are changed besides `text/html`; `*` is all.
    pub types: Vec<String>,
}

/// A text, whose ASCII case is ignored, and what replaces it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TextReplacement {
    /// The text.
    pub text: String,
    /// Its replacement.
    pub with: String,
}

/// Error responses that are replaced by a plain 404.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HiddenErrors {
    /// Their statuses.
    pub codes: Vec<u16>,
    /// Whether the responses of backends are replaced too, and not only local replies.
    pub intercept: bool,
}

impl HiddenErrors {
    /// The setting from its parts.
    pub fn new(codes: Vec<u16>, intercept: bool) -> Self {
        HiddenErrors { codes, intercept }
    }
}

impl HeaderTemplate {
    /// A header from its parts.
    pub fn new(name: String, template: String) -> Self {
        HeaderTemplate { name, template }
    }
}

impl TextReplacement {
    /// A replacement from its parts.
    pub fn new(text: String, with: String) -> Self {
        TextReplacement { text, with }
    }
}

impl fmt::Display for UrlChange {
    /// The target is left out, because it may have a secret.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.regex {
            Some(regex) => write!(out, "paths with {regex}"),
            None => out.write_str("all paths"),
        }
    }
}

impl fmt::Display for BodyChanges {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "replacements: {}", self.replace.len())
    }
}
