//! Builds the head of the request to an authentication service.

use http::{HeaderName, Method, Request, Uri, header, request};
use meshgate_core::filter::remove_lookalikes;
use meshgate_core::header_name::is_read_alike;
use meshgate_core::header_value;
use meshgate_core::sanitize::path::normalise;
use meshgate_core::snapshot::{ExternalAuth, Kind};
use meshgate_core::template::{Template, Variable, Variables};

use super::variables::AuthVariables;
use crate::proxy::filter::FilteredRequest;
use crate::proxy::filter::ingress_headers::remove_original_forwarded;
use crate::proxy::upstream::subrequest::remove_body_headers;

/// Headers in which other proxies describe the request. A service that supports those proxies too may prefer them.
const OTHER_DESCRIPTIONS: [&str; 3] = ["x-original-uri", "x-forwarded-uri", "x-forwarded-method"];

/// The client's head without a body, plus the headers that ingress-nginx adds. `None` if the method, the path or a
/// header is invalid.
pub(super) fn build(auth: &ExternalAuth, request: &FilteredRequest<'_>) -> Option<request::Parts> {
    let (variables, options, sent) = (AuthVariables::new(request, None), &auth.options, &request.parts.headers);
    let (mut head, ()) = Request::new(()).into_parts();
    head.headers = sent.clone();
    head.method = auth.method.as_ref().map_or(Ok(Method::GET), |name| Method::from_bytes(name.as_bytes())).ok()?;
    head.uri = options.path.as_ref().map_or_else(|| auth.path.parse().ok(), |path| expand_path(path, &variables))?;
    let headers = &mut head.headers;
    remove_body_headers(headers);
    OTHER_DESCRIPTIONS.iter().for_each(|name| drop(headers.remove(*name)));
    // Only an Ingress has replaced the client's values by now.
    if request.routed.matched.route.kind != Kind::Ingress {
        remove_original_forwarded(headers);
    }
    remove_lookalikes(headers, |name| {
        ["x-original-", "x-forwarded-", "x-auth-request-", "x-sent-from"].iter().any(|start| name.starts_with(start))
            || options.set_headers.iter().any(|(ours, _)| is_read_alike(ours, name))
    });
    // The host is as it was matched. In the client's spelling it could miss the rules of the service.
    let [scheme, host, client] = [Variable::Scheme, Variable::Authority, Variable::Client]
        .map(|variable| String::from_utf8_lossy(&variables.value(&variable)).into_owned());
    let mut set = |name, value: &str| -> Option<()> {
        headers.insert(HeaderName::from_static(name), header_value::from_text(value)?);
        Some(())
    };
    set("host", if auth.host.is_empty() { &host } else { &auth.host })?;
    set("x-original-url", &format!("{scheme}://{host}{}", variables.target))?;
    set("x-original-method", request.parts.method.as_str())?;
    set("x-auth-request-redirect", &variables.target)?;
    set("x-sent-from", "nginx-ingress-controller")?;
    set("x-scheme", &scheme)?;
    set("x-forwarded-scheme", &scheme)?;
    set("x-real-ip", &client)?;
    // A chain would begin with whatever the client claimed.
    set("x-forwarded-for", &client)?;
    if auth.method.is_some() {
        set("x-original-uri", &variables.target)?;
    }
    if sent.get("x-forwarded-host") == sent.get(header::HOST) {
        set("x-forwarded-host", &host)?;
    }
    let redirect = options.redirect.iter().map(|value| ("x-auth-request-redirect", value));
    for (name, value) in redirect.chain(options.set_headers.iter().map(|(name, value)| (name.as_str(), value))) {
        let (name, value) = (HeaderName::try_from(name).ok()?, value.header_value(&variables)?);
        if !value.is_empty() {
            headers.insert(name, value);
        } else if name != header::HOST {
            headers.remove(name);
        }
    }
    Some(head)
}

/// Expands the path. A value must not lead to another path of the service, such as one that always responds with 200.
fn expand_path(path: &Template, variables: &dyn Variables) -> Option<Uri> {
    let target = path.location(variables)?.replace('#', "%23");
    let path = target.split('?').next()?;
    let is_parent = |segment: &str| segment.to_ascii_lowercase().replace("%2e", ".") == "..";
    if !path.starts_with('/') || path.split('/').any(is_parent) || normalise(path).is_err() {
        return None;
    }
    target.parse().ok()
}
