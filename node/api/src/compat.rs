//! The public items of earlier releases that the programs no longer use. Each function converts, calls the current code
//! and converts back. See `docs/design/compatibility.md`.

#![allow(missing_docs)]
#![allow(clippy::needless_update, reason = "a new field must compile without a change to the conversions")]

pub(crate) mod authorization;
pub(crate) mod parameters;
pub mod source;
pub mod translate;
