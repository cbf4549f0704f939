//! Finds the secrets and the backends in a resource, wherever they are nested.

use std::sync::Arc;

use super::Resource;
use crate::snapshot::{
    self, BackendTarget, ErrorPage, Filter, ListenerFilter, PageContent, Parameters, Rule, SecretValue,
};

impl Resource {
    /// Every secret in the resource. The leader must encrypt them before it publishes the resource.
    pub fn secrets_mut(&mut self) -> Vec<&mut SecretValue> {
        match self {
            Resource::Route(route) => secrets_of_rules(&mut route.rules),
            Resource::RoutePolicy(policy) => secrets_of_filters(&mut Arc::make_mut(policy).filters),
            Resource::Gateway(gateway) => secrets_of_parameters(&mut gateway.parameters),
            _ => Vec::new(),
        }
    }

    /// Every backend to which a peer sends requests for this resource, including duplicates.
    pub(crate) fn targets(&self) -> Vec<&BackendTarget> {
        match self {
            Resource::Route(route) => {
                let backends = route.rules.iter().flat_map(|rule| &rule.backends);
                let filters = route.rules.iter().flat_map(|rule| &rule.filters);
                let filters = filters.chain(backends.clone().flat_map(|backend| &backend.filters));
                backends.map(|backend| &backend.target).chain(filters.filter_map(Filter::target)).collect()
            }
            Resource::RoutePolicy(policy) => policy_targets(&policy.filters, &policy.settings.error_pages).collect(),
            Resource::Gateway(gateway) => {
                let filters = gateway.listeners.iter().flat_map(|listener| &listener.policies.filters);
                let services = filters.filter_map(|filter| match filter {
                    ListenerFilter::ExternalAuth(auth) => auth.target.as_ref(),
                    ListenerFilter::Policy(_) => None,
                });
                services.chain(gateway.parameters.tracing.as_ref().and_then(|it| it.collector.as_ref())).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl snapshot::RoutePolicy {
    pub(crate) fn targets(&self) -> impl Iterator<Item = &BackendTarget> {
        policy_targets(&self.filters, &self.settings.error_pages)
    }
}

/// The backends of a RoutePolicy's login, authorization service and error pages.
fn policy_targets<'a>(filters: &'a [Filter], pages: &'a [ErrorPage]) -> impl Iterator<Item = &'a BackendTarget> {
    let pages = pages.iter().filter_map(|ErrorPage { content, .. }| match content {
        PageContent::Backend(target) => Some(target),
        PageContent::Inline(_) => None,
    });
    filters.iter().filter_map(Filter::target).chain(pages)
}

pub(crate) fn secrets_of_rules(rules: &mut [Rule]) -> Vec<&mut SecretValue> {
    secrets_of_filters(rules.iter_mut().flat_map(|Rule { filters, backends, .. }| {
        filters.iter_mut().chain(backends.iter_mut().flat_map(|backend| &mut backend.filters))
    }))
}

pub(crate) fn secrets_of_filters<'a>(filters: impl IntoIterator<Item = &'a mut Filter>) -> Vec<&'a mut SecretValue> {
    filters.into_iter().filter_map(Filter::secret_mut).collect()
}

pub(crate) fn secrets_of_parameters(parameters: &mut Parameters) -> Vec<&mut SecretValue> {
    let tracing = parameters.tracing.as_mut().filter(|it| it.collector_headers.is_some());
    tracing.and_then(|tracing| Arc::make_mut(tracing).collector_headers.as_mut()).into_iter().collect()
}

impl Filter {
    fn secret_mut(&mut self) -> Option<&mut SecretValue> {
        match self {
            Filter::BasicAuth(auth) => Some(&mut auth.users),
            Filter::ApiKeys(keys) => Some(&mut Arc::make_mut(keys).digests),
            Filter::Oidc(login) => Arc::make_mut(login).client_secret.as_mut(),
            // A secret that is missed here is not published: the wire format has no place for a plain one.
            _ => None,
        }
    }
}
