//! Translates ClusterTrustBundle, whose `v1` and `v1beta1` have the same fields.

use meshgate_core::intent::TrustBundle;

use super::check::Checker;
use super::secret;
use crate::types::internal_structs;

internal_structs! {
    struct ClusterTrustBundle {
        spec: ClusterTrustBundleSpec,
    }

    struct ClusterTrustBundleSpec {
        /// It is not used, because a reference names a bundle and never its signer.
        signer_name: String,
        trust_bundle: String,
    }
}

pub(super) fn bundle(object: ClusterTrustBundle, check: &mut Checker) -> Option<TrustBundle> {
    let certificates = secret::bundle("spec.trustBundle", object.spec.trust_bundle.as_bytes(), check)?;
    Some(TrustBundle { certificates, revocations: Vec::new() })
}
