//! Keeps programs that were written for 0.1.0 compiling. `.ci/api` fails without this.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::{EpochSigner, KeyStore, MeshVerifier, Trust, Workloads};

// These types were unwind safe in 0.1.0. Their locks no longer poison, so the compiler does not infer it.
impl RefUnwindSafe for EpochSigner {}
impl UnwindSafe for EpochSigner {}
impl RefUnwindSafe for KeyStore {}
impl UnwindSafe for KeyStore {}
impl RefUnwindSafe for MeshVerifier {}
impl UnwindSafe for MeshVerifier {}
impl RefUnwindSafe for Trust {}
impl UnwindSafe for Trust {}
impl RefUnwindSafe for Workloads {}
impl UnwindSafe for Workloads {}
