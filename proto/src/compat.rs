//! Keeps programs that were written for 0.1.0 compiling. `.ci/api` fails without this.

use std::hash::{Hash, Hasher};

use prost::Message as _;

use crate::{admin, snapshot};

/// prost does not derive these traits for a type that contains repeated messages. None of the types contains a float
/// or a map, so equal values have equal encodings.
macro_rules! eq_and_hash {
    ($encode:ident: $($name:ty),+) => {$(
        impl Eq for $name {}

        impl Hash for $name {
            fn hash<H: Hasher>(&self, state: &mut H) {
                let mut bytes = Vec::new();
                self.$encode(&mut bytes);
                bytes.hash(state);
            }
        }
    )+};
}

eq_and_hash!(encode_raw: admin::Route, admin::Tried);
eq_and_hash!(encode_raw: snapshot::AuthTarget, snapshot::ExternalAuth, snapshot::Mirror, snapshot::Parameters);
eq_and_hash!(encode: snapshot::auth_target::Target, snapshot::backend::Target, snapshot::mirror::Target);
