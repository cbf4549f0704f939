//! Translates the ExternalAuth filter.

use meshgate_core::intent;
use meshgate_core::sanitize::path::rewritten;
use meshgate_core::snapshot::{AuthOptions, AuthProtocol, ExternalAuth, StandardAuth};

use super::backend_ref::object_reference;
use super::check::{Checker, quote};
use super::{code, pattern};
use crate::types::ExternalAuthFilter;

/// The largest `forwardBody.maxSize`. A peer holds that much of a request while it waits for the service.
pub(super) const MAX_FORWARDED_BODY: u32 = 1 << 20;

/// The `path` of an HTTP service.
const PATH_PREFIX: pattern::StringConstraints = pattern::StringConstraints {
    test: pattern::path_characters,
    max: 1024,
    allowed: "the characters of a URL's path are allowed, without a query",
};

/// Translates the filter at position `index` of its list.
///
/// # Errors
/// The field and value of a setting that the CRD allows, but that cannot be enforced. Rejecting the object for it would
/// keep the previous version in use, which may lack the filter.
pub(super) fn external_auth(
    at: &str,
    index: usize,
    filter: ExternalAuthFilter,
    check: &mut Checker,
) -> Result<intent::Filter, (String, String)> {
    let backend = object_reference(&format!("{at}.backendRef"), filter.backend_ref, check);
    let protocols = [("HTTP", AuthProtocol::Http), ("GRPC", AuthProtocol::Grpc)];
    let protocol = check.required_choice(&format!("{at}.protocol"), filter.protocol.as_deref(), &protocols);
    if let Some(protocol) = protocol {
        let is_http = protocol == AuthProtocol::Http;
        check.set_only_with(&format!("{at}.http"), filter.http.is_some(), "protocol: HTTP; it may be {}", is_http);
        check.set_only_with(&format!("{at}.grpc"), filter.grpc.is_some(), "protocol: GRPC; it may be {}", !is_http);
    }
    let http = filter.http.unwrap_or_default();
    check.optional(&format!("{at}.http.path"), http.path.as_deref(), &PATH_PREFIX);
    let request_headers = match filter.grpc {
        Some(grpc) => names(at, "grpc.allowedHeaders", grpc.allowed_headers, check)?,
        None => names(at, "http.allowedHeaders", http.allowed_headers, check)?,
    };
    let headers = names(at, "http.allowedResponseHeaders", http.allowed_response_headers, check)?;
    let size = filter.forward_body.max_size.unwrap_or(0);
    if size < 0 {
        let message = format!("{size} is not allowed: must be 0 or more");
        check.refuse(code::VALUE, &format!("{at}.forwardBody.maxSize"), message);
    }
    let Some(max_body) = u32::try_from(size.max(0)).ok().filter(|size| *size <= MAX_FORWARDED_BODY) else {
        return Err(("forwardBody.maxSize".to_owned(), format!("{size} (more than {MAX_FORWARDED_BODY})")));
    };
    let standard = StandardAuth { protocol: protocol.unwrap_or(AuthProtocol::Http), request_headers, max_body };
    let filter = ExternalAuth {
        target: None,
        host: String::new(),
        // The request's path, which follows, has its own slash.
        path: http.path.map(|path| rewritten(&path).trim_end_matches('/').to_owned()).unwrap_or_default(),
        method: None,
        headers,
        sign_in: None,
        options: Box::new(AuthOptions { standard: Some(standard), ..AuthOptions::default() }),
    };
    Ok(intent::Filter::ExternalAuth { index, backend, filter })
}

/// A list of header names, in lower case. An invalid name cannot be dropped, because an empty list means all headers.
fn names(at: &str, field: &str, names: Vec<String>, check: &mut Checker) -> Result<Vec<String>, (String, String)> {
    check.count(&format!("{at}.{field}"), names.len(), 0, 64);
    let mut out = Vec::with_capacity(names.len());
    for (i, name) in names.into_iter().enumerate() {
        if name.is_empty() || !(pattern::HEADER_NAME.test)(&name) {
            return Err((format!("{field}[{i}]"), format!("the header name {}", quote(&name))));
        }
        // It would match nothing, so the client could set the headers that it was meant to cover.
        if name.contains('*') && field.ends_with("allowedResponseHeaders") {
            return Err((
                format!("{field}[{i}]"),
                format!("the wildcard in {} (list each header, or use a RoutePolicy's externalAuth)", quote(&name)),
            ));
        }
        let name = name.to_ascii_lowercase();
        if !out.contains(&name) {
            out.push(name);
        }
    }
    Ok(out)
}
