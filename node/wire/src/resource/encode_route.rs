//! Encodes routes.

use meshgate_core::resource::Route;
use meshgate_core::snapshot::{
    Attachment, Backend, BackendTarget, HttpMatch, PathMatch, Retry, RouteHost, RpcMatch, Rule, SameSite,
    SessionCookie, SessionPersistence, StringMatch, ValueMatch,
};
use meshgate_proto::snapshot as pb;

use super::encode::host;
use super::filter::encode::filter;
use super::value::{nanos, service_ref_to_proto};
use crate::commit::key_to_proto;

pub(super) fn route_message(route: &Route) -> pb::Route {
    pb::Route {
        needs: route.needs.clone(),
        generation: route.generation,
        created: route.created,
        attachments: route.attachments.iter().map(attachment).collect(),
        rules: route.rules.iter().map(rule).collect(),
        policies: route.policies.iter().map(super::route_policy::encode::binding).collect(),
    }
}

fn attachment(attachment: &Attachment) -> pb::Attachment {
    pb::Attachment {
        gateway: Some(key_to_proto(&attachment.gateway)),
        listener: attachment.listener.clone(),
        hosts: attachment.hosts.iter().map(route_host).collect(),
    }
}

fn route_host(route_host: &RouteHost) -> pb::RouteHost {
    let declared = (route_host.declared != route_host.served).then(|| host(&route_host.declared));
    pb::RouteHost { served: Some(host(&route_host.served)), declared }
}

fn rule(rule: &Rule) -> pb::Rule {
    pb::Rule {
        name: rule.name.clone(),
        matches: rule.matches.iter().map(http_match).collect(),
        host: rule.host.as_ref().map(host),
        filters: rule.filters.iter().filter(|one| !one.is_optional()).map(filter).collect(),
        optional_filters: rule.filters.iter().filter(|one| one.is_optional()).map(filter).collect(),
        backends: rule.backends.iter().map(backend).collect(),
        request_timeout_ns: rule.timeouts.request.map(nanos),
        backend_request_timeout_ns: rule.timeouts.backend_request.map(nanos),
        broken: rule.broken,
        idle_timeout_ns: rule.timeouts.idle.map(nanos),
        send_timeout_ns: rule.timeouts.send.map(nanos),
        retry: rule.retry.as_ref().map(retry),
        session: rule.session.as_ref().map(session),
    }
}

fn session(session: &SessionPersistence) -> pb::SessionPersistence {
    let cookie = |cookie: &SessionCookie| {
        let same_site = match cookie.same_site {
            SameSite::Lax => pb::SameSite::Lax,
            SameSite::Strict => pb::SameSite::Strict,
            SameSite::None => pb::SameSite::None,
        };
        pb::SessionCookie {
            path: cookie.path.clone(),
            permanent: cookie.permanent,
            same_site: same_site.into(),
            secure: cookie.secure,
            domain: cookie.domain.clone(),
        }
    };
    pb::SessionPersistence {
        name: session.name.clone(),
        cookie: session.cookie.as_ref().map(cookie),
        absolute_timeout_ns: session.absolute_timeout.map(nanos),
        idle_timeout_ns: session.idle_timeout.map(nanos),
    }
}

fn retry(retry: &Retry) -> pb::Retry {
    pb::Retry {
        codes: retry.codes.iter().copied().map(u32::from).collect(),
        attempts: retry.attempts,
        backoff_ns: retry.backoff.map(nanos),
    }
}

fn http_match(matcher: &HttpMatch) -> pb::HttpMatch {
    use pb::path_match::Path;
    let path = match &matcher.path {
        PathMatch::Exact(path) => Path::Exact(path.clone()),
        PathMatch::Prefix(path) | PathMatch::TextPrefix(path) => Path::Prefix(path.clone()),
        PathMatch::Regex(regex) => Path::Regex(regex.clone()),
        PathMatch::RegexPrefix(regex) => Path::RegexPrefix(regex.clone()),
        PathMatch::Rpc(rpc) => Path::Rpc(rpc_match(rpc)),
    };
    pb::HttpMatch {
        path: Some(pb::PathMatch {
            path: Some(path),
            within_segment: matches!(matcher.path, PathMatch::TextPrefix(_)),
        }),
        method: matcher.method.clone(),
        headers: matcher.headers.iter().map(value_match).collect(),
        query: matcher.query.iter().map(value_match).collect(),
    }
}

fn rpc_match(rpc: &RpcMatch) -> pb::RpcMatch {
    use pb::name_match::Name;
    let name = |name: &StringMatch| match name {
        StringMatch::Exact(name) => pb::NameMatch { name: Some(Name::Exact(name.clone())) },
        StringMatch::Regex(regex) => pb::NameMatch { name: Some(Name::Regex(regex.clone())) },
    };
    pb::RpcMatch { service: rpc.service.as_ref().map(name), method: rpc.method.as_ref().map(name) }
}

fn value_match(matcher: &ValueMatch) -> pb::ValueMatch {
    use pb::value_match::Value;
    let value = match &matcher.value {
        StringMatch::Exact(value) => Value::Exact(value.clone()),
        StringMatch::Regex(regex) => Value::Regex(regex.clone()),
    };
    pb::ValueMatch { name: matcher.name.clone(), value: Some(value) }
}

fn backend(backend: &Backend) -> pb::Backend {
    use pb::backend::Target;
    let target = match &backend.target {
        BackendTarget::Service { service, port } => Target::Service(service_ref_to_proto(service, *port)),
        BackendTarget::External(target) => Target::External(super::external::encode(target)),
        BackendTarget::Invalid { reason } => Target::Invalid(reason.clone()),
    };
    pb::Backend { target: Some(target), weight: backend.weight, filters: backend.filters.iter().map(filter).collect() }
}
