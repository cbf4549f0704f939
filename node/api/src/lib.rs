//! Translates Kubernetes objects into [`meshgate_core::intent`].
//!
//! [`types`] defines the Gateway API and meshgate resources, [`source`] reads and watches a directory of manifests, and
//! [`mod@translate`] applies defaults and validates every field. Translation keeps Kubernetes types out of the core.

#![deny(unreachable_pub)]

pub mod source;
pub mod translate;
pub mod types;

pub use source::{Batch, Directory, PrivateKeyChange, SourceError, load_directory};
#[cfg(target_os = "linux")]
pub use source::{Changes, Waker, Watcher};
pub use translate::duration::parse as parse_duration;
pub use translate::spelling::nearest as nearest_name;
pub use translate::{PrivateKey, Translated, translate};
