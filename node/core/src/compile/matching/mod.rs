//! Building blocks for matching: hostnames, regexes, and conflicts between routes.

pub(crate) mod candidate;
pub(crate) mod conflicts;
pub(crate) mod hosts;
pub(crate) mod regexes;
