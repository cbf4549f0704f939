//! Rewrites `Location`, `Refresh` and `Set-Cookie` in a backend's response, as nginx's `proxy_redirect`,
//! `proxy_cookie_domain` and `proxy_cookie_path` do.

use http::header::{Entry, LOCATION, REFRESH, SET_COOKIE};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::snapshot::ResponseRewrite;

/// Replaces `from` at the start of the URL in `Location` and `Refresh`. A result that starts with `/` gets `origin` in
/// front, so that it cannot begin with `//` and name another host.
pub fn rewrite_redirects(headers: &mut HeaderMap, (from, to): (&[u8], &[u8]), origin: &[u8]) {
    let rewritten = |url: &[u8]| {
        let url = [to, url.strip_prefix(from)?].concat();
        Some(if url.starts_with(b"/") && !to.starts_with(b"//") { [origin, url.as_slice()].concat() } else { url })
    };
    rewrite_each(headers, LOCATION, rewritten);
    rewrite_each(headers, REFRESH, |value| {
        let start = value.windows(4).position(|text| text.eq_ignore_ascii_case(b"url="))? + 4;
        let (delay, url) = value.split_at_checked(start)?;
        Some([delay, rewritten(url)?.as_slice()].concat())
    });
}

/// Rewrites the `Domain` and `Path` of every cookie.
pub fn rewrite_cookies(headers: &mut HeaderMap, rewrite: &ResponseRewrite) {
    rewrite_each(headers, SET_COOKIE, |cookie| {
        let mut parts = cookie.split(|byte| *byte == b';');
        // The first part is the cookie itself, which may be named `path` too.
        let mut result = parts.next()?.to_vec();
        for attribute in parts {
            result.push(b';');
            result.extend_from_slice(rewritten_attribute(attribute, rewrite).as_deref().unwrap_or(attribute));
        }
        Some(result)
    });
}

fn rewritten_attribute(attribute: &[u8], rewrite: &ResponseRewrite) -> Option<Vec<u8>> {
    let (name, value) = std::str::from_utf8(attribute).ok()?.split_once('=')?;
    let value = value.trim();
    let value = if name.trim().eq_ignore_ascii_case("domain") {
        let (from, to) = rewrite.cookie_domain.as_ref()?;
        let dot = if value.starts_with('.') { "." } else { "" };
        let is_same = value.trim_start_matches('.').eq_ignore_ascii_case(from.trim_start_matches('.'));
        is_same.then(|| format!("{dot}{}", to.trim_start_matches('.')))?
    } else if name.trim().eq_ignore_ascii_case("path") {
        let (from, to) = rewrite.cookie_path.as_ref()?;
        format!("{to}{}", value.strip_prefix(from.as_str())?)
    } else {
        return None;
    };
    Some(format!("{name}={value}").into_bytes())
}

/// Replaces each value of a header for which `rewritten` has a valid result.
fn rewrite_each(headers: &mut HeaderMap, name: HeaderName, rewritten: impl Fn(&[u8]) -> Option<Vec<u8>>) {
    let Entry::Occupied(mut values) = headers.entry(name) else { return };
    for value in values.iter_mut() {
        if let Some(new) = rewritten(value.as_bytes()).and_then(|new| HeaderValue::from_bytes(&new).ok()) {
            *value = new;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(name: HeaderName, value: &'static str, rewrite: impl Fn(&mut HeaderMap)) -> HeaderValue {
        let mut headers = HeaderMap::from_iter([(name.clone(), HeaderValue::from_static(value))]);
        rewrite(&mut headers);
        headers[name].clone()
    }

    #[test]
    fn only_the_start_of_a_url_is_replaced_and_it_keeps_its_host() {
        let rewrite =
            |headers: &mut HeaderMap| rewrite_redirects(headers, (b"http://pod/", b"/"), b"https://a.example");
        for (name, before, expected) in [
            (LOCATION, "http://pod/x?y", "https://a.example/x?y"),
            (LOCATION, "http://pod//b.example", "https://a.example//b.example"),
            (LOCATION, "/x?next=http://pod/", "/x?next=http://pod/"),
            (REFRESH, "5; URL=http://pod/x", "5; URL=https://a.example/x"),
        ] {
            assert_eq!(after(name, before, rewrite), expected);
        }
    }

    #[test]
    fn only_the_attributes_of_a_cookie_are_rewritten() {
        let pair = |from: &str, to: &str| Some((from.to_owned(), to.to_owned()));
        let rewrite = ResponseRewrite {
            cookie_domain: pair("pod", "a.example"),
            cookie_path: pair("/in", "/out"),
            redirect: None,
        };
        for (before, expected) in [
            ("path=/in; path=/in/x; Domain=.POD; Secure", "path=/in; path=/out/x; Domain=.a.example; Secure"),
            ("a=1; Path=/x/in; Domain=b.pod", "a=1; Path=/x/in; Domain=b.pod"),
        ] {
            assert_eq!(after(SET_COOKIE, before, |headers| rewrite_cookies(headers, &rewrite)), expected);
        }
    }
}
