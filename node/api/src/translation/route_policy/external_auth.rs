//! The `externalAuth` of a RoutePolicy.

use http::uri::Authority;
use meshgate_core::filter::auth_template;
use meshgate_core::object::RoutePolicy;
use meshgate_core::sanitize::path::rewritten;
use meshgate_core::snapshot::{AuthCache, AuthOptions, AuthProtocol, ExternalAuth, Filter, StandardAuth};
use meshgate_core::template::Template;

use super::changes;
use super::fields::{self, LOCAL_PATH, LOCAL_TARGET};
use crate::translation::check::{Checker, quote};
use crate::translation::code;
use crate::translation::duration::bounded;
use crate::translation::external_auth::MAX_FORWARDED_BODY;
use crate::types::route_policy::{self as types, MAX_HEADERS};

const AT: &str = "spec.externalAuth";

/// Adds the filter and its backend to a policy.
pub(super) fn add(item: types::ExternalAuth, policy: &mut RoutePolicy, check: &mut Checker) {
    let [forward, nginx, http, grpc] = types::AUTH_PROTOCOLS;
    let protocols =
        [(forward, None), (nginx, None), (http, Some(AuthProtocol::Http)), (grpc, Some(AuthProtocol::Grpc))];
    let protocol = check.choice(&format!("{AT}.protocol"), item.protocol.as_deref(), &protocols).flatten();
    let is_nginx = item.protocol.as_deref() == Some(nginx);
    reject_fields_of_other_protocols(&item, protocol, check);
    let headers = header_names("responseHeaders", &item.response_headers, is_nginx, check);
    let mut auth = match protocol {
        Some(protocol) => standard(&item, protocol, check),
        None => forward_auth(&item, is_nginx, check),
    };
    auth.headers = headers;
    policy.auth_backend = Some(fields::backend(&format!("{AT}.backendRef"), item.backend_ref, check));
    policy.access.has_nginx_auth = is_nginx;
    policy.filters.push(Filter::ExternalAuth(auth));
}

fn reject_fields_of_other_protocols(item: &types::ExternalAuth, protocol: Option<AuthProtocol>, check: &mut Checker) {
    let is_forward_auth = protocol.is_none();
    let is_grpc = protocol == Some(AuthProtocol::Grpc);
    let misplaced = [
        ("path", item.path.is_some() && is_grpc),
        ("host", item.host.is_some() && !is_forward_auth),
        ("signInURL", item.sign_in_url.is_some() && !is_forward_auth),
        ("setHeaders", !item.set_headers.is_empty() && !is_forward_auth),
        ("cookiesOnErrors", item.cookies_on_errors.is_some() && !is_forward_auth),
        ("cache", item.cache.is_some() && !is_forward_auth),
        ("requestHeaders", !item.request_headers.is_empty() && is_forward_auth),
        ("maxBodySize", item.max_body_size.is_some() && is_forward_auth),
    ];
    for (name, _) in misplaced.into_iter().filter(|(_, is_misplaced)| *is_misplaced) {
        let protocol = item.protocol.as_deref().unwrap_or(types::AUTH_PROTOCOLS[0]);
        check.refuse(
            code::CONFLICT,
            &format!("{AT}.{name}"),
            format!("is not allowed with the protocol {}", quote(protocol)),
        );
    }
}

fn with_options(path: String, options: AuthOptions) -> ExternalAuth {
    let options = Box::new(options);
    ExternalAuth { target: None, host: String::new(), path, method: None, headers: Vec::new(), sign_in: None, options }
}

fn standard(item: &types::ExternalAuth, protocol: AuthProtocol, check: &mut Checker) -> ExternalAuth {
    check.optional(&format!("{AT}.path"), item.path.as_deref(), &LOCAL_PATH);
    let field = format!("{AT}.maxBodySize");
    let size = item.max_body_size.as_ref().and_then(|size| fields::size(&field, size, check)).unwrap_or(0);
    let max_body = u32::try_from(size).ok().filter(|size| *size <= MAX_FORWARDED_BODY).unwrap_or_else(|| {
        check.refuse(code::VALUE, &field, "must be at most 1Mi");
        0
    });
    let request_headers = header_names("requestHeaders", &item.request_headers, false, check);
    let prefix = item.path.as_deref().map(|path| rewritten(path).trim_end_matches('/').to_owned()).unwrap_or_default();
    let standard = Some(StandardAuth { protocol, request_headers, max_body });
    with_options(prefix, AuthOptions { standard, ..AuthOptions::default() })
}

