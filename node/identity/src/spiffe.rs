//! SPIFFE IDs of the mesh: `spiffe://<mesh_id>` followed by `/node/<node>`, `/leader/<node>/<epoch>`,
//! `/reconciler/<node>`, or for pods `/ns/<namespace>/sa/<service account>`.

use std::fmt;
use std::sync::Arc;

use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{Account, IdentityError, NodeName};

/// Longest node name (a DNS subdomain).
const MAX_NAME: usize = 253;

/// The identity in a mesh certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpiffeId {
    /// The trust domain.
    pub mesh_id: Arc<str>,
    /// The holder's role within the trust domain.
    pub role: Role,
}

/// The role of a certificate's holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// A mesh node.
    Node(NodeName),
    /// The leader, which signs snapshot headers during one epoch.
    Leader {
        /// The leader's node.
        node: NodeName,
        /// The leader's epoch.
        epoch: u64,
    },
    /// A join server. This is a separate role so that a stolen node certificate cannot be used to collect tokens.
    Reconciler(NodeName),
    /// A node that acts for the pods of a service account.
    Workload(Account),
}

impl SpiffeId {
    /// A node's ID. Fails if the name is not valid in a SPIFFE ID.
    pub fn node(mesh_id: &str, node: &NodeName) -> Result<Self, IdentityError> {
        check_name(&node.0).map_err(IdentityError::Issue)?;
        Ok(SpiffeId { mesh_id: mesh_id.into(), role: Role::Node(node.clone()) })
    }

    /// A leader's ID. Fails if the name is not valid in a SPIFFE ID.
    pub fn leader(mesh_id: &str, node: &NodeName, epoch: u64) -> Result<Self, IdentityError> {
        check_name(&node.0).map_err(IdentityError::Issue)?;
        Ok(SpiffeId { mesh_id: mesh_id.into(), role: Role::Leader { node: node.clone(), epoch } })
    }

    /// A join server's ID. Fails if the name is not valid in a SPIFFE ID.
    pub fn reconciler(mesh_id: &str, node: &NodeName) -> Result<Self, IdentityError> {
        check_name(&node.0).map_err(IdentityError::Issue)?;
        Ok(SpiffeId { mesh_id: mesh_id.into(), role: Role::Reconciler(node.clone()) })
    }

    /// A service account's ID. Fails if its namespace or name is not valid in a SPIFFE ID.
    pub fn workload(mesh_id: &str, account: &Account) -> Result<Self, IdentityError> {
        check_name(account.namespace()).and_then(|()| check_name(account.name())).map_err(IdentityError::Issue)?;
        Ok(SpiffeId { mesh_id: mesh_id.into(), role: Role::Workload(account.clone()) })
    }

    /// Parses a SPIFFE URI.
    pub fn parse(uri: &str) -> Result<Self, IdentityError> {
        parse(uri).map_err(|reason| IdentityError::Untrusted(format!("{uri:?}: {reason}")))
    }

    /// Reads the ID from a certificate, whose only subject alternative name must be that URI.
    pub fn of_certificate(der: &[u8]) -> Result<Self, IdentityError> {
        let untrusted = |reason: &str| IdentityError::Untrusted(reason.to_owned());
        let (rest, certificate) =
            X509Certificate::from_der(der).map_err(|_| untrusted("the certificate is not X.509"))?;
        if !rest.is_empty() {
            return Err(untrusted("trailing data after the certificate"));
        }
        let names = certificate
            .subject_alternative_name()
            .map_err(|_| untrusted("unreadable subject alternative name"))?
            .ok_or_else(|| untrusted("no subject alternative name"))?;
        match names.value.general_names.as_slice() {
            [GeneralName::URI(uri)] => SpiffeId::parse(uri),
            _ => Err(untrusted("the certificate must name exactly one SPIFFE id")),
        }
    }
}

impl fmt::Display for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.role {
            Role::Node(node) => write!(f, "spiffe://{}/node/{node}", self.mesh_id),
            Role::Reconciler(node) => write!(f, "spiffe://{}/reconciler/{node}", self.mesh_id),
            Role::Leader { node, epoch } => write!(f, "spiffe://{}/leader/{node}/{epoch}", self.mesh_id),
            Role::Workload(account) => {
                write!(f, "spiffe://{}/ns/{}/sa/{}", self.mesh_id, account.namespace(), account.name())
            }
        }
    }
}

fn parse(uri: &str) -> Result<SpiffeId, String> {
    let rest = uri.strip_prefix("spiffe://").ok_or("not a SPIFFE id")?;
    let parts: Vec<&str> = rest.split('/').collect();
    parts.iter().try_for_each(|part| check_name(part))?;
    let (mesh_id, role) = match parts[..] {
        [mesh_id, "node", node] => (mesh_id, Role::Node(node.into())),
        [mesh_id, "reconciler", node] => (mesh_id, Role::Reconciler(node.into())),
        [mesh_id, "leader", node, epoch] => {
            (mesh_id, Role::Leader { node: node.into(), epoch: canonical_number(epoch)? })
        }
        [mesh_id, "ns", namespace, "sa", name] => (mesh_id, Role::Workload(Account::new(namespace, name))),
        _ => return Err("not an id of a node, a leader, a reconciler or a service account".into()),
    };
    Ok(SpiffeId { mesh_id: mesh_id.into(), role })
}

/// Parses a number, and accepts only the spelling that `Display` produces.
fn canonical_number(text: &str) -> Result<u64, String> {
    match text.parse::<u64>() {
        Ok(number) if number.to_string() == text => Ok(number),
        _ => Err("not an epoch".into()),
    }
}

fn check_name(name: &str) -> Result<(), String> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    if name.is_empty() || name.len() > MAX_NAME || !name.bytes().all(plain) || name.starts_with('.') {
        return Err(format!("invalid name {name:?}: use 1 to {MAX_NAME} letters, digits, '.', '-' or '_'"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_survive_the_way_through_text() {
        for id in [
            SpiffeId::node("0123456789abcdef", &"node-1.example".into()).unwrap(),
            SpiffeId::leader("m", &"n".into(), u64::MAX).unwrap(),
            SpiffeId::workload("m", &Account::new("shop", "cart.v1")).unwrap(),
        ] {
            assert_eq!(SpiffeId::parse(&id.to_string()).unwrap(), id);
        }
    }

    #[test]
    fn other_uris_are_refused() {
        for uri in [
            "",
            "https://m/node/n",
            "spiffe://m",
            "spiffe://m/node",
            "spiffe://m/node/",
            "spiffe://m/node/a/b",
            "spiffe:///node/a",
            "spiffe://m/node/a/",
            "spiffe://m/node/../x",
            "spiffe://m/node/a%2fb",
            "spiffe://m/leader/a",
            "spiffe://m/leader/a/01",
            "spiffe://m/leader/a/+1",
            "spiffe://m/leader/a/1/2",
            "spiffe://m/workload/a",
            "spiffe://m/ns/shop",
            "spiffe://m/ns/shop/sa/",
            "spiffe://m/ns/shop/sa/a/b",
        ] {
            assert!(SpiffeId::parse(uri).is_err(), "{uri}");
        }
    }
}
