//! Drives compilation: decides what a change affects, and recompiles only that.

mod children;
pub(crate) mod compiler;
pub(crate) mod dirty;
pub(crate) mod rejections;
