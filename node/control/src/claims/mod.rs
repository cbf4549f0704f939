//! Publishes a pod at the addresses that its node claims for it, until the kubelet has published its own.
//! `docs/design/ambient-start.md` has the rules.

mod cluster_ips;
mod inbox;
mod ledger;
mod owners;
mod plan;
mod published;
#[cfg(test)]
mod tests;
mod uncaptured;

pub(crate) use inbox::Inbox;
pub use inbox::Progress;
pub(crate) use ledger::Ledger;
pub(crate) use plan::ClusterRanges;
pub use published::Harmless;
