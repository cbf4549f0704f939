//! Expands a template to the target of a redirect, on a host that the template's author meant.
//!
//! In nginx, `https://shop.example$1` sends a client to another site if the group is `.evil.example`, and so does `/$1`
//! if it is `/evil.example`. Here a value is part of the host only where the template leaves room for it.

use super::{MAX_EXPANDED, Part, Template, Variable, Variables};
use crate::sanitize::percent::escape;

const ENDS_AUTHORITY: [char; 3] = ['/', '?', '#'];

impl Template {
    /// Expands to a URL or path. Bytes that cannot be in a URL are percent-encoded. Returns `None` if a value would
    /// change the host, or if the result is too long.
    pub fn location(&self, variables: &dyn Variables) -> Option<String> {
        let mut url = String::new();
        for (index, part) in self.parts.iter().enumerate() {
            let (value, variable) = match part {
                Part::Text(text) => (text.as_bytes().into(), None),
                Part::Variable(variable) => (variables.value(variable), Some(variable)),
            };
            let is_backslash = |byte| byte == b'\\' && variable.is_some();
            let value = escape(&value, |byte| !byte.is_ascii_graphic() || is_backslash(byte));
            let value = str::from_utf8(&value).ok()?;
            match (variable, open_authority(&url, self.source.starts_with("//"))) {
                (None | Some(Variable::Scheme | Variable::Host | Variable::Authority | Variable::Port), _) => {}
                (Some(_), Some(authority)) => {
                    let added = value.split(ENDS_AUTHORITY).next().unwrap_or_default();
                    let has_room = authority.is_empty() || authority.ends_with(['.', '-', ':']);
                    let is_name = added.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:_".contains(&byte));
                    let cuts_host = added.len() < value.len() && self.host_continues_after(index);
                    if has_room && (!is_name || cuts_host) || !has_room && !added.is_empty() {
                        return None;
                    }
                }
                // A part of the request's path is a path, even if it looks like a URL.
                (Some(Variable::Group(_)), None) if url.is_empty() && !value.starts_with('/') => url.push('/'),
                // So is a named group such as `https:host`, which browsers follow. A URL that a rule has set passes.
                (Some(Variable::Custom(_)), None)
                    if url.is_empty() && value.contains(':') && !value.contains("://") =>
                {
                    url.push_str(if value.starts_with('/') { "" } else { "/" });
                }
                (Some(_), None) => {}
            }
            url.push_str(value);
            if url.len() > MAX_EXPANDED {
                return None;
            }
        }
        if url.starts_with("//") && !self.source.starts_with("//") {
            url = format!("/{}", url.trim_start_matches('/'));
        }
        Some(url)
    }

    /// Whether the template has more of the host after a part.
    fn host_continues_after(&self, index: usize) -> bool {
        let continues = |part: &Part| match part {
            Part::Text(text) => Some(!text.starts_with(ENDS_AUTHORITY)),
            Part::Variable(variable) => matches!(variable, Variable::Host | Variable::Authority).then_some(true),
        };
        self.parts.iter().skip(index + 1).find_map(continues).unwrap_or(false)
    }
}

/// The authority so far, if the text ends within it. `is_relative`: the template starts with `//`.
fn open_authority(url: &str, is_relative: bool) -> Option<&str> {
    let (scheme, authority) = url.split_once("//")?;
    let is_scheme = scheme.strip_suffix(':').is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_alphabetic()));
    ((is_scheme || is_relative) && !authority.contains(ENDS_AUTHORITY)).then_some(authority)
}
