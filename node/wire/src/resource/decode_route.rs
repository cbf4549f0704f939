//! Decodes routes. An unknown filter or rewrite marks its rule as broken, because ignoring a policy would fail open.

use std::time::Duration;

use meshgate_core::resource::Route;
use meshgate_core::snapshot::{
    Attachment, Backend, BackendTarget, HttpMatch, PathMatch, Retry, RouteHost, RpcMatch, Rule, SameSite,
    SessionCookie, SessionPersistence, StringMatch, Timeouts, ValueMatch,
};
use meshgate_proto::snapshot as pb;

use super::decode::host;
use super::filter::decode::{filters, unknown_target};
use super::value::{Decoded, all, key, malformed, service_ref, status};

pub(super) fn route(message: pb::Route) -> Decoded<Route> {
    let mut route = Route::default();
    route.generation = message.generation;
    route.created = message.created;
    route.attachments = all(message.attachments, attachment)?;
    route.rules = all(message.rules, rule)?;
    route.needs = message.needs;
    route.policies = all(message.policies, super::route_policy::decode::binding)?;
    Ok(route)
}

fn attachment(message: pb::Attachment) -> Decoded<Attachment> {
    Ok(Attachment {
        gateway: key(message.gateway)?,
        listener: message.listener,
        hosts: all(message.hosts, route_host)?,
    })
}

fn route_host(message: pb::RouteHost) -> Decoded<RouteHost> {
    let served = host(message.served.unwrap_or_default())?;
    let declared = message.declared.map(host).transpose()?;
    Ok(RouteHost { declared: declared.unwrap_or_else(|| served.clone()), served })
}

fn rule(message: pb::Rule) -> Decoded<Rule> {
    let (optional, _) = filters(message.optional_filters)?;
    let (mut filters, unknown) = filters(message.filters)?;
    filters.extend(optional);
    let mut broken = message.broken || unknown;
    let mut backends = Vec::with_capacity(message.backends.len());
    for message in message.backends {
        let (backend, unknown) = backend(message)?;
        broken |= unknown;
        backends.push(backend);
    }
    Ok(Rule {
        name: message.name,
        matches: all(message.matches, http_match)?,
        host: message.host.map(host).transpose()?,
        filters,
        backends,
        timeouts: Timeouts {
            request: message.request_timeout_ns.map(Duration::from_nanos),
            backend_request: message.backend_request_timeout_ns.map(Duration::from_nanos),
            idle: message.idle_timeout_ns.map(Duration::from_nanos),
            send: message.send_timeout_ns.map(Duration::from_nanos),
        },
        retry: message.retry.map(retry).transpose()?,
        session: message.session.map(session),
        broken,
    })
}

fn session(message: pb::SessionPersistence) -> SessionPersistence {
    let cookie = |cookie: pb::SessionCookie| SessionCookie {
        same_site: match cookie.same_site() {
            pb::SameSite::Lax => SameSite::Lax,
            pb::SameSite::Strict => SameSite::Strict,
            pb::SameSite::None => SameSite::None,
        },
        path: cookie.path,
        permanent: cookie.permanent,
        secure: cookie.secure,
        domain: cookie.domain,
    };
    SessionPersistence {
        name: message.name,
        cookie: message.cookie.map(cookie),
        absolute_timeout: message.absolute_timeout_ns.map(Duration::from_nanos),
        idle_timeout: message.idle_timeout_ns.map(Duration::from_nanos),
    }
}

fn retry(message: pb::Retry) -> Decoded<Retry> {
    Ok(Retry {
        codes: all(message.codes, status)?,
        attempts: message.attempts,
        backoff: message.backoff_ns.map(Duration::from_nanos),
    })
}

fn http_match(message: pb::HttpMatch) -> Decoded<HttpMatch> {
    use pb::path_match::Path;
    let pb::PathMatch { path, within_segment } = message.path.unwrap_or_default();
    let path = match path {
        Some(Path::Exact(path)) => PathMatch::Exact(path),
        Some(Path::Prefix(text)) if within_segment => PathMatch::TextPrefix(text),
        Some(Path::Prefix(path)) => PathMatch::Prefix(path),
        Some(Path::Regex(regex)) => PathMatch::Regex(regex),
        Some(Path::RegexPrefix(regex)) => PathMatch::RegexPrefix(regex),
        Some(Path::Rpc(rpc)) => PathMatch::Rpc(Box::new(rpc_match(rpc)?)),
        None => return Err(malformed("unknown kind of path match")),
    };
    Ok(HttpMatch {
        path,
        method: message.method,
        headers: all(message.headers, value_match)?,
        query: all(message.query, value_match)?,
    })
}

fn rpc_match(message: pb::RpcMatch) -> Decoded<RpcMatch> {
    use pb::name_match::Name;
    let name = |message: pb::NameMatch| match message.name {
        Some(Name::Exact(name)) => Ok(StringMatch::Exact(name)),
        Some(Name::Regex(regex)) => Ok(StringMatch::Regex(regex)),
        None => Err(malformed("unknown kind of name match")),
    };
    Ok(RpcMatch { service: message.service.map(name).transpose()?, method: message.method.map(name).transpose()? })
}

fn value_match(message: pb::ValueMatch) -> Decoded<ValueMatch> {
    use pb::value_match::Value;
    let value = match message.value {
        Some(Value::Exact(value)) => StringMatch::Exact(value),
        Some(Value::Regex(regex)) => StringMatch::Regex(regex),
        None => return Err(malformed("unknown kind of value match")),
    };
    Ok(ValueMatch { name: message.name, value })
}

/// The backend, and whether it has filters that are not known.
fn backend(message: pb::Backend) -> Decoded<(Backend, bool)> {
    use pb::backend::Target;
    let target = match message.target {
        Some(Target::Service(service)) => service_ref(service)?,
        Some(Target::External(target)) => super::external::decode(target)?,
        Some(Target::Invalid(reason)) => BackendTarget::Invalid { reason },
        None => unknown_target(),
    };
    let (filters, unknown) = filters(message.filters)?;
    Ok((Backend { target, weight: message.weight, filters }, unknown))
}
