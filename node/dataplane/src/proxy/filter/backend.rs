//! Chooses the backend of a rule, between the rule's access filters and the backend's own filters.

use meshgate_core::balance::choose_backend;
use meshgate_core::session::SessionToken;
use meshgate_core::snapshot::{Backend, BackendTarget};
use meshgate_core::table::{Action, ServicePort, Table};

use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::logins::Logins;

/// The backend that serves a request.
#[derive(Clone, Copy)]
pub(crate) struct Choice<'t> {
    /// The backend.
    pub backend: &'t Backend,
    /// Its index among the rule's backends.
    pub index: usize,
    /// Where the request goes: to the backend's own target, or to the rule's fallback.
    pub target: &'t BackendTarget,
    /// The port with its endpoints; `None` for a host outside the cluster.
    pub port: Option<&'t ServicePort>,
}

/// Chooses a backend and resolves its Service.
pub(super) fn choose<'t>(
    table: &'t Table,
    action: &'t Action,
    client: (Option<&SessionToken>, &Logins),
) -> Result<Choice<'t>, LocalReply> {
    if action.broken {
        return Err(local_reply::RULE_BROKEN);
    }
    let Some((index, backend)) = pick(table, action, client) else { return Err(local_reply::NO_BACKEND) };
    let (index, backend) = table.instead_of_canary(action, backend).map_or((index, backend), |main| (0, main));
    let (target, port) = table.resolve_or_fallback(action, backend)?;
    Ok(Choice { backend, index, target, port })
}

/// The backend of the client's login or sticky session, or else one by weight.
fn pick<'t>(
    table: &Table,
    action: &'t Action,
    (session, logins): (Option<&SessionToken>, &Logins),
) -> Option<(usize, &'t Backend)> {
    let of_session = || session?.backend(&action.backends, table);
    if let Some(index) = logins.backend(&action.backends, table).or_else(of_session) {
        return Some((index, action.backends.get(index)?));
    }
    match action.backends.as_slice() {
        [only] if only.weight > 0 => Some((0, only)),
        several => {
            let index = choose_backend(several, rand::random())?;
            Some((index, several.get(index)?))
        }
    }
}
