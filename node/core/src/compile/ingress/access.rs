//! Builds the authentication filters of an Ingress, and decides how its access checks combine on each path.

use super::external_auth;
use crate::compile::codes;
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::members::IngressEntry;
use crate::compile::objects::grants::may_use;
use crate::compile::objects::passwords;
use crate::compile::world::World;
use crate::htpasswd;
use crate::intent::{BasicAuthOptions, IngressOptions};
use crate::object::{Finding, ObjectKind, ObjectRef};
use crate::snapshot::rules::Statement;
use crate::snapshot::{BasicAuth, ClientRanges, Filter, Passwords, PathMatch};

/// The default of `no-auth-locations`.
pub(super) const ACME_CHALLENGE: &str = "/.well-known/acme-challenge";

/// The default of nginx's `client_max_body_size`.
const NGINX_BODY_SIZE: u64 = 1 << 20;

/// Builds the authentication filters. `Err` means that no client can authenticate.
pub(super) fn authentication(
    world: &World,
    class: &ClassState,
    entry: IngressEntry<'_>,
    findings: &mut Vec<Finding>,
) -> Result<Vec<Filter>, ()> {
    let passwords = passwords(world, entry, findings);
    let external = external_auth::filter(world, class, entry, findings);
    Ok(passwords?.into_iter().chain(external?).collect())
}

/// Builds the basic authentication filter. Returns `Err` if its Secret is missing or not permitted.
fn passwords(
    world: &World,
    (meta, ingress): IngressEntry<'_>,
    findings: &mut Vec<Finding>,
) -> Result<Option<Filter>, ()> {
    let Some(BasicAuthOptions { secret, is_map, realm }) = &ingress.options.passwords else { return Ok(None) };
    let field = "metadata.annotations[\"nginx.ingress.kubernetes.io/auth-secret\"]";
    let own = &*meta.object.namespace;
    let (namespace, name) = (secret.namespace.as_deref().unwrap_or(own), secret.name.as_str());
    let may = may_use(&world.objects, &meta.object, (ObjectKind::Secret, namespace, name));
    let has_form = |users: &&Passwords| match users {
        Passwords::Plain(file) => file.starts_with(htpasswd::FROM_MAP) == *is_map,
        Passwords::Sealed(_) => true,
    };
    let Some(users) = world.objects.passwords(namespace, name).filter(has_form).filter(|_| may.is_ok()) else {
        let lacks = match is_map {
            false => "htpasswd file under the key auth",
            true => "keys that are users with a password hash as their value",
        };
        let why = may.err().unwrap_or_else(|| format!("Secret {namespace}/{name} does not exist, or has no {lacks}"));
        let message = format!("{why}; requests to this Ingress get 500");
        findings.push(codes::PASSWORDS_NOT_FOUND.at(&meta.object, field, message));
        return Err(());
    };
    if let Passwords::Plain(file) = users {
        let secret = ObjectRef::new(ObjectKind::Secret, namespace, name);
        findings.extend(passwords::findings(&meta.object, field, &secret, file));
    }
    Ok(Some(Filter::BasicAuth(BasicAuth { realm: realm.clone(), users: users.clone(), any_of: None })))
}

/// Adapts the access filters among a rule's filters to its path and to `satisfy`.
pub(super) fn on_path(options: &IngressOptions, path: &PathMatch, mut filters: Vec<Filter>) -> Vec<Filter> {
    if options.access.has_invalid_body_size && !filters.iter().any(|filter| matches!(filter, Filter::BodySize(_))) {
        filters.push(Filter::BodySize(NGINX_BODY_SIZE));
    }
    let authenticates = |filter: &Filter| matches!(filter, Filter::BasicAuth(_) | Filter::ExternalAuth(_));
    if !filters.iter().any(authenticates) {
        return filters;
    }
    // A rewrite could lead from an exempt path to any other path of the backend.
    let rewrites = filters.iter().any(Filter::rewrites_path);
    let by_snippet = options.location_snippet.iter().any(Statement::rewrites);
    let rewrites = rewrites || by_snippet || options.variable_rules.rewrite_target.is_some();
    let is_exempt = match &options.access.exempt {
        Some(starts) => starts.iter().any(|start| stays_below(path, start)),
        None => stays_below(path, ACME_CHALLENGE),
    };
    if is_exempt && !rewrites {
        filters.retain(|filter| !authenticates(filter));
    } else if options.access.satisfy_any {
        satisfy_any(&mut filters);
    }
    filters
}

/// Whether a path is declared with this beginning, and matches nothing else.
pub(super) fn stays_below(path: &PathMatch, start: &str) -> bool {
    match path {
        PathMatch::Exact(text) | PathMatch::Prefix(text) | PathMatch::TextPrefix(text) => text.starts_with(start),
        PathMatch::RegexPrefix(text) => {
            text.strip_prefix(start).is_some_and(|rest| !rest.contains('|') && !rest.starts_with(['?', '*', '{']))
        }
        PathMatch::Regex(_) | PathMatch::Rpc(_) => false,
    }
}

/// Moves the allow list into the authentication filters. A peer that does not know `any_of` then requires
/// authentication from everyone, which admits no more clients.
fn satisfy_any(filters: &mut Vec<Filter>) {
    let allowed = filters.iter_mut().find_map(|filter| match filter {
        Filter::Clients(ranges) if !ranges.allow.is_empty() => Some(std::mem::take(&mut ranges.allow)),
        _ => None,
    });
    let allowed = allowed.unwrap_or_default();
    filters.retain(|filter| *filter != Filter::Clients(ClientRanges::default()));
    for filter in filters {
        match filter {
            Filter::BasicAuth(auth) => auth.any_of = Some(allowed.clone()),
            Filter::ExternalAuth(auth) => auth.options.any_of = Some(allowed.clone()),
            _ => {}
        }
    }
}
