//! What the reconciler does only because of released versions. See `docs/design/compatibility.md`.

pub(crate) mod class_defaults;
pub(crate) mod rollback;
