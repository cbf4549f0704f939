//! Records what authorization services have decided about a request, so that an endpoint picker cannot change it.

use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::request;
use meshgate_core::header_name::is_covered;

use crate::proxy::filter::FilteredRequest;

/// An extension of a request.
#[derive(Clone, Default)]
pub(crate) struct Authorized {
    /// The headers that a service has set or removed, or that say how to read the body. A name may end with `*`.
    headers: Vec<String>,
    has_body: bool,
}

impl Authorized {
    /// Whether a backend could read a header as one that a service has decided.
    pub(crate) fn covers_header(request: &request::Parts, name: &str) -> bool {
        request.extensions.get::<Self>().is_some_and(|it| it.headers.iter().any(|decided| is_covered(decided, name)))
    }

    /// Whether a service has inspected the body.
    pub(crate) fn covers_body(request: &request::Parts) -> bool {
        request.extensions.get::<Self>().is_some_and(|it| it.has_body)
    }

    pub(super) fn add_headers(request: &mut FilteredRequest<'_>, names: impl Iterator<Item = String>) {
        if let Some(authorized) = Self::record_of(request) {
            authorized.headers.extend(names);
        }
    }

    pub(super) fn add_body(request: &mut FilteredRequest<'_>) {
        if let Some(authorized) = Self::record_of(request) {
            authorized.has_body = true;
            authorized.headers.extend([CONTENT_TYPE, CONTENT_ENCODING].map(|name| name.to_string()));
        }
    }

    /// A mesh without pickers keeps no record. The rule does not tell, because a listener's policies precede its choice.
    fn record_of<'r>(request: &'r mut FilteredRequest<'_>) -> Option<&'r mut Self> {
        request.routed.view.table.has_endpoint_pickers().then(|| request.parts.extensions.get_or_insert_default())
    }
}
