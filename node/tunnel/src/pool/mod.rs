//! The outgoing connections to peers: dialling them, and choosing one for a stream.

pub(crate) mod class;
pub(crate) mod dialler;
pub(crate) mod peers;
pub(crate) mod retire;
pub(crate) mod schedule;
pub(crate) mod shard;
