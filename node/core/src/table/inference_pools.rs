//! The pickers and the members of InferencePools.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{ServicePort, Table};
use crate::resource::EndpointPicker;
use crate::snapshot::BackendTarget;

impl Table {
    /// The endpoint picker of a backend, if that is an InferencePool with one.
    #[inline]
    pub fn endpoint_picker(&self, backend: &BackendTarget) -> Option<&EndpointPicker> {
        self.services.resource(backend.inference_pool()?)?.picker.as_deref()
    }

    /// Whether any InferencePool has an endpoint picker.
    pub fn has_endpoint_pickers(&self) -> bool {
        !self.services.with_picker.is_empty()
    }

    /// A pool's port with just those of the `chosen` addresses that are members, in their order. A member need not be
    /// ready in this table, because the picker may have newer news of it.
    pub fn chosen_members(&self, pool: &BackendTarget, chosen: &[SocketAddr]) -> Option<ServicePort> {
        let BackendTarget::Service { service, port: number } = pool else { return None };
        let port = self.services.port(service, *number)?;
        let member = |address: &SocketAddr| {
            let ready = port.endpoints.iter().find(|it| it.address == *address).cloned();
            ready.or_else(|| self.services.listed_endpoint(service, *number, *address))
        };
        let endpoints = Vec::from_iter(chosen.iter().filter_map(member));
        let (tls, retries) = (port.tls.clone(), Arc::clone(&port.retries));
        Some(ServicePort { preferred: endpoints.len(), endpoints, tls, retries, ..*port })
    }
}
