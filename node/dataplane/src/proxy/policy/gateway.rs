//! Evaluates the AuthorizationPolicies of a Gateway for a client's request.
//!
//! The policies are evaluated again after authentication, and while a stream is open. Filters change the head meanwhile,
//! so the request keeps what the policies have read in its extensions.

use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, Method, request};
use meshgate_core::admission::Checkpoint;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::InspectedRequest;
use meshgate_core::table::{Permission, Ruling, Table};

use super::authorization::{SavedHeaders, unless_headers_decide};
use crate::proxy::origin::is_captured;
use crate::proxy::state::context::ConnectionInfo;
use crate::proxy::state::request_origin::RequestOrigin;

/// The host and path of a request before any rewrite.
#[derive(Clone, Copy)]
pub(crate) struct OriginalTarget<'a> {
    /// `None` for a request of the proxy's own.
    pub host: Option<&'a str>,
    pub path: &'a str,
}

impl<'a> From<&'a Canonical> for OriginalTarget<'a> {
    fn from(canonical: &'a Canonical) -> Self {
        OriginalTarget { host: Some(&canonical.host), path: &canonical.path }
    }
}

impl OriginalTarget<'_> {
    /// What a Gateway's policies decide about a request that was admitted. They do not apply to the proxy's own requests.
    /// `unsaved` stands in for headers that were not saved.
    pub(super) fn ruling(
        self,
        permission: &Permission,
        method: &Method,
        saved: Option<&SavedHeaders>,
        unsaved: Option<&HeaderMap>,
    ) -> Ruling {
        if self.host.is_none() {
            return Ruling::default();
        }
        let decide = |headers| {
            permission
                .of_request(InspectedRequest::new(method.as_str(), self.path, headers).with_host(self.host))
                .clone()
        };
        let earlier = saved.and_then(|saved| saved.earlier.as_deref()).map(|headers| decide(Some(headers)));
        earlier.unwrap_or_default().followed_by(|| decide(saved.map(SavedHeaders::get).or(unsaved)))
    }
}

/// The client's address that a trusted proxy has reported. It is saved only if a policy reads addresses.
#[derive(Clone, Copy)]
struct ReportedClient(IpAddr);

impl ConnectionInfo {
    /// Decides whether a request may enter the Gateway, as far as that is known before authentication.
    #[inline]
    pub(crate) fn authorize_gateway(
        &self,
        table: &Table,
        parts: &mut request::Parts,
        canonical: &Canonical,
        checkpoint: Checkpoint<'_>,
    ) -> Ruling {
        if is_captured(&self.gateway) {
            return Ruling::default();
        }
        if table.has_address_policies() && self.trusted.is_some() {
            parts.extensions.insert(ReportedClient(self.client_address(&parts.headers)));
        }
        if InspectedRequest::overrides_method(&parts.headers)
            || table.has_header_policies() && self.reads_headers(table, parts)
        {
            parts.extensions.insert(SavedHeaders::of(&parts.headers));
        }
        if table.has_policies(false) { self.decide(table, parts, canonical, checkpoint) } else { Ruling::default() }
    }

    /// Like [`ConnectionInfo::authorize_gateway`], for a request of a direct client without a method override. Returns
    /// `None` if the decision depends on headers, or if a policy in audit mode may have to report the request.
    #[inline]
    pub(crate) fn ruling_without_headers(
        &self,
        table: &Table,
        method: &Method,
        target: OriginalTarget<'_>,
    ) -> Option<Ruling> {
        let decide = |is_audited| {
            let request = InspectedRequest::new(method.as_str(), target.path, None).with_host(target.host);
            self.with_permission_of(table, None, is_audited, |verdict| unless_headers_decide(verdict, request))
        };
        if is_captured(&self.gateway) {
            return Some(Ruling::default());
        }
        if table.has_audit_policies() {
            decide(true)?.result().ok()?;
        }
        if table.has_policies(false) { decide(false) } else { Some(Ruling::default()) }
    }

