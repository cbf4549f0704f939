//! What policies permit on one connection, and which policy decides about each of its requests.

use std::sync::Arc;

use super::verdict::{Denial, PolicyVerdict};
use crate::snapshot::{InspectedRequest, Key, Kind, Readings, RequestMatch};

/// The decision about one request or connection. The default allows it, because no policy applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ruling {
    /// Why it is denied, if it is.
    pub denial: Option<Denial>,
    /// The policy whose rule matched. If none did, the first of those that admit only what they list.
    pub policy: Option<Arc<Key>>,
}

impl Ruling {
    pub(super) fn by(policy: &Arc<Key>, denial: Option<Denial>) -> Self {
        Ruling { denial, policy: Some(Arc::clone(policy)) }
    }

    /// # Errors
    /// The traffic is denied.
    #[inline]
    pub fn result(&self) -> Result<(), Denial> {
        self.denial.map_or(Ok(()), Err)
    }

    /// Whether a client's connection attempt must get no response, as the API of ClusterNetworkPolicy demands.
    pub fn is_silent_denial(&self) -> bool {
        self.denial.is_some() && self.policy.as_ref().is_some_and(|policy| policy.kind == Kind::CLUSTER_NETWORK_POLICY)
    }

    /// The decision about traffic that must also pass a later check, which is not made after a denial.
    #[must_use]
    pub fn followed_by(self, check: impl FnOnce() -> Ruling) -> Ruling {
        if self.denial.is_some() {
            return self;
        }
        let later = check();
        if later == Ruling::default() { self } else { later }
    }
}

impl From<Denial> for Ruling {
    fn from(denial: Denial) -> Self {
        Ruling { denial: Some(denial), policy: None }
    }
}

/// The result of evaluating policies for a connection. Cheap to clone. The default allows everything.
#[derive(Clone, Debug)]
pub struct Permission(Form);

#[derive(Clone, Debug)]
enum Form {
    Decided(Ruling),
    ByRequest(Arc<Cases>),
    /// One must allow it.
    Any(Arc<[Permission]>),
    /// Each must allow it.
    All(Arc<[Permission]>),
}

/// Decisions that depend on the request.
#[derive(Debug)]
pub(super) struct Cases {
    /// The first that matches decides. Those that deny come first.
    pub(super) requests: Vec<(Arc<RequestMatch>, Ruling)>,
    pub(super) other_requests: Ruling,
    /// For traffic that is not read as HTTP.
    pub(super) bytes: Ruling,
}

static DENIED: Ruling = Ruling { denial: Some(Denial::Authorization), policy: None };

impl Default for Permission {
    fn default() -> Self {
        Ruling::default().into()
    }
}

impl From<Ruling> for Permission {
    fn from(ruling: Ruling) -> Self {
        Permission(Form::Decided(ruling))
    }
}

impl Permission {
    pub(super) fn by_request(cases: Cases) -> Self {
        Permission(Form::ByRequest(Arc::new(cases)))
    }

    /// The union of permissions.
    pub(super) fn any(mut all: Vec<Permission>) -> Self {
        let is_denied = all.iter().all(|one| one.denial().is_some());
        match all.iter().position(|one| one.allows_all() || is_denied || all.len() == 1) {
            Some(at) => all.swap_remove(at),
            None => Permission(Form::Any(all.into())),
        }
    }

    /// Their intersection.
    pub(super) fn all(mut all: Vec<Permission>) -> Self {
        // `UnknownPod` does not close open connections, so it must not mask a denial that does.
        all.sort_by_key(|one| (one.allows_all(), one.denial().is_none(), one.denial() == Some(Denial::UnknownPod)));
        match all.first() {
            Some(first) if !first.depends_on_request() => all.swap_remove(0),
            _ => Permission(Form::All(all.into())),
        }
    }

    /// The same for HTTP requests only.
    pub(super) fn for_requests(&self) -> Self {
        Permission::by_request(Cases {
            requests: Vec::new(),
            other_requests: self.of_bytes().clone(),
            bytes: DENIED.clone(),
        })
    }

