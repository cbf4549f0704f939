//! Aliases and stand-ins that keep the public paths of the first release compiling. New code does not use them, and
//! `.ci/api` fails without them.

#![allow(missing_docs)]

pub use crate::{HeaderSigner as HeadSigner, SignedHeader as SignedHead};

pub mod answers {
    pub use crate::admin_messages::{explain, is_meant, parent, route};
}
