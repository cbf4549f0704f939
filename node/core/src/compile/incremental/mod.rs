//! Drives compilation: decides what a change affects, and recompiles only that.

mod children;
pub(crate) mod compiler;
pub(crate) mod dirty;
mod dirty_imports;
mod dirty_policies;
pub(crate) mod rejections;
mod selectors;