    /// Whether all traffic is allowed.
    pub fn allows_all(&self) -> bool {
        matches!(self.0, Form::Decided(Ruling { denial: None, .. }))
    }

    /// Why all traffic is denied, if it is.
    #[inline]
    pub fn denial(&self) -> Option<Denial> {
        if let Form::Decided(ruling) = &self.0 { ruling.denial } else { None }
    }

    /// Whether the traffic must be read as HTTP.
    #[inline]
    pub fn depends_on_request(&self) -> bool {
        !matches!(self.0, Form::Decided(_))
    }

    /// The conditions on requests, each with its decision.
    pub fn conditions(&self) -> Vec<(&RequestMatch, &Ruling)> {
        match &self.0 {
            Form::Decided(_) => Vec::new(),
            Form::ByRequest(cases) => cases.requests.iter().map(|(http, ruling)| (&**http, ruling)).collect(),
            Form::Any(all) | Form::All(all) => all.iter().flat_map(Permission::conditions).collect(),
        }
    }

    /// Whether the decision about a request can depend on its headers.
    pub fn reads_headers(&self) -> bool {
        match &self.0 {
            Form::Decided(_) => false,
            Form::ByRequest(cases) => cases.requests.iter().any(|(http, _)| http.reads_headers()),
            Form::Any(all) | Form::All(all) => all.iter().any(Permission::reads_headers),
        }
    }

    /// The decision about a request.
    pub fn of_request(&self, request: InspectedRequest<'_>) -> &Ruling {
        self.decide(Some(request))
    }

    /// The decision about traffic that is not read as HTTP.
    pub fn of_bytes(&self) -> &Ruling {
        self.decide(None)
    }

    fn decide(&self, request: Option<InspectedRequest<'_>>) -> &Ruling {
        match &self.0 {
            Form::Decided(ruling) => ruling,
            Form::ByRequest(cases) => request.map_or(&cases.bytes, |request| cases.of_request(request)),
            Form::Any(all) => {
                all.iter().map(|one| one.decide(request)).min_by_key(|it| it.denial.is_some()).unwrap_or(&DENIED)
            }
            Form::All(all) => {
                all.iter().map(|one| one.decide(request)).min_by_key(|it| it.denial.is_none()).unwrap_or(&DENIED)
            }
        }
    }

    /// The released form, which denies whatever it cannot describe.
    pub(super) fn released(&self) -> PolicyVerdict {
        let verdict = match &self.0 {
            Form::Decided(ruling) => Some(ruling.denial.map_or(PolicyVerdict::Allowed, PolicyVerdict::Denied)),
            Form::ByRequest(cases) => cases.released(),
            Form::Any(all) => all.iter().map(Permission::released).reduce(PolicyVerdict::or),
            Form::All(all) => all.iter().map(Permission::released).reduce(PolicyVerdict::and),
        };
        verdict.unwrap_or(PolicyVerdict::Denied(Denial::Authorization))
    }
}

impl Cases {
    fn of_request(&self, request: InspectedRequest<'_>) -> &Ruling {
        let which = |ruling: &Ruling| if ruling.denial.is_some() { Readings::Any } else { Readings::All };
        let found = self.requests.iter().find(|(http, ruling)| http.matches(request, which(ruling)));
        found.map_or(&self.other_requests, |(_, ruling)| ruling)
    }

    fn released(&self) -> Option<PolicyVerdict> {
        let listed = self.requests.iter().filter_map(|(http, _)| http.released().map(Arc::new));
        let allowed: Arc<[_]> = listed.chain(self.other_requests.denial.is_none().then(Arc::default)).collect();
        let denies = self.requests.iter().any(|(_, ruling)| ruling.denial.is_some());
        (!denies && !allowed.is_empty()).then_some(PolicyVerdict::Requests(allowed))
    }
}
