//! Makes the changes of a plain rule's steps to messages that stay bytes.

use http::header::AUTHORIZATION;
use http::{HeaderName, HeaderValue};
use meshgate_core::filter::{apply_rewrite, modify_headers, modify_request_headers, needs_field};
use meshgate_core::snapshot::{Filter, ResponseDefaults};
use meshgate_core::template::RequestVariables;
use meshgate_http::h1::{EncodedRequest, EncodedResponse};

use super::PlainSteps;
use crate::proxy::filter::default_headers::{self, REQUEST_ID};
use crate::proxy::filter::ingress_headers;
use crate::proxy::filter::request::variables_of;

/// The memory that a changed request borrows.
#[derive(Default)]
pub(crate) struct EditBuffers {
    with_own_headers: Vec<u8>,
    filtered: Vec<u8>,
    path: Option<String>,
}

impl PlainSteps<'_> {
    /// The request as its pod gets it. Returns `None` if it needs the long path.
    pub(crate) fn on_request<'b>(
        &self,
        request: &EncodedRequest<'b>,
        buffers: &'b mut EditBuffers,
    ) -> Option<EncodedRequest<'b>> {
        let EditBuffers { with_own_headers, filtered, path } = buffers;
        let request = self.add_own_headers(request, with_own_headers);
        if self.of_request.is_empty() && !self.removes_authorization {
            return Some(request);
        }
        let mut head = request.edit(|name| self.changes_request_field(name));
        if self.removes_authorization {
            head.fields.remove(AUTHORIZATION);
        }
        for filter in &self.of_request {
            match filter {
                Filter::RequestDefaults(headers) => {
                    default_headers::set(&default_headers::expand(headers, || self.variables()), &mut head.fields);
                }
                Filter::RequestHeaders(modifier) => modify_request_headers(modifier, &mut head.fields),
                Filter::Rewrite(rewrite) => {
                    let current = path.as_deref().unwrap_or(request.path);
                    let rewritten = apply_rewrite(rewrite, current, self.matched.path(), &mut head.fields).ok()?;
                    *path = rewritten.or(path.take());
                }
                _ => return None,
            }
        }
        request.with(&head, path.as_deref().unwrap_or(request.path), filtered)
    }

    fn changes_request_field(&self, name: &[u8]) -> bool {
        let is_named_by = |filter: &&Filter| match filter {
            Filter::RequestDefaults(headers) => headers.iter().any(|(own, _)| own.as_str().as_bytes() == name),
            Filter::RequestHeaders(modifier) => needs_field(modifier, name),
            Filter::Rewrite(rewrite) => rewrite.hostname.is_some() && name == b"host",
            _ => false,
        };
        self.removes_authorization && name == b"authorization" || self.of_request.iter().any(is_named_by)
    }

    /// Adds the request's ID, the headers of an Ingress and a token's claims. The request has no headers with their names.
    fn add_own_headers<'b>(&self, request: &EncodedRequest<'b>, buffer: &'b mut Vec<u8>) -> EncodedRequest<'b> {
        let claims: &[(HeaderName, HeaderValue)] = self.token.as_ref().map_or(&[], |token| &token.headers);
        if self.request_id.is_none() && !self.sets_ingress_headers && claims.is_empty() {
            return request.clone();
        }
        let id_name = REQUEST_ID;
        let id = self.request_id.iter().map(|id| (&id_name, id));
        let of_ingress =
            self.sets_ingress_headers.then(|| ingress_headers::of_connection(self.connection, &self.parts.headers));
        let others = of_ingress.iter().flatten().chain(claims).map(|(name, value)| (name, value));
        request.extended(id.chain(others), buffer)
    }

    /// Changes the pod's response.
    pub(crate) fn on_response(&self, response: &mut EncodedResponse) {
        for filter in &self.of_response {
            match filter {
                Filter::ResponseDefaults(defaults) => self.set_defaults(defaults, response),
                Filter::ResponseHeaders(modifier) => {
                    response.edit(|name| needs_field(modifier, name), |fields| modify_headers(modifier, fields));
                }
                _ => {}
            }
        }
    }

    fn set_defaults(&self, defaults: &ResponseDefaults, response: &mut EncodedResponse) {
        defaults.hide.iter().for_each(|name| response.remove(name));
        for (name, value) in default_headers::of_response(defaults, self.connection.tls, || self.variables()) {
            response.remove(&name);
            value.iter().for_each(|value| response.append(&name, value));
        }
    }

    /// The templates of a plain rule read none of these values.
    fn variables(&self) -> RequestVariables<'_> {
        variables_of(self.connection, &self.canonical, &self.parts, self.matched.route)
    }
}
