//! The request headers that an access log line and a span record.
//!
//! They are copied when the request arrives. A credential is then removed, and a header that meshgate sets gets meshgate's
//! value, so that a client cannot put another user's name into a log.

use http::{HeaderMap, HeaderValue, header};
use meshgate_core::table::{Matched, Table};

use super::Exchange;
use crate::proxy::telemetry::access_log::MAX_TEXT;
use crate::proxy::telemetry::log_selection::Selection;

impl Exchange {
    /// Records the Gateway's choice of access log fields, and the headers among them.
    pub(crate) fn select_log_fields(&mut self, table: &Table, headers: &HeaderMap) {
        if self.record.is_some() {
            self.selection = table.gateway_options(&self.connection.gateway).and_then(Selection::of);
            self.selection.iter_mut().for_each(|selection| selection.copy_headers(headers, MAX_TEXT, |_| true));
        }
    }

    #[inline]
    fn records_headers(&self) -> bool {
        self.selection.is_some() || self.span.is_some()
    }

    /// Replaces the recorded headers for which `is_replaced` holds with their values in `headers`, if they have any.
    fn replace_headers(&mut self, headers: &HeaderMap, is_replaced: impl Fn(&str) -> bool) {
        self.selection.iter_mut().for_each(|selection| selection.copy_headers(headers, MAX_TEXT, &is_replaced));
        self.span.iter_mut().for_each(|span| span.copy_headers(headers, &is_replaced));
    }

    /// Records a generated ID and the headers that describe the connection, once the request is sanitized. What a trusted
    /// proxy has sent stays.
    #[inline]
    pub(crate) fn record_sanitized(&mut self, headers: &HeaderMap) {
        if self.records_headers() {
            let is_direct = self.connection.trusted.is_none();
            let has_id = self.connection.canonical.generates_request_id;
            let describes_hop =
                |name: &str| name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "x-real-ip");
            let describes_certificate = |name: &str| name.starts_with("client-cert") || name.starts_with("ssl-client-");
            self.replace_headers(headers, |name| {
                is_direct && describes_hop(name) || describes_certificate(name) || has_id && name == "x-request-id"
            });
        }
    }

    /// Records the request ID and the other headers that a rule has set while it admitted or refused the request.
    #[inline]
    pub(crate) fn record_set_headers(&mut self, rule: &Matched<'_>, headers: &HeaderMap, is_admitted: bool) {
        if self.records_headers() {
            let is_token = |name: &str| headers.get(name).is_some_and(HeaderValue::is_sensitive);
            self.replace_headers(headers, |name| {
                name == "x-request-id" || rule.has_set_header(name, is_admitted) && !is_token(name)
            });
        }
    }

    /// Removes a rule's credentials, and the client's values for the headers that the rule sets.
    pub(crate) fn redact(&mut self, rule: &Matched<'_>) {
        let action = rule.action;
        if self.records_headers() {
            self.replace_headers(&HeaderMap::new(), |name| rule.sets_header(name));
        }
        if let Some(headers) = self.span.as_mut().and_then(|span| span.copied_headers()) {
            action.reserved().for_each(|reserved| reserved.redact(headers));
        }
        if let Some(selection) = &mut self.selection {
            action.reserved().for_each(|reserved| reserved.redact(&mut selection.headers));
        }
        if let Some(record) = &mut self.record
            && action.reserved().any(|reserved| reserved.has_header(&header::USER_AGENT))
        {
            record.user_agent = None;
        }
    }

    /// Like [`Self::redact`] for a request that is too malformed to have a listener.
    pub(crate) fn redact_malformed(&mut self, table: &Table) {
        if self.records_headers() {
            self.record_sanitized(&HeaderMap::new());
            table.listener_rules(&self.connection.gateway).iter().for_each(|rule| self.redact(rule));
        }
    }
}
