//! The options of authentication filters to messages and back.

use std::time::Duration;

use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{AuthCache, AuthOptions, AuthProtocol, LocalHost, StandardAuth};
use meshgate_core::template::Template;
use meshgate_proto::snapshot as pb;

use super::rules::{decode_block, encode_block};
use super::value::{Decoded, malformed};

/// Default options have no message.
pub(super) fn encode(options: &AuthOptions) -> Option<pb::AuthOptions> {
    let pairs = |pairs: &[(String, Template)]| {
        pairs.iter().map(|(name, value)| pb::Header { name: name.clone(), value: value.to_string() }).collect()
    };
    let lifetime = |(status, lifetime): &(u16, Duration)| pb::AuthLifetime {
        status: u32::from(*status),
        milliseconds: u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX),
    };
    (*options != AuthOptions::default()).then(|| pb::AuthOptions {
        path: options.path.as_ref().map(Template::to_string),
        tls: options.tls,
        local: options.local.as_ref().map(|local| pb::LocalHost { namespaces: local.namespaces.clone() }),
        redirect: options.redirect.as_ref().map(Template::to_string),
        set_headers: pairs(&options.set_headers),
        variables: pairs(&options.variables),
        always_set_cookie: options.always_set_cookie,
        cache_key: options.cache.as_ref().map(|cache| cache.key.to_string()),
        cache_lifetimes: options.cache.iter().flat_map(|cache| &cache.lifetimes).map(lifetime).collect(),
        any_of: options.any_of.as_deref().map(encode_any_of),
        rules: encode_block(&options.rules),
        standard: options.standard.as_ref().map(|standard| pb::StandardAuth {
            grpc: standard.protocol == AuthProtocol::Grpc,
            request_headers: standard.request_headers.clone(),
            max_body: standard.max_body,
        }),
    })
}

pub(super) fn decode(message: pb::AuthOptions) -> Decoded<AuthOptions> {
    let template = |text: String| Template::parse(&text).map_err(|_| malformed("a template is invalid"));
    let pairs = |pairs: Vec<pb::Header>| -> Decoded<Vec<(String, Template)>> {
        pairs.into_iter().map(|pair| Ok((pair.name, template(pair.value)?))).collect()
    };
    let lifetime =
        |one: &pb::AuthLifetime| Some((one.status.try_into().ok()?, Duration::from_millis(one.milliseconds)));
    let lifetimes = message.cache_lifetimes.iter().filter_map(lifetime).collect();
    Ok(AuthOptions {
        path: message.path.map(template).transpose()?,
        tls: message.tls,
        local: message.local.map(|local| LocalHost { namespaces: local.namespaces }),
        redirect: message.redirect.map(template).transpose()?,
        set_headers: pairs(message.set_headers)?,
        variables: pairs(message.variables)?,
        always_set_cookie: message.always_set_cookie,
        cache: message.cache_key.map(template).transpose()?.map(|key| AuthCache { key, lifetimes }),
        any_of: message.any_of.as_ref().map(decode_any_of).transpose()?,
        rules: decode_block(message.rules).ok_or_else(|| malformed("a statement is invalid or unknown"))?,
        standard: message.standard.map(|pb::StandardAuth { grpc, request_headers, max_body }| StandardAuth {
            protocol: if grpc { AuthProtocol::Grpc } else { AuthProtocol::Http },
            request_headers,
            max_body,
        }),
    })
}

pub(super) fn encode_any_of(clients: &[Cidr]) -> pb::AnyOf {
    pb::AnyOf { clients: clients.iter().map(ToString::to_string).collect() }
}

pub(super) fn decode_any_of(message: &pb::AnyOf) -> Decoded<Vec<Cidr>> {
    message.clients.iter().map(|text| text.parse().map_err(|_| malformed("a CIDR range is invalid"))).collect()
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::rules::Statement;
    use meshgate_core::snapshot::{ExternalAuth, Filter};

    use super::*;
    use crate::resource::filter;

    #[test]
    fn options_survive_and_only_binding_ones_are_unknown_to_the_first_release() {
        let template = |text| Template::parse(text).unwrap();
        let optional = AuthOptions {
            tls: true,
            redirect: Some(template("$request_uri")),
            variables: vec![("user".into(), template("$upstream_http_user"))],
            always_set_cookie: true,
            cache: Some(AuthCache { key: template("$cookie_a"), lifetimes: vec![(200, Duration::from_secs(5))] }),
            any_of: Some(vec!["10.0.0.0/8".parse().unwrap()]),
            ..AuthOptions::default()
        };
        let cases = [
            (optional.clone(), true),
            (AuthOptions { rules: vec![Statement::Respond(403, Vec::new())], ..optional.clone() }, false),
            (AuthOptions { path: Some(template("/a$uri")), ..optional.clone() }, false),
            (AuthOptions { local: Some(LocalHost { namespaces: vec!["a".into()] }), ..optional.clone() }, false),
            (AuthOptions { set_headers: vec![("a".into(), template("$host"))], ..optional }, false),
        ];
        for (options, is_known) in cases {
            let (host, path, headers) = Default::default();
            let auth = ExternalAuth {
                target: None,
                host,
                path,
                method: None,
                headers,
                sign_in: None,
                options: options.into(),
            };
            let auth = Filter::ExternalAuth(auth);
            let message = filter::encode::filter(&auth);
            assert_eq!(matches!(message.filter, Some(pb::filter::Filter::ExternalAuth(_))), is_known);
            assert_eq!(filter::decode::filters(vec![message]).unwrap(), (vec![auth], false));
        }
    }
}
