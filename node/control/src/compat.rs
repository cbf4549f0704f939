//! The released items that name the released types of objects. Each converts, calls the current code and converts
//! back. The programs use none of them. See `docs/design/compatibility.md`.

#![allow(missing_docs)]

pub(crate) mod kubernetes;
pub(crate) mod leader;
pub(crate) mod source;
pub(crate) mod status_store;
