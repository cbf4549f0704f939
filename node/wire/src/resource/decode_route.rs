//! Decodes routes. An unknown filter or rewrite marks its rule as broken, because ignoring a policy would fail open.

use std::time::Duration;

use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{
    Attachment, Backend, BackendTarget, BasicAuth, ClientLimits, ClientRanges, Cors, ExternalAuth, Filter,
    HeaderModifier, HttpMatch, Mirror, Passwords, PathMatch, PathRewrite, Redirect, Retry, Rewrite, Route, RouteHost,
    RpcMatch, Rule, SameSite, SessionCookie, SessionPersistence, StringMatch, Timeouts, ValueMatch,
};
use meshgate_proto::snapshot as pb;

use super::decode::{Decoded, all, host, key, malformed, port};

pub(super) fn route(message: pb::Route) -> Decoded<Route> {
    Ok(Route {
        generation: message.generation,
        created: message.created,
        attachments: all(message.attachments, attachment)?,
        rules: all(message.rules, rule)?,
        needs: message.needs,
    })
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
    let (filters, unknown) = filters(message.filters)?;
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

fn status(number: u32) -> Decoded<u16> {
    u16::try_from(number).map_err(|_| malformed("a status is out of range"))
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

/// The known filters, and whether any filter is unknown.
fn filters(messages: Vec<pb::Filter>) -> Decoded<(Vec<Filter>, bool)> {
    use pb::filter::Filter as Kind;
    let mut known = Vec::with_capacity(messages.len());
    let mut unknown = false;
    for message in messages {
        match message.filter {
            Some(Kind::RequestHeaders(modifier)) => known.push(Filter::RequestHeaders(header_modifier(modifier))),
            Some(Kind::ResponseHeaders(modifier)) => known.push(Filter::ResponseHeaders(header_modifier(modifier))),
            Some(Kind::Redirect(to)) => known.push(Filter::Redirect(redirect(to, &mut unknown)?)),
            Some(Kind::Rewrite(to)) => {
                let path = to.path.and_then(|path| path_rewrite(path, &mut unknown));
                known.push(Filter::Rewrite(Rewrite { hostname: to.hostname, path }));
            }
            Some(Kind::Mirror(to)) => known.push(Filter::Mirror(mirror(to)?)),
            Some(Kind::Cors(policy)) => known.push(Filter::Cors(cors(policy))),
            Some(Kind::Clients(clients)) => known.push(Filter::Clients(client_ranges(&clients)?)),
            Some(Kind::BasicAuth(auth)) => {
                let users = Passwords::Sealed(auth.users.to_vec());
                known.push(Filter::BasicAuth(BasicAuth { realm: auth.realm, users }));
            }
            Some(Kind::Limits(limits)) => known.push(Filter::Limits(client_limits(&limits)?)),
            Some(Kind::ExternalAuth(auth)) => known.push(Filter::ExternalAuth(external_auth(auth)?)),
            Some(Kind::BodySize(most)) => known.push(Filter::BodySize(most)),
            None => unknown = true,
        }
    }
    Ok((known, unknown))
}

fn client_ranges(message: &pb::ClientRanges) -> Decoded<ClientRanges> {
    Ok(ClientRanges { allow: ranges(&message.allow)?, deny: ranges(&message.deny)? })
}

fn external_auth(message: pb::ExternalAuth) -> Decoded<ExternalAuth> {
    use pb::auth_target::Target;
    let target = |message: pb::AuthTarget| match message.target {
        Some(Target::Service(service)) => service_ref(service),
        Some(Target::Invalid(reason)) => Ok(BackendTarget::Invalid { reason }),
        None => Ok(unknown_target()),
    };
    Ok(ExternalAuth {
        target: message.target.map(target).transpose()?,
        host: message.host,
        path: message.path,
        method: message.method,
        headers: message.headers,
        sign_in: message.sign_in,
    })
}

fn client_limits(message: &pb::ClientLimits) -> Decoded<ClientLimits> {
    Ok(ClientLimits {
        per_second: message.per_second,
        per_minute: message.per_minute,
        burst: message.burst,
        concurrent: message.concurrent,
        exempt: ranges(&message.exempt)?,
    })
}

fn ranges(texts: &[String]) -> Decoded<Vec<Cidr>> {
    texts.iter().map(|text| text.parse().map_err(|_| malformed("a CIDR range is invalid"))).collect()
}

fn header_modifier(message: pb::HeaderModifier) -> HeaderModifier {
    let headers = |list: Vec<pb::Header>| list.into_iter().map(|header| (header.name, header.value)).collect();
    HeaderModifier { set: headers(message.set), add: headers(message.add), remove: message.remove }
}

fn mirror(message: pb::Mirror) -> Decoded<Mirror> {
    use pb::mirror::Target;
    let target = match message.target {
        Some(Target::Service(service)) => service_ref(service)?,
        Some(Target::Invalid(reason)) => BackendTarget::Invalid { reason },
        None => unknown_target(),
    };
    Ok(Mirror { target, denominator: message.denominator, numerator: message.numerator })
}

fn cors(message: pb::Cors) -> Cors {
    Cors {
        allow_origins: message.allow_origins,
        allow_credentials: message.allow_credentials,
        allow_methods: message.allow_methods,
        allow_headers: message.allow_headers,
        expose_headers: message.expose_headers,
        max_age: message.max_age,
    }
}

fn redirect(message: pb::Redirect, unknown: &mut bool) -> Decoded<Redirect> {
    Ok(Redirect {
        scheme: message.scheme,
        hostname: message.hostname,
        path: message.path.and_then(|path| path_rewrite(path, unknown)),
        port: message.port.map(port).transpose()?,
        status: status(message.status)?,
        location: message.location,
        unless_tls: message.unless_tls,
    })
}

/// Sets `unknown` for a kind of rewrite that is not known.
fn path_rewrite(message: pb::PathRewrite, unknown: &mut bool) -> Option<PathRewrite> {
    use pb::path_rewrite::Rewrite;
    *unknown |= message.rewrite.is_none();
    Some(match message.rewrite? {
        Rewrite::Full(path) => PathRewrite::Full(path),
        Rewrite::Prefix(prefix) => PathRewrite::Prefix(prefix),
        Rewrite::Template(template) => PathRewrite::Template(template),
    })
}

/// The backend, and whether it has filters that are not known.
fn backend(message: pb::Backend) -> Decoded<(Backend, bool)> {
    use pb::backend::Target;
    let target = match message.target {
        Some(Target::Service(service)) => service_ref(service)?,
        Some(Target::Invalid(reason)) => BackendTarget::Invalid { reason },
        None => unknown_target(),
    };
    let (filters, unknown) = filters(message.filters)?;
    Ok((Backend { target, weight: message.weight, filters }, unknown))
}

fn service_ref(message: pb::ServiceRef) -> Decoded<BackendTarget> {
    Ok(BackendTarget::Service { service: key(message.service)?, port: port(message.port)? })
}

fn unknown_target() -> BackendTarget {
    BackendTarget::Invalid { reason: "UnknownKind".to_owned() }
}
