//! Filters to messages and back. An unknown filter breaks its rule, because ignoring it could fail open.

use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::ClientCertificateCheck;
use meshgate_core::snapshot::{
    BackendTarget, BasicAuth, ClientLimits, ClientRanges, Cors, ExternalAuth, Filter, HeaderModifier, Mirror,
    PathRewrite, Redirect, Rewrite,
};
use meshgate_proto::snapshot as pb;

use super::auth as auth_options;
use super::client_certificate;
use super::{authentication, compat, external, route_policy, upstream};

pub(super) mod encode {
    use super::*;
    use crate::resource::traffic::encode as traffic;
    use crate::resource::value::{secret_to_proto, service_ref_to_proto};

    pub(in crate::resource) fn filter(filter: &Filter) -> pb::Filter {
        use pb::filter::Filter as Kind;
        let filter = match filter {
            Filter::Block(list) => Kind::Block(traffic::blocklist(list)),
            Filter::Compress(compression) => Kind::Compress(traffic::compression(compression)),
            Filter::ResponseDefaults(defaults) => Kind::ResponseDefaults(traffic::response_defaults(defaults)),
            Filter::RequestDefaults(set) => Kind::RequestDefaults(pb::RequestDefaults { set: traffic::headers(set) }),
            Filter::RequestHeaders(modifier) => Kind::RequestHeaders(header_modifier(modifier)),
            Filter::ResponseHeaders(modifier) => Kind::ResponseHeaders(header_modifier(modifier)),
            Filter::Redirect(to) => Kind::Redirect(redirect(to)),
            Filter::Rewrite(Rewrite { hostname, path }) => {
                Kind::Rewrite(pb::Rewrite { hostname: hostname.clone(), path: path.as_ref().map(path_rewrite) })
            }
            Filter::Mirror(to) => Kind::Mirror(mirror(to)),
            Filter::Rules(rules) => Kind::Rules(crate::resource::rules::encode(rules)),
            Filter::ErrorPages(errors) => Kind::ErrorPages(upstream::encode::error_pages(errors)),
            Filter::Fallback(to) => Kind::Fallback(upstream::encode::error_backend(to)),
            Filter::Balancing(how) => Kind::Balancing(upstream::encode::balancing(how)),
            Filter::Failover(when) => Kind::Failover(upstream::encode::failover(when)),
            Filter::ResponseRewrite(how) => Kind::ResponseRewrite(upstream::encode::response_rewrite(how)),
            Filter::Cors(policy) => Kind::Cors(cors(policy)),
            Filter::ClientCertificate(check) => Kind::ClientCertificate(client_certificate::check_to_proto(check)),
            Filter::Clients(clients) => Kind::Clients(client_ranges(clients)),
            Filter::BasicAuth(auth) => Kind::BasicAuth(basic_auth(auth)),
            Filter::Limits(limits) => Kind::Limits(client_limits(limits)),
            Filter::ExternalAuth(auth) => compat::tag_external_auth(&auth.options, external_auth(auth)),
            Filter::BodySize(most) => Kind::BodySize(*most),
            Filter::Jwt(jwt) => Kind::Jwt(authentication::encode::jwt(jwt)),
            Filter::Oidc(login) => Kind::Oidc(authentication::encode::oidc(login)),
            Filter::ApiKeys(keys) => Kind::ApiKeys(authentication::encode::api_keys(keys)),
            Filter::RateLimit(limit) => Kind::RateLimit(route_policy::encode::rate_limit(limit)),
            Filter::DirectResponse(response) => Kind::DirectResponse(route_policy::encode::direct_response(response)),
        };
        pb::Filter { filter: Some(filter) }
    }

    fn mirror(mirror: &Mirror) -> pb::Mirror {
        use pb::mirror::Target;
        let target = match &mirror.target {
            BackendTarget::Service { service, port } => Target::Service(service_ref_to_proto(service, *port)),
            BackendTarget::External(target) => Target::External(external::encode(target)),
            BackendTarget::Invalid { reason } => Target::Invalid(reason.clone()),
        };
        let request = mirror.request.as_deref().map(upstream::encode::mirror_request);
        pb::Mirror { target: Some(target), denominator: mirror.denominator, numerator: mirror.numerator, request }
    }

    fn cors(cors: &Cors) -> pb::Cors {
        pb::Cors {
            allow_origins: cors.allow_origins.clone(),
            allow_credentials: cors.allow_credentials,
            allow_methods: cors.allow_methods.clone(),
            allow_headers: cors.allow_headers.clone(),
            expose_headers: cors.expose_headers.clone(),
            max_age: cors.max_age,
            narrow_wildcards: cors.narrow_wildcards,
        }
    }

    fn client_ranges(clients: &ClientRanges) -> pb::ClientRanges {
        pb::ClientRanges { allow: texts(&clients.allow), deny: texts(&clients.deny) }
    }

