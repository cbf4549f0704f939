//! Expands a template to the target of a redirect, on a host that the template's author meant.
//!
//! In nginx, `https://shop.example$1` sends a client to another site if the group is `.evil.example`, and so does `/$1`
//! if it is `/evil.example`. Here a value is part of the host only where the template leaves room for it.

use super::{MAX_EXPANDED, Part, Template, Variable, Variables, escape};

impl Template {
    /// Expands to a URL or path. Bytes that cannot be in a URL are percent-encoded. Returns `None` if a value would
    /// change the host, or if the result is too long.
    pub fn location(&self, variables: &dyn Variables) -> Option<String> {
        let mut url = String::new();
        // Whether a value has ended the host early, so that a further part of the host would land in the path.
        let mut is_cut = false;
        for part in &self.parts {
            let (value, variable) = match part {
                Part::Text(text) if is_cut && text.starts_with(['.', '-', ':']) => return None,
                Part::Text(text) => (text.as_bytes().into(), None),
                Part::Variable(variable) => (variables.value(variable), Some(variable)),
            };
            let is_backslash = |byte| byte == b'\\' && variable.is_some();
            let value = escape(&value, |byte| !byte.is_ascii_graphic() || is_backslash(byte));
            let value = str::from_utf8(&value).ok()?;
            is_cut = false;
            match (variable, open_authority(&url)) {
                (None | Some(Variable::Scheme | Variable::Host | Variable::Authority | Variable::Port), _) => {}
                (Some(_), Some(authority)) => {
                    let added = value.split(['/', '?', '#']).next().unwrap_or_default();
                    let has_room = authority.is_empty() || authority.ends_with(['.', '-', ':']);
                    let is_name = added.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:_".contains(&byte));
                    if !(has_room && is_name || !has_room && added.is_empty()) {
                        return None;
                    }
                    is_cut = has_room && added.len() < value.len();
                }
                // A part of the request's path is a path, even if it looks like a URL.
                (Some(Variable::Group(_)), None) if url.is_empty() && !value.starts_with('/') => url.push('/'),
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
}

/// The authority so far, if the text ends within it.
fn open_authority(url: &str) -> Option<&str> {
    let (scheme, authority) = url.split_once("//")?;
    let is_scheme = scheme.strip_suffix(':').is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_alphabetic()));
    ((is_scheme || scheme.is_empty() && !authority.is_empty()) && !authority.contains(['/', '?', '#']))
        .then_some(authority)
}