fn forward_auth(item: &types::ExternalAuth, is_nginx: bool, check: &mut Checker) -> ExternalAuth {
    check.optional(&format!("{AT}.path"), item.path.as_deref(), &LOCAL_TARGET);
    if item.host.as_ref().is_some_and(|host| host.contains('@') || host.parse::<Authority>().is_err()) {
        check.refuse(code::VALUE, &format!("{AT}.host"), "must be a hostname, with or without a port");
    }
    if let Some(url) = &item.sign_in_url {
        let is_url = ["https://", "http://", "$scheme://", "/"].iter().any(|start| url.starts_with(start));
        let problem =
            if is_url { auth_template(url, &[]).err() } else { Some("it must be a URL or a path".to_owned()) };
        if let Some(problem) = problem {
            check.refuse(code::VALUE, &format!("{AT}.signInURL"), format!("is not usable: {problem}"));
        }
    }
    let cache = item.cache.as_ref().and_then(|cache| self::cache(cache, check));
    let headers = changes::set_headers(&format!("{AT}.setHeaders"), &item.set_headers, check);
    let set_headers = headers.into_iter().map(|(name, change)| (name.to_string(), change.into_template())).collect();
    let always_set_cookie = item.cookies_on_errors.unwrap_or(!is_nginx);
    let options = AuthOptions { cache, set_headers, always_set_cookie, ..AuthOptions::default() };
    ExternalAuth {
        host: item.host.clone().unwrap_or_default(),
        sign_in: item.sign_in_url.clone(),
        ..with_options(item.path.clone().unwrap_or_else(|| "/".to_owned()), options)
    }
}

/// Only consent is cached, so that a client is admitted as soon as the service would admit it.
fn cache(item: &types::AuthCache, check: &mut Checker) -> Option<AuthCache> {
    let field = format!("{AT}.cache.ttl");
    if item.ttl.is_none() {
        check.refuse(code::REQUIRED, &field, "is required: how long a response is reused");
    }
    let ttl = bounded(&field, item.ttl.as_deref(), types::AUTH_CACHE_TIME, check)?;
    let headers = item.headers.clone().unwrap_or_else(|| vec!["Authorization".to_owned(), "Cookie".to_owned()]);
    check.count(&format!("{AT}.cache.headers"), headers.len(), 1, MAX_HEADERS);
    let mut key =
        String::from(if item.any_request { "$remote_addr" } else { "$remote_addr $request_method $request_uri" });
    for (i, name) in headers.iter().enumerate() {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            check.refuse(code::VALUE, &format!("{AT}.cache.headers[{i}]"), "must have only letters, digits and '-'");
        }
        key.push_str(&format!("\t$http_{}", name.replace('-', "_")));
    }
    Some(AuthCache { key: Template::parse(&key).ok()?, lifetimes: [200, 202, 204].map(|status| (status, ttl)).into() })
}

/// Lower-case names. Only those of `responseHeaders` may end with `*`.
fn header_names(list: &str, names: &[String], is_nginx: bool, check: &mut Checker) -> Vec<String> {
    check.count(&format!("{AT}.{list}"), names.len(), 0, MAX_HEADERS);
    for (i, name) in names.iter().enumerate() {
        let field = format!("{AT}.{list}[{i}]");
        let start =
            name.strip_suffix('*').filter(|start| list == "responseHeaders" && !start.is_empty()).unwrap_or(name);
        if start.contains('*') {
            check.refuse(
                code::VALUE,
                &field,
                format!("{} is not allowed: a * may only end a response header", quote(name)),
            );
        } else if start != name && is_nginx {
            check.refuse(code::VALUE, &field, "must have no * with the protocol IngressNginx");
        } else if list == "responseHeaders" {
            fields::writable_header(&field, name, check);
        } else {
            fields::header(&field, name, check);
        }
    }
    names.iter().map(|name| name.to_ascii_lowercase()).collect()
}
