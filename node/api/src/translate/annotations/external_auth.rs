//! External authorization: `auth-url` and its related annotations.

use meshgate_core::filter::{VARIABLES, modifiable};
use meshgate_core::intent::{BackendRef, ExternalAuthOptions, PortRef};
use meshgate_core::snapshot::ExternalAuth;

use super::Annotations;
use crate::translate::check::{Checker, quote};
use crate::translate::{code, pattern};

/// Reads the external authorization settings. The outer `None` means that they are unsupported and the Ingress must
/// fail closed.
pub(super) fn external(nginx: &mut Annotations, check: &mut Checker) -> Option<Option<Box<ExternalAuthOptions>>> {
    let url = nginx.text("auth-url");
    let method = nginx.parsed("auth-method", "a method in upper case", check, |text| {
        text.bytes().all(|byte| byte.is_ascii_uppercase()).then(|| text.to_owned())
    });
    let headers = nginx.text("auth-response-headers").unwrap_or_default();
    let parameter = nginx.text("auth-signin-redirect-param").unwrap_or_else(|| "rd".to_owned());
    let allowed = "a URL that starts with http:// or https://, with variables like $host and $escaped_request_uri";
    let sign_in = nginx.parsed("auth-signin", allowed, check, |text| sign_in(text, &parameter));
    let Some(url) = url else { return Some(None) };
    if nginx.text("auth-proxy-set-headers").is_some() {
        let message = "is not supported, and without these headers the auth-url service might admit everyone, or clients \
                       could forge them: the Ingress responds with 500; pass the information in the path or host of auth-url";
        check.error(code::UNSUPPORTED, &nginx.field("auth-proxy-set-headers"), message);
        return None;
    }
    let Some((service, host, path)) = parse_auth_url(&url) else {
        let message = format!(
            "{} is not supported: use http://SERVICE.NAMESPACE.svc.cluster.local:PORT/PATH or https://$host/PATH; ignoring \
             it would admit any client, so the Ingress responds with 500",
            quote(&url)
        );
        check.error(code::UNSUPPORTED, &nginx.field("auth-url"), message);
        return None;
    };
    let names = headers.split(',').map(str::trim).filter(|name| !name.is_empty());
    let names = names.map(|name| modifiable(name).map(|name| name.as_str().to_owned()));
    let Some(headers) = names.collect::<Option<Vec<_>>>() else {
        let message = format!(
            "{} is not a list of headers that a route may set, and ignoring it would let clients forge what \
             only the auth-url service may set: the Ingress responds with 500",
            quote(&headers)
        );
        check.error(code::VALUE, &nginx.field("auth-response-headers"), message);
        return None;
    };
    let filter = ExternalAuth { target: None, host, path, method, headers, sign_in };
    Some(Some(Box::new(ExternalAuthOptions { service, filter })))
}

/// Splits `auth-url` into Service, host, and path with query. A missing Service stands for the request's own host.
fn parse_auth_url(url: &str) -> Option<(Option<BackendRef>, String, String)> {
    let (scheme, rest) = url.split_once("://")?;
    let default = match scheme {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let path = if path.is_empty() { "/" } else { path };
    if !path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'$' && byte != b'#') {
        return None;
    }
    if ["$host", "$http_host"].contains(&authority) {
        return Some((None, String::new(), path.to_owned()));
    }
    let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
    let port = if port.is_empty() { default } else { port.parse().ok()? };
    let host = host.to_ascii_lowercase();
    let mut labels = host.split('.');
    let (name, namespace, svc) = (labels.next()?, labels.next()?, labels.next()?);
    if svc != "svc" || !pattern::subdomain(&host) {
        return None;
    }
    let service = BackendRef {
        group: String::new(),
        kind: "Service".to_owned(),
        namespace: Some(namespace.to_owned()),
        name: name.to_owned(),
        port: Some(PortRef::Number(port)),
        weight: 1,
        filters: Vec::new(),
    };
    Some((Some(service), authority.to_ascii_lowercase(), path.to_owned()))
}

/// Builds the sign-in URL. As in ingress-nginx, the original URL is added as a query parameter.
fn sign_in(text: &str, parameter: &str) -> Option<String> {
    let starts = ["http://", "https://"].iter().any(|start| text.starts_with(start));
    let known = |after: &str| VARIABLES.iter().any(|name| name.get(1..).is_some_and(|name| after.starts_with(name)));
    let visible = text.bytes().all(|byte| byte.is_ascii_graphic());
    if !(starts && visible && text.split('$').skip(1).all(known)) {
        return None;
    }
    let back = format!("{parameter}=$scheme://$http_host$escaped_request_uri");
    let query = text.split_once('?').map(|(_, query)| query).filter(|query| !query.is_empty());
    Some(match query {
        None => format!("{}?{back}", text.trim_end_matches('?')),
        Some(query) if query.split('&').any(|part| part.split('=').next() == Some(parameter)) => text.to_owned(),
        Some(_) => format!("{text}&{back}"),
    })
}
