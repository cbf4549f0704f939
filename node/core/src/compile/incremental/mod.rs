//! Drives compilation: decides what a change affects, and recompiles only that.

pub(crate) mod compiler;
pub(crate) mod dirty;
pub(crate) mod rejections;