    pub(in crate::resource) fn target(target: &BackendTarget) -> pb::AuthTarget {
        use pb::auth_target::Target;
        let target = match target {
            BackendTarget::Service { service, port } => Target::Service(service_ref_to_proto(service, *port)),
            BackendTarget::External(target) => Target::External(external::encode(target)),
            BackendTarget::Invalid { reason } => Target::Invalid(reason.clone()),
        };
        pb::AuthTarget { target: Some(target) }
    }

    fn external_auth(auth: &ExternalAuth) -> pb::ExternalAuth {
        pb::ExternalAuth {
            target: auth.target.as_ref().map(target),
            host: auth.host.clone(),
            path: auth.path.clone(),
            method: auth.method.clone(),
            headers: auth.headers.clone(),
            sign_in: auth.sign_in.clone(),
            options: auth_options::encode(&auth.options),
        }
    }

    fn client_limits(limits: &ClientLimits) -> pb::ClientLimits {
        pb::ClientLimits {
            per_second: limits.per_second,
            per_minute: limits.per_minute,
            burst: limits.burst,
            concurrent: limits.concurrent,
            exempt: texts(&limits.exempt),
        }
    }

    fn texts(ranges: &[Cidr]) -> Vec<String> {
        ranges.iter().map(ToString::to_string).collect()
    }

    fn basic_auth(auth: &BasicAuth) -> pb::BasicAuth {
        pb::BasicAuth {
            realm: auth.realm.clone(),
            users: secret_to_proto(&auth.users),
            any_of: auth.any_of.as_deref().map(auth_options::encode_any_of),
        }
    }

    fn header_modifier(modifier: &HeaderModifier) -> pb::HeaderModifier {
        let headers = |list: &[(String, String)]| {
            list.iter().map(|(name, value)| pb::Header { name: name.clone(), value: value.clone() }).collect()
        };
        pb::HeaderModifier { set: headers(&modifier.set), add: headers(&modifier.add), remove: modifier.remove.clone() }
    }

    fn redirect(redirect: &Redirect) -> pb::Redirect {
        pb::Redirect {
            scheme: redirect.scheme.clone(),
            hostname: redirect.hostname.clone(),
            path: redirect.path.as_ref().map(path_rewrite),
            port: redirect.port.map(u32::from),
            status: u32::from(redirect.status),
            location: redirect.location.clone(),
            unless_tls: redirect.unless_tls,
        }
    }

    fn path_rewrite(rewrite: &PathRewrite) -> pb::PathRewrite {
        use pb::path_rewrite::Rewrite;
        let rewrite = match rewrite {
            PathRewrite::Full(path) => Rewrite::Full(path.clone()),
            PathRewrite::Prefix(prefix) => Rewrite::Prefix(prefix.clone()),
            PathRewrite::Template(template) => Rewrite::Template(template.clone()),
        };
        pb::PathRewrite { rewrite: Some(rewrite) }
    }
}

pub(super) mod decode {
    use super::*;
    use crate::resource::traffic::decode as traffic;
    use crate::resource::value::{Decoded, key, malformed, port, secret, service_ref, status};

