//! Predicts where a request goes if its backend has no endpoint, and finds the standbys that no rule has.

use std::collections::BTreeMap;

use super::backend_paths::Placement;
use super::unprotected::{Bypass, BypassKind};
use crate::local_reply::{LocalReply, NO_ENDPOINTS, TIMEOUT, WAIT_EXPIRED};
use crate::object::{ObjectKind, ObjectRef};
use crate::snapshot::{Backend, Key};
use crate::table::{Action, Table, duration_text};

/// The result of a request at a backend.
pub(super) type BackendResult<'t> = (&'t Backend, Result<(), LocalReply>);

/// The result of a request after it has moved to the first standby with endpoints, if its own backend has none.
pub(super) fn after_move(own: Result<(), LocalReply>, standbys: &[BackendResult<'_>]) -> Result<(), LocalReply> {
    let lacks_endpoints =
        |result: &Result<(), LocalReply>| result.as_ref().is_err_and(|it| it.reason == NO_ENDPOINTS.reason);
    let moved = standbys.iter().map(|(_, result)| result).find(|result| !lacks_endpoints(result));
    moved.filter(|_| lacks_endpoints(&own)).cloned().unwrap_or(own)
}

impl Table {
    /// How and when a request that waits for a backend's endpoints gives up. `None` if it does not wait.
    pub(super) fn end_of_wait(&self, action: &Action, backend: &Backend) -> Option<(LocalReply, String)> {
        let (service, ..) = self.resolve(backend)?;
        let wait = self.endpoint_wait(service)?;
        let timeout = action.timeouts().request.filter(|timeout| !timeout.is_zero() && *timeout < wait);
        let (reply, wait) = (timeout.map_or(WAIT_EXPIRED, |_| TIMEOUT), duration_text(timeout.unwrap_or(wait)));
        let state = self.sleep_state(service).map_or("has no endpoint now".to_owned(), |state| format!("is {state}"));
        Some((reply, format!("if {}, which {state}, has no ready pod within {wait}", backend.target.reference())))
    }
}

/// One finding for each entry of `backend.standby` that names a backend in none of the rules to which it applies.
pub(super) fn unknown_standbys(placements: &[Placement<'_>]) -> Vec<Bypass> {
    let mut entries: BTreeMap<(&Key, usize), (String, bool)> = BTreeMap::new();
    for action in placements.iter().map(Placement::action) {
        let Some(settings) = action.settings() else { continue };
        let Some((named, policy)) = settings.standby.as_ref().zip(settings.source("backend.standby")) else { continue };
        for (index, standby) in named.iter().enumerate() {
            let (_, is_known) = entries.entry((policy, index)).or_insert_with(|| (standby.to_string(), false));
            *is_known |= action.standby(standby).is_some() && action.backends.iter().any(|it| it.weight > 0);
        }
    }
    let unknown = entries.into_iter().filter(|(_, (_, is_known))| !is_known);
    let finding = |((policy, index), (standby, _)): ((&Key, usize), (String, bool))| Bypass {
        kind: BypassKind::UnknownStandby,
        object: ObjectRef::from_key(ObjectKind::RoutePolicy, policy),
        field: format!("spec.backend.standby[{index}]"),
        message: format!(
            "no rule that the policy covers has {standby} as a valid backend with weight 0 beside a backend with \
             a higher weight, so no request moves there"
        ),
    };
    unknown.map(finding).collect()
}
