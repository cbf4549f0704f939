//! Aliases and stand-ins that keep the public paths of earlier releases compiling. New code does not use them, and
//! `.ci/api` fails without them.

#![allow(missing_docs)]

use std::collections::BTreeMap;

use bytes::Bytes;
use meshgate_core::snapshot::{ExtendedResource, Key, Kind, Resource};

use crate::resource::append_needs;
use crate::{Commit, DecodeError, LeafChange, decode_resource, encode_resource};
pub use crate::{HeaderSigner as HeadSigner, SignedHeader as SignedHead};

pub mod answers {
    pub use crate::admin_messages::{explain, is_meant, parent, route};
}

pub fn encode(resource: &Resource) -> Bytes {
    encode_resource(&resource.to_current())
}

pub fn encode_extended(resource: &ExtendedResource) -> Bytes {
    let bytes = encode_resource(&resource.to_current());
    match (&**resource.resource(), resource.extensions()) {
        (Resource::Route(_) | Resource::RoutePolicy(_) | Resource::AuthorizationPolicy(_), _) | (_, None) => bytes,
        // The current types of the other kinds have no needs, and a reader must still check them.
        (_, Some(extensions)) => {
            let mut bytes = bytes.to_vec();
            append_needs(&mut bytes, extensions.needs.iter().copied().collect());
            bytes.into()
        }
    }
}

pub fn decode(kind: Kind, value: &Bytes) -> Result<Resource, DecodeError> {
    decode_extended(kind, value).map(ExtendedResource::without_extensions)
}

pub fn decode_extended(kind: Kind, value: &Bytes) -> Result<ExtendedResource, DecodeError> {
    Ok(decode_resource(kind, value)?.to_released())
}

impl Commit {
    /// Combines this commit with the one that follows it.
    #[must_use]
    pub fn merge(self, next: Commit) -> Commit {
        let mut changes: BTreeMap<Key, Option<Bytes>> = BTreeMap::new();
        for change in self.changes.into_iter().chain(next.changes) {
            changes.insert(change.key, change.value);
        }
        let changes = changes.into_iter().map(|(key, value)| LeafChange { key, value }).collect();
        Commit { head: next.head, base: self.base, changes }
    }
}