    /// Decides again with the identity headers that were just verified. Returns `None` if no policy reads headers.
    pub(crate) fn reauthorize_gateway(
        &self,
        table: &Table,
        parts: &mut request::Parts,
        canonical: &Canonical,
        checkpoint: Checkpoint<'_>,
    ) -> Option<Ruling> {
        let SavedHeaders { current, earlier } = parts.extensions.get_mut()?;
        if checkpoint.is_trusted(&self.gateway) {
            *earlier = None;
        } else {
            earlier.get_or_insert_with(|| Arc::clone(current));
        }
        let saved = Arc::make_mut(current);
        let is_verified = |name: &HeaderName| checkpoint.has_verified(name.as_str());
        let is_kept = |name: &HeaderName| {
            !parts.headers.contains_key(name) && checkpoint.was_verified(&self.gateway, name.as_str())
        };
        for forged in Vec::from_iter(saved.keys().filter(|name| is_verified(name) && !is_kept(name)).cloned()) {
            saved.remove(forged);
        }
        for (name, value) in parts.headers.iter().filter(|(name, _)| is_verified(name)) {
            saved.append(name, value.clone());
        }
        Some(self.decide(table, parts, canonical, checkpoint))
    }

    /// Whether the Gateway's policies would still admit a request if its client had sent the `changed` headers, as far as those
    /// differ from the request's present ones.
    pub(crate) fn gateway_admits_changes(
        &self,
        table: &Table,
        parts: &request::Parts,
        canonical: &Canonical,
        changed: &HeaderMap,
    ) -> bool {
        let Some(saved) = parts.extensions.get::<SavedHeaders>().filter(|_| !is_captured(&self.gateway)) else {
            return true;
        };
        let is_changed = |name: &HeaderName| parts.headers.get_all(name) != changed.get_all(name);
        let kept = saved.get().iter().filter(|(name, _)| !is_changed(name));
        let all = kept.chain(changed.iter().filter(|(name, _)| is_changed(name)));
        let headers = HeaderMap::from_iter(all.map(|(name, value)| (name.clone(), value.clone())));
        let target = OriginalTarget::from(canonical);
        self.with_permission(table, parts, false, |it| {
            target.ruling(it, &parts.method, None, Some(&headers)).result().is_ok()
        })
    }

    fn decide(
        &self,
        table: &Table,
        parts: &request::Parts,
        canonical: &Canonical,
        checkpoint: Checkpoint<'_>,
    ) -> Ruling {
        let saved = parts.extensions.get::<SavedHeaders>().map(SavedHeaders::get);
        let pending = if saved.is_some() { checkpoint.pending_headers(&self.gateway) } else { Vec::new() };
        let request = InspectedRequest::new(parts.method.as_str(), &canonical.path, saved.or(Some(&parts.headers)))
            .with_host(Some(&canonical.host))
            .with_pending_headers(&pending);
        self.with_permission(table, parts, false, |permission| permission.of_request(request).clone())
    }

    /// Whether a policy of the Gateway has a condition on headers.
    fn reads_headers(&self, table: &Table, parts: &request::Parts) -> bool {
        self.with_permission(table, parts, false, Permission::reads_headers)
            || table.has_audit_policies() && self.with_permission(table, parts, true, Permission::reads_headers)
    }

    fn with_permission<T>(
        &self,
        table: &Table,
        parts: &request::Parts,
        is_audited: bool,
        then: impl FnOnce(&Permission) -> T,
    ) -> T {
        self.with_permission_of(table, parts.extensions.get(), is_audited, then)
    }

    /// `reported` is the client that a trusted proxy has named.
    fn with_permission_of<T>(
        &self,
        table: &Table,
        reported: Option<&ReportedClient>,
        is_audited: bool,
        then: impl FnOnce(&Permission) -> T,
    ) -> T {
        let authorize = if is_audited { Table::authorize_client_audited } else { Table::authorize_client };
        let evaluate = |client| authorize(table, &self.gateway, self.port, client);
        match reported {
            // A proxy sends the requests of many clients on one connection.
            Some(&ReportedClient(client)) => then(&evaluate(client)),
            None => self.verdicts.with_verdict(table, (None, is_audited), || evaluate(self.client.ip()), then),
        }
    }
}

impl RequestOrigin<'_> {
    /// The address that the Gateway's policies see for a request.
    pub(crate) fn client_address(&self, parts: &request::Parts) -> IpAddr {
        match (parts.extensions.get(), self.connection) {
            (Some(&ReportedClient(client)), _) => client,
            (None, Some(connection)) => connection.client_address(&parts.headers),
            (None, None) => self.client.ip(),
        }
    }
}
