//! Snippets of nginx configuration, as Ingress annotations have them. [`parse`] knows only their syntax, and [`read`]
//! turns them into [request rules](crate::snapshot::rules). Nothing is run as code, and no file is read.

mod grammar;
mod headers;
mod settings;
mod substitutions;
mod syntax;
pub(crate) mod units;
mod variables;

use std::fmt;

pub use grammar::{read, read_directives, replacement};
pub use syntax::{Directive, MAX_DEPTH, MAX_DIRECTIVES, MAX_LENGTH, SyntaxError, parse};
pub use units::{buffers, duration};
pub use variables::Variables;

use crate::snapshot::rules::Statement;

/// Where nginx would put a snippet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// In the `server` block of a host.
    Server,
    /// In the `location` block of a path.
    Location,
}

/// A snippet that was read.
#[derive(Debug, Default)]
pub struct Snippet {
    /// Its rules. They are incomplete if a problem [closes](Problem::closes).
    pub statements: Vec<Statement>,
    /// What cannot be done as in nginx. A problem that closes is the only one.
    pub problems: Vec<Problem>,
}

/// A directive that cannot be done as in nginx.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Its line, from 1.
    pub line: usize,
    /// The directive's name and what is wrong.
    pub message: String,
    /// It may restrict access, so requests must not be served without it.
    pub closes: bool,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.message)
    }
}

/// A word from a snippet, shortened and escaped for a message.
fn shown(word: &str) -> String {
    let start: String = word.chars().take(60).flat_map(char::escape_debug).collect();
    format!("`{start}{}`", if word.chars().count() > 60 { "..." } else { "" })
}
