//! The JWT, OIDC and API key filters, and key sets, to messages and back.

use std::sync::Arc;
use std::time::Duration;

use meshgate_core::snapshot::{
    ApiKeys, Authorities, ClaimRequirement, ClaimRules, CredentialSource, ExternalAccess, Jwt, JwtKeys, JwtProvider,
    KeySet, KeySource, LoginEndpoints, Oidc,
};
use meshgate_proto::snapshot as pb;
use pb::credential_source::Source;

use super::filter;

pub(super) mod encode {
    use super::*;
    use crate::commit::key_to_proto;
    use crate::resource::value::{bundles_to_proto, nanos, secret_to_proto};

    pub(in crate::resource) fn jwt(jwt: &Jwt) -> pb::Jwt {
        let provider = |provider: &JwtProvider| {
            let (inline, remote) = match &provider.keys {
                JwtKeys::Inline(jwks) => (jwks.clone(), None),
                JwtKeys::Remote(source) => (String::new(), Some(key_source(source))),
            };
            pb::JwtProvider { issuer: provider.issuer.clone(), audiences: provider.audiences.clone(), inline, remote }
        };
        pb::Jwt {
            providers: jwt.providers.iter().map(provider).collect(),
            from: jwt.from.iter().map(credential_source).collect(),
            optional: jwt.optional,
            forward_token: jwt.forward_token,
            claims: Some(claims(&jwt.claims)),
        }
    }

    pub(in crate::resource) fn oidc(login: &Oidc) -> pb::Oidc {
        pb::Oidc {
            policy: login.policy.clone(),
            provider: Some(key_source(&login.provider)),
            client_id: login.client_id.clone(),
            client_secret: login.client_secret.as_ref().map(secret_to_proto),
            scopes: login.scopes.clone(),
            callback_path: login.callback_path.clone(),
            logout_path: login.logout_path.clone(),
            after_logout_path: login.after_logout_path.clone(),
            cookie_domain: login.cookie_domain.clone(),
            session_lifetime_ns: nanos(login.session_lifetime),
            forward_access_token: login.forward_access_token,
            claims: Some(claims(&login.claims)),
            bearer: login.bearer.as_deref().map(jwt),
        }
    }

    pub(in crate::resource) fn api_keys(keys: &ApiKeys) -> pb::ApiKeys {
        pb::ApiKeys {
            from: keys.from.iter().map(credential_source).collect(),
            digests: secret_to_proto(&keys.digests),
            client_header: keys.client_header.to_string(),
        }
    }

    pub(in crate::resource) fn key_set(keys: &KeySet) -> pb::KeySet {
        let login = keys.login.clone().map(|LoginEndpoints { authorization, token, end_session, secret_in_body }| {
            pb::LoginEndpoints { authorization, token, end_session, secret_in_body }
        });
        pb::KeySet { needs: Vec::new(), jwks: keys.jwks.clone(), login }
    }

    fn credential_source(source: &CredentialSource) -> pb::CredentialSource {
        let source = match source {
            CredentialSource::Header { name, prefix } => {
                Source::Header(pb::Header { name: name.to_string(), value: prefix.clone() })
            }
            CredentialSource::Cookie(name) => Source::Cookie(name.clone()),
            CredentialSource::Query(name) => Source::Query(name.clone()),
        };
        pb::CredentialSource { source: Some(source) }
    }

    fn claims(rules: &ClaimRules) -> pb::ClaimRules {
        let require = rules.require.iter().cloned();
        let to_headers = rules.to_headers.iter();
        pb::ClaimRules {
            require: require.map(|ClaimRequirement { claim, values }| pb::ClaimRequirement { claim, values }).collect(),
            to_headers: to_headers
                .map(|(claim, to)| pb::Header { name: to.to_string(), value: claim.clone() })
                .collect(),
        }
    }