    /// The known filters, and whether any filter is unknown.
    pub(in crate::resource) fn filters(messages: Vec<pb::Filter>) -> Decoded<(Vec<Filter>, bool)> {
        use pb::filter::Filter as Kind;
        let mut known = Vec::with_capacity(messages.len());
        let mut unknown = false;
        for message in messages {
            match message.filter {
                Some(Kind::Block(list)) => {
                    known.push(Filter::Block(Box::new(traffic::blocklist(list).map_err(malformed)?)))
                }
                Some(Kind::Compress(codings)) => known.push(Filter::Compress(traffic::compression(codings))),
                Some(Kind::ResponseDefaults(it)) => {
                    known.push(Filter::ResponseDefaults(traffic::response_defaults(it).map_err(malformed)?.into()))
                }
                Some(Kind::RequestDefaults(it)) => {
                    known.push(Filter::RequestDefaults(traffic::headers(it.set).map_err(malformed)?))
                }
                Some(Kind::RequestHeaders(modifier)) => known.push(Filter::RequestHeaders(header_modifier(modifier))),
                Some(Kind::ResponseHeaders(modifier)) => known.push(Filter::ResponseHeaders(header_modifier(modifier))),
                Some(Kind::Redirect(to)) => known.push(Filter::Redirect(redirect(to, &mut unknown)?)),
                Some(Kind::Rewrite(to)) => {
                    let path = to.path.and_then(|path| path_rewrite(path, &mut unknown));
                    known.push(Filter::Rewrite(Rewrite { hostname: to.hostname, path }));
                }
                Some(Kind::Mirror(to)) => known.push(Filter::Mirror(mirror(to)?)),
                Some(Kind::Rules(rules)) => match crate::resource::rules::decode(rules) {
                    Some(rules) => known.push(Filter::Rules(rules.into())),
                    None => unknown = true,
                },
                Some(Kind::ErrorPages(to)) => known.push(Filter::ErrorPages(upstream::decode::error_pages(to)?)),
                Some(Kind::Fallback(to)) => known.push(Filter::Fallback(upstream::decode::error_backend(to)?)),
                Some(Kind::Balancing(how)) => known.push(Filter::Balancing(upstream::decode::balancing(&how)?)),
                Some(Kind::Failover(when)) => known.push(Filter::Failover(upstream::decode::failover(when)?)),
                Some(Kind::ResponseRewrite(how)) => {
                    known.push(Filter::ResponseRewrite(upstream::decode::response_rewrite(how)?));
                }
                Some(Kind::Cors(policy)) => known.push(Filter::Cors(cors(policy))),
                Some(Kind::ClientCertificate(check)) => known.push(certificate_check(check)?),
                Some(Kind::Clients(clients)) => known.push(Filter::Clients(client_ranges(&clients)?)),
                Some(Kind::BasicAuth(auth)) => {
                    let users = secret(&auth.users);
                    let any_of = auth.any_of.as_ref().map(auth_options::decode_any_of).transpose()?;
                    known.push(Filter::BasicAuth(BasicAuth { realm: auth.realm, users, any_of }));
                }
                Some(Kind::Limits(limits)) => known.push(Filter::Limits(client_limits(&limits)?)),
                Some(
                    Kind::ExternalAuth(auth)
                    | Kind::ExternalAuthWithOptions(auth)
                    | Kind::ExternalAuthWithRules(auth)
                    | Kind::StandardExternalAuth(auth),
                ) => known.push(Filter::ExternalAuth(external_auth(auth)?)),
                Some(Kind::BodySize(most)) => known.push(Filter::BodySize(most)),
                Some(Kind::Jwt(it)) => known.push(Filter::Jwt(authentication::decode::jwt(it)?)),
                Some(Kind::Oidc(it)) => known.push(Filter::Oidc(authentication::decode::oidc(it)?)),
                Some(Kind::ApiKeys(it)) => known.push(Filter::ApiKeys(authentication::decode::api_keys(it)?)),
                Some(Kind::RateLimit(it)) => known.push(Filter::RateLimit(route_policy::decode::rate_limit(it)?)),
                Some(Kind::DirectResponse(it)) => known.push(route_policy::decode::direct_response(it)?),
                None => unknown = true,
            }
        }
        Ok((known, unknown))
    }

    fn certificate_check(message: pb::ClientCertificateCheck) -> Decoded<Filter> {
        let (rules, allow_plain) = (client_certificate::rules_from_proto(&message), message.allow_plain);
        Ok(Filter::ClientCertificate(Box::new(ClientCertificateCheck {
            trust: key(message.trust)?,
            rules,
            allow_plain,
        })))
    }

    fn client_ranges(message: &pb::ClientRanges) -> Decoded<ClientRanges> {
        Ok(ClientRanges { allow: ranges(&message.allow)?, deny: ranges(&message.deny)? })
    }

    pub(in crate::resource) fn target(message: pb::AuthTarget) -> Decoded<BackendTarget> {
        use pb::auth_target::Target;
        match message.target {
            Some(Target::Service(service)) => service_ref(service),
            Some(Target::External(target)) => external::decode(target),
            Some(Target::Invalid(reason)) => Ok(BackendTarget::Invalid { reason }),
            None => Ok(unknown_target()),
        }
    }

    fn external_auth(message: pb::ExternalAuth) -> Decoded<ExternalAuth> {
        Ok(ExternalAuth {
            target: message.target.map(target).transpose()?,
            host: message.host,
            path: message.path,
            method: message.method,
            headers: message.headers,
            sign_in: message.sign_in,
            options: Box::new(auth_options::decode(message.options.unwrap_or_default())?),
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
            Some(Target::External(target)) => external::decode(target)?,
            Some(Target::Invalid(reason)) => BackendTarget::Invalid { reason },
            None => unknown_target(),
        };
        let request = message.request.map(upstream::decode::mirror_request).transpose()?;
        Ok(Mirror { target, denominator: message.denominator, numerator: message.numerator, request })
    }

    fn cors(message: pb::Cors) -> Cors {
        Cors {
            allow_origins: message.allow_origins,
            allow_credentials: message.allow_credentials,
            allow_methods: message.allow_methods,
            allow_headers: message.allow_headers,
            expose_headers: message.expose_headers,
            max_age: message.max_age,
            narrow_wildcards: message.narrow_wildcards,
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

    pub(in crate::resource) fn unknown_target() -> BackendTarget {
        BackendTarget::Invalid { reason: "UnknownKind".to_owned() }
    }
}
