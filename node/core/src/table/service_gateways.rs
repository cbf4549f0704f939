//! A reverse index from each Service to the Gateways whose routes reach it.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use smallvec::SmallVec;

use super::Table;
use super::listener_policies::BoundGateway;
use super::route::CompiledRoute;
use super::shared::SharedMap;
use crate::snapshot::{BackendTarget, Key, Kind, Transport};

impl Table {
    /// The Gateways whose routes reach any Service that lists this endpoint; sorted.
    pub fn gateways_to(&self, node: &str, endpoint: SocketAddr, transport: Transport) -> Vec<Key> {
        self.gateways_with_former(std::iter::empty(), node, endpoint, transport)
    }

    /// The same with the Gateways that have led there by a `former` index, and still exist.
    pub fn gateways_with_former<'i>(
        &'i self,
        former: impl Iterator<Item = &'i GatewaysByService> + Clone,
        node: &str,
        endpoint: SocketAddr,
        transport: Transport,
    ) -> Vec<Key> {
        let mut leading = BTreeSet::new();
        for service in self.services_by(transport).listed_by(node, endpoint) {
            leading.extend(self.gateways_by_service.to(service));
            let earlier = former.clone().flat_map(|index| index.to(service));
            leading.extend(earlier.filter(|gateway| self.gateways.get(*gateway).is_some()));
        }
        leading.into_iter().cloned().collect()
    }

    /// Which Gateways lead to each Service.
    pub fn gateways_by_service(&self) -> &GatewaysByService {
        &self.gateways_by_service
    }
}

/// Maps a Service to its Gateways, sorted, each with the number of routes that connect the two. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct GatewaysByService(SharedMap<Key, SmallVec<[(Key, usize); 1]>>);

impl GatewaysByService {
    /// Whether one is an unchanged clone of the other.
    pub fn is_same(&self, other: &Self) -> bool {
        self.0.same(&other.0)
    }

    /// The Gateways from which a request can reach a Service.
    pub(super) fn to<'i>(&'i self, service: &Key) -> impl Iterator<Item = &'i Key> + use<'i> {
        self.0.get(service).into_iter().flatten().map(|(gateway, _)| gateway)
    }

    /// Updates the index for a route that was added, changed or removed.
    pub(super) fn replace(&mut self, before: Option<&CompiledRoute>, after: Option<&CompiledRoute>) {
        self.replace_pairs(&service_gateway_pairs(before), &service_gateway_pairs(after));
    }

    /// Updates the index for the backends of a Gateway's listener filters, policies and tracing.
    pub(super) fn replace_own(&mut self, gateway: &Key, before: Option<&BoundGateway>, after: Option<&BoundGateway>) {
        let [before, after] = [before, after].map(|bound| {
            let services = bound.into_iter().flat_map(BoundGateway::targets).filter_map(service_of);
            services.map(|service| (service, gateway)).collect::<BTreeSet<_>>()
        });
        self.replace_pairs(&before, &after);
    }

    fn replace_pairs(&mut self, before: &BTreeSet<(&Key, &Key)>, after: &BTreeSet<(&Key, &Key)>) {
        for (service, gateway) in before.difference(after) {
            let Some(leading) = self.0.get_mut(*service) else { continue };
            leading.retain(|(known, routes)| {
                *routes -= usize::from(known == *gateway);
                *routes > 0
            });
            if leading.is_empty() {
                self.0.remove(*service);
            }
        }
        for (service, gateway) in after.difference(before) {
            let Some(leading) = self.0.get_or_default(service) else { continue };
            match leading.binary_search_by(|(known, _)| known.cmp(gateway)) {
                Ok(at) => leading[at].1 += 1,
                Err(at) => leading.insert(at, ((*gateway).clone(), 1)),
            }
        }
    }
}

/// All (Service, Gateway) pairs that a route connects. Mirror and external authorization targets are included.
fn service_gateway_pairs(route: Option<&CompiledRoute>) -> BTreeSet<(&Key, &Key)> {
    let Some(route) = route else { return BTreeSet::new() };
    let gateways = route.attachments.iter().map(|attachment| &attachment.gateway);
    let gateways: BTreeSet<&Key> = gateways.filter(|gateway| gateway.kind == Kind::Gateway).collect();
    let services = route.targets().filter_map(service_of);
    services.flat_map(|service| gateways.iter().map(move |gateway| (service, *gateway))).collect()
}

fn service_of(target: &BackendTarget) -> Option<&Key> {
    if let BackendTarget::Service { service, .. } = target { Some(service) } else { None }
}
