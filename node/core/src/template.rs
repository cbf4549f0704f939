//! Text with nginx variables, such as `https://$host$request_uri`.
//!
//! The leader parses a [`Template`] once, so an unknown variable is a finding and not a surprise at run time. Values
//! come from clients, so each kind of result has its own method, which keeps a value from changing what surrounds it.

mod location;
mod variable;

use std::borrow::Cow;
use std::fmt;

use http::HeaderValue;

use crate::sanitize::percent::escape;

pub use variable::{RequestVariables, Variable};

/// The maximum length of a template.
const MAX_SOURCE: usize = 16 * 1024;

/// The maximum length of an expanded template. A client's long header must not multiply.
const MAX_EXPANDED: usize = 64 * 1024;

/// Provides the values of variables. An unset variable is empty.
pub trait Variables {
    /// The value of a variable.
    fn value(&self, variable: &Variable) -> Cow<'_, [u8]>;
}

/// Literal text and variables. It displays as it was written, which is also its form on the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Template {
    source: String,
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Part {
    Text(String),
    Variable(Variable),
}

impl Template {
    /// Parses `$name`, `${name}` and `$1` to `$9`. A `$` before anything else is literal, and `${literal_dollar}` is
    /// one anywhere. A name that nginx does not define becomes [`Variable::Custom`]: check it with
    /// [`Template::variables`].
    ///
    /// # Errors
    /// The text is too long, has a control character, or has a `${` that is not closed.
    pub fn parse(source: &str) -> Result<Self, String> {
        if source.len() > MAX_SOURCE {
            return Err(format!("it is longer than {MAX_SOURCE} bytes"));
        }
        if source.chars().any(|c| c.is_control() && c != '\t') {
            return Err("it has a line break or another control character".to_owned());
        }
        let mut template = Template { source: source.to_owned(), parts: Vec::new() };
        let mut rest = source;
        while let Some((text, after)) = rest.split_once('$') {
            template.push_text(text);
            let name;
            (name, rest) = split_name(after)?;
            match name {
                "" | "literal_dollar" => template.push_text("$"),
                name => template.parts.push(Part::Variable(Variable::named(name))),
            }
        }
        template.push_text(rest);
        Ok(template)
    }

    /// A template that expands to exactly this text, without its control characters.
    pub fn literal(text: &str) -> Self {
        let text = text.replace(|c: char| c.is_control() && c != '\t', "");
        let mut template = Template { source: text.replace('$', "${literal_dollar}"), parts: Vec::new() };
        template.push_text(&text);
        template
    }

    fn push_text(&mut self, text: &str) {
        match self.parts.last_mut() {
            Some(Part::Text(last)) => last.push_str(text),
            _ if text.is_empty() => {}
            _ => self.parts.push(Part::Text(text.to_owned())),
        }
    }

    /// The template as it was written.
    pub fn as_str(&self) -> &str {
        &self.source
    }

    /// The text, if there are no variables.
    pub fn as_literal(&self) -> Option<&str> {
        match self.parts.as_slice() {
            [] => Some(""),
            [Part::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// The variables, in order.
    pub fn variables(&self) -> impl Iterator<Item = &Variable> {
        self.parts.iter().filter_map(|part| match part {
            Part::Variable(variable) => Some(variable),
            Part::Text(_) => None,
        })
    }

    /// Whether it has `$http_x_forwarded_for`. Its [`Variable`] is also that of the chain with this hop.
    pub(crate) fn reads_received_chain(&self) -> bool {
        const NAME: &[u8] = b"http_x_forwarded_for";
        self.source.as_bytes().windows(NAME.len()).any(|text| text.eq_ignore_ascii_case(NAME))
    }

    /// Whether each variable describes the request, so that nothing has to set it.
    pub fn reads_only_request(&self) -> bool {
        !self.variables().any(|it| matches!(it, Variable::Custom(_) | Variable::Group(_) | Variable::ResponseHeader(_)))
    }

    /// Expands to plain bytes, for a comparison or a key. Returns `None` if the result is too long.
    pub fn expand(&self, variables: &dyn Variables) -> Option<Vec<u8>> {
        let mut expanded = Vec::new();
        for part in &self.parts {
            match part {
                Part::Text(text) => expanded.extend_from_slice(text.as_bytes()),
                Part::Variable(variable) => expanded.extend_from_slice(&variables.value(variable)),
            }
            if expanded.len() > MAX_EXPANDED {
                return None;
            }
        }
        Some(expanded)
    }

    /// Expands to a header value. Control characters are percent-encoded, so no value can split the header. Returns
    /// `None` if the result is too long.
    pub fn header_value(&self, variables: &dyn Variables) -> Option<HeaderValue> {
        let expanded = self.expand(variables)?;
        let escaped = escape(expanded.trim_ascii(), |byte| byte.is_ascii_control() && byte != b'\t');
        HeaderValue::from_bytes(&escaped).ok()
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.source)
    }
}

/// Splits the text after a `$` into the variable's name and the rest.
fn split_name(text: &str) -> Result<(&str, &str), String> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if let Some(braced) = text.strip_prefix('{') {
        // The hash key of a RoutePolicy can be a cookie or a parameter such as `session-id`.
        let is_parameter = |name: &str| name.starts_with("cookie_") || name.starts_with("arg_");
        let is_valid = |name: &str| name.chars().all(|c| is_name(c) || "-.".contains(c) && is_parameter(name));
        let split = braced.split_once('}').filter(|(name, _)| !name.is_empty() && is_valid(name));
        return split.ok_or_else(|| "a `${` is not followed by a variable's name and `}`".to_owned());
    }
    let is_group = text.starts_with(|c: char| c.is_ascii_digit());
    Ok(text.split_at(if is_group { 1 } else { text.find(|c| !is_name(c)).unwrap_or(text.len()) }))
}

#[cfg(test)]
mod tests;
