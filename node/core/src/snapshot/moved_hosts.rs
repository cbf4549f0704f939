//! The hosts that a Gateway serves at the address of an IngressClass.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Key, Kind};

/// `ingress.movedHosts` of a class's GatewayParameters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MovedHosts {
    /// The namespace of the Gateway, which is that of the parameters.
    pub namespace: String,
    /// The name of the Gateway.
    pub gateway: String,
    /// The hosts as Ingresses name them. `*` stands for the rules without a host.
    pub hosts: BTreeSet<String>,
}

impl MovedHosts {
    /// The key of the Gateway.
    pub fn gateway_key(&self) -> Key {
        Key::new(Kind::Gateway, &self.namespace, &self.gateway)
    }
}
