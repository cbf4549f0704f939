//! Rewrites redirects and cookies in a backend's response (an Ingress's `proxy-redirect-*` and `proxy-cookie-*`).

use meshgate_core::filter::{rewrite_cookies, rewrite_redirects};
use meshgate_core::snapshot::ResponseRewrite;
use meshgate_core::template::{Variable, Variables};

use super::request::FilteredRequest;

pub(super) fn apply<'a>(rewrite: &'a ResponseRewrite, request: &mut FilteredRequest<'a>) {
    let redirect = rewrite.redirect.as_ref().and_then(|(from, to)| {
        let variables = request.variables();
        let (scheme, authority) = (variables.value(&Variable::Scheme), variables.value(&Variable::Authority));
        let origin = [&*scheme, b"://".as_slice(), &*authority].concat();
        Some((from.expand(&variables)?, to.header_value(&variables)?, origin))
    });
    request.hooks.on_upstream_response(move |headers| {
        if let Some((from, to, origin)) = &redirect {
            rewrite_redirects(headers, (from, to.as_bytes()), origin);
        }
        if rewrite.cookie_domain.is_some() || rewrite.cookie_path.is_some() {
            rewrite_cookies(headers, rewrite);
        }
    });
}
