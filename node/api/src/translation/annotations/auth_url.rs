//! Parses the URLs in `auth-url` and `auth-signin`.

use std::net::IpAddr;

use meshgate_core::filter::auth_template;
use meshgate_core::intent::{AuthHost, BackendRef, PortRef, ServiceHost};
use meshgate_core::template::Template;

use crate::translation::pattern;

/// The spellings of the request's own host.
const OWN_HOST: [&str; 4] = ["$host", "$http_host", "$best_http_host", "$server_name"];

/// The variables with which a path can begin.
const PATHS: [&str; 3] = ["$request_uri", "$uri", "$document_uri"];

/// The parts of `auth-url`. With neither `service` nor `host`, it names the request's own host.
#[derive(Default)]
pub(super) struct AuthUrl {
    pub(super) service: Option<BackendRef>,
    pub(super) host: Option<AuthHost>,
    /// The `Host` header, which has no port in ingress-nginx.
    pub(super) host_header: String,
    pub(super) tls: bool,
    /// The path and query.
    pub(super) path: Template,
}

/// Parses `auth-url`. `namespace` is that of a Service without one, and `known` are the custom variables.
pub(super) fn parse(url: &str, namespace: &str, known: &[String]) -> Result<AuthUrl, String> {
    let url = url.split('#').next().unwrap_or_default();
    if !url.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("it has a space or another character that a URL cannot have".to_owned());
    }
    let (scheme, rest) = url.split_once("://").ok_or("it must start with http:// or https://")?;
    let end = PATHS.iter().filter_map(|path| rest.find(path)).chain(rest.find(['/', '?'])).min();
    let (authority, path) = rest.split_at(end.unwrap_or(rest.len()));
    let path = auth_template(&format!("{}{path}", if path.starts_with(['/', '$']) { "" } else { "/" }), known)?;
    let authority = authority.to_ascii_lowercase().replace(['{', '}'], "").replace("$namespace", namespace);
    let (name, port) = match authority.rsplit_once(':') {
        Some((name, port)) if !port.contains(']') => (name, port),
        _ => (authority.as_str(), ""),
    };
    let is_own = OWN_HOST.contains(&name);
    let (tls, default) = match scheme.to_ascii_lowercase().as_str() {
        "http" => (false, 80),
        "https" => (true, 443),
        "$scheme" | "$pass_access_scheme" if is_own => (false, 80),
        _ => return Err("it must start with http:// or https://".to_owned()),
    };
    let port = match port {
        "" => default,
        "$server_port" | "$pass_port" if is_own => default,
        port => port.parse().ok().filter(|port| *port > 0).ok_or("its port must be a number from 1 to 65535")?,
    };
    if is_own {
        let own = (port == default).then(|| AuthUrl { tls, path, ..AuthUrl::default() });
        return own.ok_or_else(|| "the request's own host can only be asked on its default port".to_owned());
    }
    let (service, host) =
        destination(name, port, namespace).ok_or("its host must be a Service, a DNS name, an IP address or $host")?;
    Ok(AuthUrl { service, host, host_header: name.trim_end_matches('.').to_owned(), tls, path })
}

/// What a name can stand for. `a.b` and `a.b.svc.example.com` can be a Service as well as a domain.
fn destination(written: &str, port: u16, namespace: &str) -> Option<(Option<BackendRef>, Option<AuthHost>)> {
    let host = |name: &str| Some(AuthHost { name: name.to_owned(), port });
    if let Ok(address) = written.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Some((None, host(&address.to_string())));
    }
    let service = |name: &str, namespace: &str| {
        Some(BackendRef {
            group: String::new(),
            kind: "Service".to_owned(),
            namespace: Some(namespace.to_owned()),
            name: name.to_owned(),
            port: Some(PortRef::Number(port)),
            weight: 1,
            filters: Vec::new(),
        })
    };
    let name = Some(written.strip_suffix('.').unwrap_or(written))
        .filter(|name| name.len() <= 253 && pattern::subdomain(name))?;
    Some(match ServiceHost::parse(written).filter(|_| name != "localhost") {
        Some(named) => {
            let service = service(named.name, named.namespace.unwrap_or(namespace));
            (service, host(name).filter(|_| named.may_be_public()))
        }
        None => (None, host(name)),
    })
}

/// Builds the sign-in URL. As in ingress-nginx, the original URL is added as a query parameter unless it has a value.
pub(super) fn sign_in(text: &str, parameter: &str, known: &[String]) -> Result<String, String> {
    let starts = ["http://", "https://", "/", "$scheme://", "$pass_access_scheme://"];
    if !starts.iter().any(|start| text.starts_with(start)) || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("expected a path, or a URL that starts with http:// or https://".to_owned());
    }
    let back = format!("{parameter}=$scheme://$http_host$escaped_request_uri");
    let is_set = |part: &str| part.split_once('=').is_some_and(|(name, value)| name == parameter && !value.is_empty());
    let url = match text.split_once('?').map(|(_, query)| query).filter(|query| !query.is_empty()) {
        None => format!("{}?{back}", text.trim_end_matches('?')),
        Some(query) if query.split('&').any(is_set) => text.to_owned(),
        Some(_) => format!("{text}&{back}"),
    };
    auth_template(&url, known).map(|_| url)
}
