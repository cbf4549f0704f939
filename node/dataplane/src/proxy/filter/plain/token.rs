//! Admits a request that stays bytes by a token that this thread has verified before.

use std::sync::Arc;

use meshgate_core::credential::{Reserved, Withheld};
use meshgate_core::snapshot::{ClaimRule, Jwt};

use super::PlainSteps;
use crate::proxy::filter::jwt;

impl PlainSteps<'_> {
    /// Records whether the pod gets the token. Returns `None` if the client has sent an identity header, which the long
    /// path removes and counts, or if an earlier filter has accepted a token.
    pub(super) fn reserve(&mut self, reserved: Reserved<'_>) -> Option<()> {
        let is_forged = |name| self.request.encoded().has_field(name);
        if self.token.is_some() || reserved.identity_headers().any(is_forged) {
            return None;
        }
        let mut withheld = Withheld::default();
        withheld.add(reserved, &mut self.parts);
        self.removes_authorization |= !withheld.is_empty();
        Some(())
    }

    /// Returns `None` unless the token is known and has the required claims. It follows the filter's [`Self::reserve`].
    pub(super) fn authenticate(&mut self, filter: &Arc<Jwt>, token: &[u8], rules: &[ClaimRule]) -> Option<()> {
        let verified = jwt::cached(filter, token, self.local, self.view).filter(|token| token.satisfies(rules))?;
        self.token = Some(verified);
        Some(())
    }
}
