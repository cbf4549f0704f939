//! Decides which error page replaces a response.

use super::need::Request;
use super::run::Progress;
use crate::local_reply::DIRECT_RESPONSE;
use crate::snapshot::{ErrorPage, ErrorPages};
use crate::table::Action;

/// Where a response comes from.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum ErrorResponse {
    /// A backend.
    Backend,
    /// The proxy, with this reason.
    Local(&'static str),
    /// The proxy, with this reason and the body of an authorization service.
    Relayed(&'static str),
}

/// An error page.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Page<'t> {
    /// The response of an Ingress's error backend for this code replaces the whole response.
    Response(u16),
    /// The page of a policy replaces only the body.
    Body(&'t ErrorPage),
}

impl<'t> Progress<'t> {
    /// The page for a response with this status, if there is one.
    pub fn page(
        &self,
        action: &'t Action,
        request: &dyn Request,
        status: u16,
        response: ErrorResponse,
    ) -> Option<Page<'t>> {
        let reason = match response {
            ErrorResponse::Backend => None,
            ErrorResponse::Local(reason) | ErrorResponse::Relayed(reason) => Some(reason),
        };
        let has_own_text =
            reason == Some(DIRECT_RESPONSE) || request.evaluated_rules().is_some_and(|rules| rules.has_own_text());
        if status < 400 || has_own_text {
            return None;
        }
        // An Ingress's own error backend is more specific than any policy. What it intercepts is a local reply by now.
        if let Some(code) = reason.map(|reason| ErrorPages::code(status, reason))
            && self.error_pages().is_some_and(|pages| pages.codes.contains(&code))
        {
            return Some(Page::Response(code));
        }
        let is_local = matches!(response, ErrorResponse::Local(_));
        let covers =
            |page: &&ErrorPage| (is_local || page.intercept) && page.codes.iter().any(|it| it.contains(&status));
        action.policies.as_ref()?.error_pages.iter().find(covers).map(Page::Body)
    }
}
