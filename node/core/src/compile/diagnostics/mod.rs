//! The compiler's reports to users: finding codes, statuses and conditions.

mod access;
pub mod code_groups;
pub mod codes;
pub(super) mod explanations;
mod node_sets;
pub(crate) mod reports;
pub(crate) mod status;
