//! Encrypts basic-auth password files before they are published, because snapshots are stored on disk.

use meshgate_core::snapshot::{Filter, Key, Passwords, Resource, Rule};
use meshgate_identity::Seal;

/// Encrypts all password files in `resources`. Without a `seal` they are emptied, so that no user is admitted.
pub(super) fn seal(resources: &mut [(Key, Option<Resource>)], seal: Option<&Seal>) {
    let routes = resources.iter_mut().filter_map(|(_, resource)| match resource {
        Some(Resource::Route(route)) => Some(route),
        _ => None,
    });
    for filter in routes.flat_map(|route| &mut route.rules).flat_map(|Rule { filters, .. }| filters) {
        if let Filter::BasicAuth(auth) = filter
            && let Passwords::Plain(file) = &mut auth.users
        {
            let sealed = seal.and_then(|seal| seal.seal("", std::mem::take(file)));
            auth.users = Passwords::Sealed(sealed.unwrap_or_default());
        }
    }
}
