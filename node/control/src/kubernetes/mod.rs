//! The API server as the source, and where who leads is decided.
//!
//! Only the process that leads watches ([`KubeSource`]); what it saw of users' objects is also
//! readable by those who write to the API server while they lead ([`ObjectsView`]).

pub mod addresses;
pub mod bootstrap;
mod cache;
pub mod client;
mod kinds;
pub mod lease;
mod nodes;
mod raw;
mod reader;
mod source;
pub mod status;
pub mod tokens;
mod view;
mod watch_request;
mod watermarks;

pub use reader::start;
pub use source::{KubeSource, Opened};
pub use view::{MANAGED_BY, ObjectsView, Seen};