    fn key_source(source: &KeySource) -> pb::KeySource {
        pb::KeySource {
            key: Some(key_to_proto(&source.key)),
            url: source.url.clone(),
            discovery: source.discovery,
            backend: source.backend.as_ref().map(filter::encode::target),
            bundles: bundles_to_proto(&source.authorities),
            system: source.authorities == Authorities::System,
            anybody: source.authorities == Authorities::Anybody,
            external_enabled: source.access.enabled,
            allowed_ranges: source.access.allowed_ranges.iter().map(ToString::to_string).collect(),
        }
    }
}

pub(super) mod decode {
    use super::*;
    use crate::resource::value::{Decoded, all, authorities, header_name, key, malformed, secret};

    pub(in crate::resource) fn jwt(message: pb::Jwt) -> Decoded<Arc<Jwt>> {
        let provider = |pb::JwtProvider { issuer, audiences, inline, remote }| {
            let keys = remote.map(key_source).transpose()?.map_or(JwtKeys::Inline(inline), JwtKeys::Remote);
            Ok(JwtProvider { issuer, audiences, keys })
        };
        Ok(Arc::new(Jwt {
            providers: all(message.providers, provider)?,
            from: all(message.from, credential_source)?,
            optional: message.optional,
            forward_token: message.forward_token,
            claims: claims(message.claims.unwrap_or_default())?,
        }))
    }

    pub(in crate::resource) fn oidc(message: pb::Oidc) -> Decoded<Arc<Oidc>> {
        Ok(Arc::new(Oidc {
            policy: message.policy,
            provider: key_source(message.provider.unwrap_or_default())?,
            client_id: message.client_id,
            client_secret: message.client_secret.as_ref().map(secret),
            scopes: message.scopes,
            callback_path: message.callback_path,
            logout_path: message.logout_path,
            after_logout_path: message.after_logout_path,
            cookie_domain: message.cookie_domain,
            session_lifetime: Duration::from_nanos(message.session_lifetime_ns),
            forward_access_token: message.forward_access_token,
            claims: claims(message.claims.unwrap_or_default())?,
            bearer: message.bearer.map(jwt).transpose()?,
        }))
    }

    pub(in crate::resource) fn api_keys(message: pb::ApiKeys) -> Decoded<Arc<ApiKeys>> {
        Ok(Arc::new(ApiKeys {
            from: all(message.from, credential_source)?,
            digests: secret(&message.digests),
            client_header: header_name(&message.client_header)?,
        }))
    }

    pub(in crate::resource) fn key_set(message: pb::KeySet) -> KeySet {
        let login = message.login.map(|pb::LoginEndpoints { authorization, token, end_session, secret_in_body }| {
            LoginEndpoints { authorization, token, end_session, secret_in_body }
        });
        KeySet { jwks: message.jwks, login }
    }

    fn credential_source(message: pb::CredentialSource) -> Decoded<CredentialSource> {
        Ok(match message.source.ok_or_else(|| malformed("unknown source of credentials"))? {
            Source::Header(header) => {
                CredentialSource::Header { name: header_name(&header.name)?, prefix: header.value }
            }
            Source::Cookie(name) => CredentialSource::Cookie(name),
            Source::Query(name) => CredentialSource::Query(name),
        })
    }

    fn claims(message: pb::ClaimRules) -> Decoded<ClaimRules> {
        Ok(ClaimRules {
            require: all(message.require, |it| Ok(ClaimRequirement { claim: it.claim, values: it.values }))?,
            to_headers: all(message.to_headers, |header| Ok((header.value, header_name(&header.name)?)))?,
        })
    }

    fn key_source(message: pb::KeySource) -> Decoded<KeySource> {
        let range = |text: String| text.parse().map_err(|_| malformed("a CIDR range is invalid"));
        let allowed_ranges = all(message.allowed_ranges, range)?;
        Ok(KeySource {
            key: key(message.key)?,
            url: message.url,
            discovery: message.discovery,
            backend: message.backend.map(filter::decode::target).transpose()?,
            authorities: authorities(message.anybody, message.system, message.bundles)?,
            access: ExternalAccess { enabled: message.external_enabled, allowed_ranges },
        })
    }
}
