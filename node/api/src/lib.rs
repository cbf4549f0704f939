//! Translates Kubernetes objects into [`meshgate_core::object`].
//!
//! [`types`] defines the Gateway API and meshgate resources, [`manifests`] reads and watches a directory of manifests, and
//! [`translation`] applies defaults and validates every field. Translation keeps Kubernetes types out of the core.

#![deny(unreachable_pub)]

mod compat;
pub mod manifests;
pub mod translation;
pub mod types;

#[doc(hidden)]
pub use compat::source::{Batch, Directory, PrivateKeyChange, SourceError, load_directory};
#[doc(hidden)]
#[cfg(target_os = "linux")]
pub use compat::source::{Changes, Waker, Watcher};
#[doc(hidden)]
pub use compat::translate::{PrivateKey, Translated, translate};
#[doc(hidden)]
pub use compat::{source, translate};
pub use translation::duration::parse as parse_duration;
pub use translation::spelling::nearest as nearest_name;
