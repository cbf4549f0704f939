//! The request headers that ingress-nginx always overwrites, and that applications behind it therefore trust.

use http::{HeaderMap, HeaderName, HeaderValue};
use meshgate_core::filter::remove_lookalikes;

use super::request::FilteredRequest;
use crate::proxy::state::context::ConnectionInfo;

const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const SCHEME: HeaderName = HeaderName::from_static("x-scheme");
const FORWARDED_SCHEME: HeaderName = HeaderName::from_static("x-forwarded-scheme");
const ORIGINAL_FOR: HeaderName = HeaderName::from_static("x-original-forwarded-for");
const ORIGINAL_HOST: HeaderName = HeaderName::from_static("x-original-forwarded-host");

/// Sets them in the sanitized headers of a request to an Ingress.
pub(super) fn set(request: &mut FilteredRequest<'_>) {
    overwrite(request.routed.connection, &mut request.parts.headers);
    request.routed.connection.hide_chain(&mut request.parts.headers);
}

/// Removes the headers that repeat what a trusted proxy has sent, so that a client cannot forge them.
pub(super) fn remove_original_forwarded(headers: &mut HeaderMap) {
    headers.remove(ORIGINAL_FOR);
    headers.remove(ORIGINAL_HOST);
}

/// The headers that state the client's scheme and address. Only a trusted proxy's `headers` are read.
pub(super) fn of_connection(connection: &ConnectionInfo, headers: &HeaderMap) -> [(HeaderName, HeaderValue); 3] {
    let scheme = HeaderValue::from_static(connection.scheme(headers));
    let reported =
        connection.trusted.as_ref().and_then(|_| connection.client_address(headers).to_string().parse().ok());
    let address = reported.unwrap_or_else(|| connection.canonical.address().clone());
    [(SCHEME, scheme.clone()), (FORWARDED_SCHEME, scheme), (REAL_IP, address)]
}

fn overwrite(connection: &ConnectionInfo, headers: &mut HeaderMap) {
    remove_lookalikes(headers, |name| {
        ["x-forwarded-", "x-original-", "ssl-client-"].iter().any(|start| name.starts_with(start))
            || matches!(name, "x-real-ip" | "x-scheme" | "x-request-id")
    });
    for (name, value) in of_connection(connection, headers) {
        headers.insert(name, value);
    }
    remove_original_forwarded(headers);
    if connection.trusted.is_some() {
        // The last entry is the proxy's own address, which this peer has added.
        let received = headers.get("x-forwarded-for").and_then(|chain| chain.to_str().ok()?.rsplit_once(", "));
        let received = received.and_then(|(received, _)| HeaderValue::try_from(received).ok());
        let host = headers.get("x-forwarded-host").cloned();
        headers.extend(received.map(|chain| (ORIGINAL_FOR, chain)));
        headers.extend(host.map(|host| (ORIGINAL_HOST, host)));
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::sanitize::normal_form::is_set_for_ingress;

    use super::*;

    #[test]
    fn the_short_path_knows_every_header_that_an_ingress_replaces() {
        for name in [REAL_IP, SCHEME, FORWARDED_SCHEME, ORIGINAL_FOR, ORIGINAL_HOST] {
            assert!(is_set_for_ingress(name.as_ref()), "{name}");
        }
    }
}
