//! The released methods of the table that take or return resources or findings.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use super::objects::Finding;
use super::resource_conversion::{gateway_extensions, policy_extensions};
use super::resource_extensions::{ExtendedChange, Extensions};
use super::resources::Resource;
use crate::object;
use crate::snapshot::{Key, Oidc, SnapshotId};
use crate::table::{CertificateUse, HeldResource, Table};

pub type ResourceChange = (Key, Option<Arc<Resource>>);

#[doc(hidden)]
impl Table {
    pub fn build<'a>(
        head: SnapshotId,
        resources: impl IntoIterator<Item = (&'a Key, &'a Arc<Resource>)>,
    ) -> (Self, Vec<HeldResource>) {
        let changes = resources.into_iter().map(|(key, resource)| (key.clone(), Some(Arc::clone(resource))));
        Table::default().update(head, &Vec::from_iter(changes))
    }

    pub fn update(&self, head: SnapshotId, changes: &[ResourceChange]) -> (Self, Vec<HeldResource>) {
        let changes = changes.iter().cloned().map(|(key, resource)| (key, resource.map(Into::into)));
        self.update_extended(head, &Vec::from_iter(changes))
    }

    pub fn update_extended(&self, head: SnapshotId, changes: &[ExtendedChange]) -> (Self, Vec<HeldResource>) {
        let changes = changes.iter().cloned().map(|(key, resource)| (key, resource.map(|it| it.to_current().into())));
        self.apply(head, &Vec::from_iter(changes))
    }

    pub fn findings(&self) -> Vec<Finding> {
        self.analyze().iter().map(object::Finding::to_released).collect()
    }

    pub fn gateway_extensions(&self, gateway: &Key) -> Option<&Arc<Extensions>> {
        self.gateway_options(gateway).and_then(|_| self.extensions_of(gateway))
    }

    pub fn login_extensions(&self, login: &Oidc) -> &Arc<Extensions> {
        static NONE: LazyLock<Arc<Extensions>> = LazyLock::new(Arc::default);
        login.policy_key().and_then(|policy| self.extensions_of(&policy)).unwrap_or(&NONE)
    }

    fn extensions_of(&self, key: &Key) -> Option<&Arc<Extensions>> {
        self.released.extensions.get(key, || {
            let of_gateway =
                |key: &Key| Some((key.clone(), gateway_extensions(self.gateway_options(key)?.as_ref().clone())));
            let policies = self.route_policies().map(|(key, policy)| (key.clone(), policy_extensions(policy)));
            self.gateways().filter_map(of_gateway).chain(policies).collect()
        })
    }

    pub fn shared_trust_bundle(&self, key: &Key) -> Option<&Arc<Resource>> {
        self.released.certificates.get(key, || {
            self.certificate_resources().map(|(key, it)| (key.clone(), it.to_released().without_extensions())).collect()
        })
    }

    pub fn certificate_uses(&self) -> BTreeMap<(CertificateUse, &Key), &Arc<Resource>> {
        let uses = self.certificates_in_use().into_keys();
        uses.filter_map(|(purpose, key)| Some(((purpose, key), self.shared_trust_bundle(key)?))).collect()
    }
}
