//! The local replies of request rules.

use std::borrow::Cow;

use super::{Evaluation, Step};
use crate::snapshot::rules::{ABORT, Statement};
use crate::template::{RequestVariables, Template, Variable, Variables};

/// The media types that nginx takes from the extension of the request's path.
const TYPES: [(&str, &str); 6] = [
    (".txt", "text/plain"),
    (".html", "text/html"),
    (".css", "text/css"),
    (".xml", "text/xml"),
    (".js", "application/javascript"),
    (".json", "application/json"),
];

/// A response that rules give instead of a backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleReply {
    /// The status. [`ABORT`] means that nothing is sent.
    pub status: u16,
    /// The `reason` for logs and metrics.
    pub reason: &'static str,
    /// The `Location` of a redirect.
    pub location: Option<String>,
    /// The media type and the body.
    pub body: Option<(String, Vec<u8>)>,
}

impl RuleReply {
    /// The route rule cannot be served.
    pub const BROKEN: Self = Self::new(500, "rule_broken");
    /// No backend serves the path.
    pub const NO_ROUTE: Self = Self::new(404, "no_route");
    /// The client's address is denied.
    pub const DENIED: Self = Self::new(403, "client_denied");
    /// A value from the request would lead out of a rewrite's path or a redirect's host.
    pub const ESCAPES: Self = Self::new(400, "path_leaves_rewrite");
    /// The rules rewrite in a cycle, or make values that are too long.
    pub const TOO_COSTLY: Self = Self::new(500, "rule_limit");

    /// A reply with neither a `Location` nor a body of its own.
    pub const fn new(status: u16, reason: &'static str) -> Self {
        RuleReply { status, reason, location: None, body: None }
    }
}

impl Evaluation<'_, '_> {
    pub(super) fn respond(&mut self, status: u16, lines: &[Template]) -> Step<RuleReply> {
        let reply = RuleReply::new(status, "rule_reply");
        if matches!(status, 204 | 304 | ABORT) || lines.is_empty() && status >= 400 {
            return Ok(reply);
        }
        let by_extension = TYPES.iter().find(|(extension, _)| self.uri.ends_with(extension)).map(|(_, name)| *name);
        let by_default = self.plan.setting(|statement| match statement {
            Statement::DefaultType(name) => Some(name.as_str()),
            _ => None,
        });
        let media_type = by_extension.or(by_default).unwrap_or("text/html");
        let mut body = Vec::new();
        for line in lines {
            let line = line.expand(&AsText(self.variables())).ok_or(RuleReply::TOO_COSTLY)?;
            self.spend(line.len())?;
            body.push(line);
        }
        Ok(RuleReply { body: Some((media_type.to_owned(), body.join(&b'\n'))), ..reply })
    }

    pub(super) fn location(&self, target: &Template) -> Step<String> {
        target.location(&self.variables()).ok_or(RuleReply::ESCAPES)
    }

    pub(super) fn redirect(&self, status: u16, mut location: String) -> RuleReply {
        let is_absolute = self.plan.setting(|statement| match statement {
            Statement::AbsoluteRedirects(is_on) => Some(*is_on),
            _ => None,
        });
        if location.starts_with('/') && is_absolute != Some(false) {
            let scheme = if self.request.secure { "https" } else { "http" };
            location = format!("{scheme}://{}{location}", self.request.canonical.host);
        }
        RuleReply { location: Some(location), ..RuleReply::new(status, "redirect") }
    }
}

/// Variables for a body, in which a client's text must not become markup.
pub(super) struct AsText<'a>(pub(super) RequestVariables<'a>);

impl Variables for AsText<'_> {
    fn value(&self, variable: &Variable) -> Cow<'_, [u8]> {
        let value = self.0.value(variable);
        if !value.iter().any(|byte| b"<>\"'".contains(byte)) {
            return value;
        }
        let text = String::from_utf8_lossy(&value).replace('<', "&lt;").replace('>', "&gt;");
        text.replace('"', "&quot;").replace('\'', "&#39;").into_bytes().into()
    }
}
