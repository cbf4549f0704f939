//! The order of the filters of one Gateway, policy, rule or backend.

use crate::snapshot::Filter;

/// Filters that run together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    /// These come first, so that their response hooks run last and see every response.
    Entry,
    /// A CORS preflight carries no credentials, and so must come before the access filters.
    Preflight,
    /// Before the rule's own access filters, as in ingress-nginx, so that no password is requested without TLS.
    Redirect,
    /// The cheap checks come first.
    Access,
    /// These run once a backend is chosen.
    Transform,
}

/// A filter's group, and its rank there.
pub(crate) fn position(filter: &Filter) -> (Group, u8) {
    match filter {
        Filter::Compress(_) => (Group::Entry, 0),
        Filter::ResponseDefaults(_) => (Group::Entry, 1),
        Filter::Block(_) => (Group::Entry, 2),
        Filter::ErrorPages(_) => (Group::Preflight, 0),
        Filter::Cors(_) => (Group::Preflight, 1),
        Filter::Rules(_) => (Group::Redirect, 0),
        Filter::Redirect(_) => (Group::Redirect, 1),
        Filter::ClientCertificate(_) => (Group::Access, 0),
        Filter::Limits(_) => (Group::Access, 1),
        Filter::Clients(_) => (Group::Access, 2),
        // It also protects the authentication.
        Filter::RateLimit(limit) if !limit.key.needs_identity() => (Group::Access, 3),
        Filter::BodySize(_) => (Group::Access, 4),
        Filter::BasicAuth(_) => (Group::Access, 5),
        Filter::ApiKeys(_) => (Group::Access, 6),
        Filter::Jwt(_) => (Group::Access, 7),
        Filter::Oidc(_) => (Group::Access, 8),
        Filter::ExternalAuth(_) => (Group::Access, 9),
        Filter::RateLimit(_) => (Group::Access, 10),
        Filter::DirectResponse(_) => (Group::Access, 11),
        Filter::Balancing(_) => (Group::Transform, 0),
        Filter::Failover(_) => (Group::Transform, 1),
        Filter::ResponseRewrite(_) => (Group::Transform, 2),
        Filter::Fallback(_) => (Group::Transform, 3),
        Filter::RequestDefaults(_) => (Group::Transform, 4),
        Filter::RequestHeaders(_) => (Group::Transform, 5),
        Filter::Rewrite(_) => (Group::Transform, 6),
        Filter::Mirror(_) => (Group::Transform, 7),
        Filter::ResponseHeaders(_) => (Group::Transform, 8),
    }
}

/// The indexes of the filters of a group, in the order in which they run.
///
/// With `declared_order`, the redirects and request changes that precede an access filter join its group, which then
/// keeps the order of the list. A mirror does not join, because it must see no credential.
pub(super) fn select(filters: &[Filter], group: Group, declared_order: bool) -> Vec<usize> {
    // A body size is not declared in the list, but added by a policy.
    let is_declared_access =
        |filter: &Filter| position(filter).0 == Group::Access && !matches!(filter, Filter::BodySize(_));
    let last_access = filters.iter().rposition(|filter| declared_order && is_declared_access(filter));
    let place = |index: usize| match (&filters[index], position(&filters[index]), last_access) {
        (_, (Group::Access | Group::Redirect, _), Some(_)) => (Group::Access, 0),
        (Filter::RequestHeaders(_) | Filter::Rewrite(_), _, Some(last)) if index < last => (Group::Access, 0),
        (_, fixed, _) => fixed,
    };
    let mut selected: Vec<usize> = (0..filters.len()).filter(|index| place(*index).0 == group).collect();
    selected.sort_by_key(|index| place(*index));
    selected
}
