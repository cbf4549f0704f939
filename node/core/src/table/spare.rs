//! The backends that respond in place of others: a rule's standbys, fallback and error pages, and a class's default
//! backend.

use http::HeaderMap;
use http::header::CONTENT_TYPE;

use super::gateway::ListenerEntry;
use super::path::Candidate;
use super::{Action, RequestHead, ServicePort, Table};
use crate::local_reply::{self, LocalReply};
use crate::snapshot::{AppProtocol, Backend, BackendTarget, ErrorBackend, ErrorPages, Filter, Key, Standby};

/// The host of the route that holds a class's default backend. No Ingress can have it, because it is no DNS name.
pub const DEFAULT_BACKEND_HOST: &str = "_";

impl Action {
    /// Whether the rule has a [standby](Self::standbys).
    #[inline]
    pub fn has_standby(&self) -> bool {
        self.settings().is_some_and(|settings| settings.standby.is_some()) && self.standbys().next().is_some()
    }

    /// The backends that serve only while the chosen one cannot, with their indexes, in the order in which they are tried.
    pub fn standbys(&self) -> impl Iterator<Item = (usize, &Backend)> {
        let named = self.settings().and_then(|settings| settings.standby.as_deref()).unwrap_or_default();
        named.iter().filter_map(|standby| self.standby(standby))
    }

    /// The backend that an entry of `backend.standby` names. Its weight must be 0, and it must not be an Ingress's canary.
    pub(super) fn standby(&self, standby: &Standby) -> Option<(usize, &Backend)> {
        let mut backends = self.backends.iter().enumerate().filter(|_| !self.ingress.has_canary());
        backends.find(|(_, backend)| backend.weight == 0 && standby.names(&backend.target))
    }

    /// The error pages, in order of preference.
    pub fn error_pages(&self) -> impl Iterator<Item = &ErrorPages> {
        self.filters.iter().filter_map(|filter| match filter {
            Filter::ErrorPages(errors) if !self.broken => Some(&**errors),
            _ => None,
        })
    }

    /// The backend that gets the requests of an Ingress's canary, the last backend, while that has no ready pods.
    #[inline]
    pub fn canary_fallback(&self) -> Option<&Backend> {
        let [main, canary] = self.backends.as_slice() else { return None };
        (self.ingress.has_canary() && matches!(canary.target, BackendTarget::Service { .. })).then_some(main)
    }
}

impl Table {
    /// The Service of a backend, its port number and that port. `None` if the backend does not resolve.
    pub fn resolve<'t>(&'t self, backend: &'t Backend) -> Option<(&'t Key, u16, &'t ServicePort)> {
        let BackendTarget::Service { service, port } = &backend.target else { return None };
        Some((service, *port, self.service(service, *port)?))
    }

    /// The first backend of a rule, if `chosen` is a canary without ready pods.
    #[inline]
    pub fn instead_of_canary<'t>(&self, action: &'t Action, chosen: &Backend) -> Option<&'t Backend> {
        let main = action.canary_fallback()?;
        (std::ptr::eq(action.backends.last()?, chosen) && self.available(&chosen.target).is_none()).then_some(main)
    }

    /// Where the requests for a backend go, which may be the rule's fallback. A host outside the cluster has no port.
    ///
    /// # Errors
    /// The backend does not resolve.
    #[inline]
    pub fn resolve_or_fallback<'t>(
        &'t self,
        action: &'t Action,
        backend: &'t Backend,
    ) -> Result<(&'t BackendTarget, Option<&'t ServicePort>), LocalReply> {
        let backend = self.instead_of_canary(action, backend).unwrap_or(backend);
        let own = self.resolve(backend).map(|(.., port)| port);
        if own.is_none_or(|port| port.endpoints.is_empty())
            && let Some((fallback, port)) = self.fallback(action, &backend.target)
        {
            return Ok((&fallback.target, Some(port)));
        }
        if own.is_none() && !matches!(backend.target, BackendTarget::External(_)) {
            return Err(if backend.target.is_no_paths() {
                local_reply::no_route()
            } else {
                local_reply::BACKEND_INVALID
            });
        }
        Ok((&backend.target, own))
    }

    /// The port of a Service, if it has an endpoint.
    pub(super) fn available(&self, target: &BackendTarget) -> Option<&ServicePort> {
        let BackendTarget::Service { service, port } = target else { return None };
        self.service(service, *port).filter(|port| !port.endpoints.is_empty())
    }

    /// The rule's fallback, if it has an endpoint and `chosen` is invalid or has none.
    pub fn fallback<'t>(
        &'t self,
        action: &'t Action,
        chosen: &BackendTarget,
    ) -> Option<(&'t ErrorBackend, &'t ServicePort)> {
        let fallback: &ErrorBackend = action.filters.iter().find_map(|filter| match filter {
            Filter::Fallback(fallback) => Some(&**fallback),
            _ => None,
        })?;
        let is_needed = !matches!(chosen, BackendTarget::External(_)) && self.available(chosen).is_none();
        is_needed.then_some(fallback).zip(self.available(&fallback.target))
    }

    /// Whether a request is a gRPC call to a backend that can serve one. Its client could not read an error page.
    pub fn is_rpc(&self, action: &Action, headers: &HeaderMap) -> bool {
        let speaks_http2 = |backend: &Backend| match &backend.target {
            _ if let Some(protocol) = action.backend_protocol() => protocol == AppProtocol::H2c,
            BackendTarget::External(target) => target.app == AppProtocol::H2c,
            _ => self.resolve(backend).is_some_and(|(.., port)| port.app == AppProtocol::H2c),
        };
        headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
            && action.backends.iter().any(speaks_http2)
    }

    /// The first of a rule's error backends that has an endpoint.
    pub fn error_backend<'t>(&'t self, action: &'t Action) -> Option<(&'t ErrorBackend, &'t ServicePort)> {
        action.error_pages().find_map(|errors| Some((&errors.pages, self.available(&errors.pages.target)?)))
    }

    /// The rule of a class's default backend, if that has an endpoint.
    pub(super) fn default_backend<'t>(
        &self,
        gateway: &Key,
        listener: &'t ListenerEntry,
        head: &RequestHead<'_>,
    ) -> Option<&'t Candidate> {
        if !gateway.namespace.is_empty() {
            return None;
        }
        let found = listener.hosts.find(DEFAULT_BACKEND_HOST, |paths| paths.find(head))?;
        let is_available = found.rule.action.backends.iter().any(|backend| self.available(&backend.target).is_some());
        (found.rule.route.namespace.is_empty() && is_available).then_some(found)
    }
}
