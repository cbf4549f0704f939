//! The sign-in URL of the first release, kept for its public API. The proxy expands a [`crate::template::Template`].

use crate::sanitize::path::escaped;
use crate::sanitize::percent::is_escaped_in_component;

/// The variables allowed in a template. A name must precede any name that is its prefix.
pub const VARIABLES: [&str; 6] =
    ["$escaped_request_uri", "$request_uri", "$pass_access_scheme", "$scheme", "$http_host", "$host"];

/// Expands a template. `host` is as the client sent it, possibly with a port; `target` is the path and query.
pub fn sign_in(template: &str, scheme: &str, host: &str, target: &str) -> String {
    let mut filled = String::with_capacity(template.len() + target.len());
    let mut rest = template;
    while let Some(at) = rest.find('$') {
        let (before, after) = rest.split_at(at);
        filled.push_str(before);
        let Some(name) = VARIABLES.into_iter().find(|name| after.starts_with(name)) else {
            filled.push('$');
            rest = after.get(1..).unwrap_or_default();
            continue;
        };
        match name {
            "$escaped_request_uri" => filled.push_str(&escaped(target.as_bytes(), is_escaped_in_component)),
            "$request_uri" => filled.push_str(target),
            "$pass_access_scheme" | "$scheme" => filled.push_str(scheme),
            "$http_host" => filled.push_str(host),
            _ => filled.push_str(strip_port(host)),
        }
        rest = after.get(name.len()..).unwrap_or_default();
    }
    filled.push_str(rest);
    filled
}

/// Strips the port from a host.
fn strip_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_say_where_the_client_came_from() {
        let filled = |template| sign_in(template, "https", "a.com:8443", "/x?y=1&z");
        let usual = "https://$host/oauth2/start?rd=$scheme://$http_host$escaped_request_uri";
        assert_eq!(filled(usual), "https://a.com/oauth2/start?rd=https://a.com:8443%2Fx%3Fy%3D1%26z");
        assert_eq!(filled("/in$request_uri$"), "/in/x?y=1&z$");
        assert_eq!(sign_in("$host", "http", "[2001:db8::1]", "/"), "[2001:db8::1]");
    }
}
