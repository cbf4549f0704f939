//! Snippets of nginx configuration, as Ingress annotations have them.

mod syntax;

pub use syntax::{Directive, MAX_DEPTH, MAX_DIRECTIVES, MAX_LENGTH, SyntaxError, parse};
