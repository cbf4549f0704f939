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

impl Choice<'_> {
    /// Whether the request goes to the rule's fallback.
    pub(crate) fn is_fallback(&self) -> bool {
        !std::ptr::eq(self.target, &self.backend.target)
    }
}

/// Resolves the Service of the backend that [`pick`] has returned.
pub(crate) fn resolve<'t>(
    table: &'t Table,
    action: &'t Action,
    picked: Option<usize>,
) -> Result<Choice<'t>, LocalReply> {
    if action.broken {
        return Err(local_reply::RULE_BROKEN);
    }
    let Some((index, backend)) = picked.and_then(|index| Some((index, action.backends.get(index)?))) else {
        return Err(local_reply::NO_BACKEND);
    };
    let (index, backend) = table.instead_of_canary(action, backend).map_or((index, backend), |main| (0, main));
    let (target, port) = table.resolve_or_fallback(action, backend)?;
    Ok(Choice { backend, index, target, port })
}

/// The index of the backend of the client's login or sticky session, or else of one by weight.
pub(crate) fn pick(
    table: &Table,
    action: &Action,
    (session, logins): (Option<&SessionToken>, &Logins),
) -> Option<usize> {
    let of_session = || session?.backend(&action.backends, table);
    logins.backend(&action.backends, table).or_else(of_session).or_else(|| match action.backends.as_slice() {
        [only] if only.weight > 0 => Some(0),
        several => choose_backend(several, rand::random()),
    })
}
