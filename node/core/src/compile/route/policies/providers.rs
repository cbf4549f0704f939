//! Resolves the identity providers of a RoutePolicy into the sources of their keys.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use super::route_policy::Resolver;
use crate::compile::codes;
use crate::compile::objects::certificates::{CertificateRefError, bundle};
use crate::compile::objects::convert::is_plaintext_http;
use crate::compile::route::backends::{self, ReferenceStyle};
use crate::intent::{DeclaredKeys, JwtPolicy, ProviderUrl};
use crate::object::{ClientId, ObjectKind, OidcPolicy};
use crate::snapshot::BackendTarget;
use crate::snapshot::{Authorities, ExternalAccess, Filter, Jwt, JwtKeys, JwtProvider, KeySource, Oidc, SecretValue};

impl Resolver<'_> {
    pub(super) fn jwt(&mut self, jwt: &JwtPolicy) -> Option<Arc<Jwt>> {
        let mut providers = Vec::new();
        for (index, provider) in jwt.providers.iter().enumerate() {
            let at = format!("spec.jwt.providers[{index}]");
            let keys = match &provider.keys {
                DeclaredKeys::Inline(keys) => Some(JwtKeys::Inline(keys.clone())),
                DeclaredKeys::Url(url) => self.key_source(&at, url, false).map(JwtKeys::Remote),
                DeclaredKeys::Discovery(url) => self.key_source(&at, url, true).map(JwtKeys::Remote),
            };
            let (issuer, audiences) = (provider.issuer.clone(), provider.audiences.clone());
            providers.push(keys.map(|keys| JwtProvider { issuer, audiences, keys }));
        }
        Some(Arc::new(Jwt { providers: providers.into_iter().collect::<Option<_>>()?, ..jwt.filter.clone() }))
    }

    /// The login filter. `bearer` is the JWT filter of the same policy.
    pub(super) fn oidc(&mut self, oidc: &OidcPolicy, bearer: Option<Arc<Jwt>>) -> Option<Filter> {
        let provider = self.key_source("spec.oidc", &oidc.issuer, !oidc.skips_discovery);
        let client_secret = match &oidc.client_secret {
            Some((secret, key)) => {
                Some(SecretValue::Plain(self.entry("spec.oidc.clientSecretRef", secret, key)?.to_vec()))
            }
            None => None,
        };
        let client_id = match &oidc.client_id {
            ClientId::Secret(id) => {
                String::from_utf8_lossy(self.entry("spec.oidc.clientIDRef", &id.secret(), &id.key)?).into_owned()
            }
            ClientId::Inline(id) => id.clone(),
        };
        Some(Filter::Oidc(Arc::new(Oidc {
            policy: format!("{}/{}", self.meta.object.namespace, self.meta.object.name),
            provider: provider?,
            client_id,
            client_secret,
            scopes: oidc.scopes.clone(),
            callback_path: oidc.callback_path.clone(),
            logout_path: oidc.logout_path.clone(),
            after_logout_path: oidc.after_logout_path.clone(),
            cookie_domain: oidc.cookie_domain.clone(),
            session_lifetime: oidc.session_lifetime,
            forward_access_token: oidc.forward_access_token,
            claims: oidc.claims.clone(),
            bearer,
        })))
    }

    /// Resolves the provider at the field path `at`, and closes the policy if the leader may not fetch from it.
    fn key_source(&mut self, at: &str, url: &ProviderUrl, discovery: bool) -> Option<KeySource> {
        let namespace = &*self.meta.object.namespace;
        let url_field = format!("{at}.{}", if discovery || at == "spec.oidc" { "issuer" } else { "jwks.url" });
        let access = self.access.clone().unwrap_or_default();
        let authorities = self.authorities(at, url);
        let is_https = url.url.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"));
        let mut backend = None;
        if let Some(reference) = &url.backend {
            let style = if is_https { ReferenceStyle::HttpsUrl } else { ReferenceStyle::Route };
            let from = (ObjectKind::RoutePolicy, namespace);
            match backends::resolve_external(self.inputs.world, from, reference, style, &access) {
                Ok(target) => backend = Some(target),
                Err(error) => {
                    self.close(error.code, &format!("{at}.backendRef{}", error.field), error.reason, &error.message);
                    return None;
                }
            }
        } else if let Some(message) = refusal(&url.url, &access) {
            // A policy that no class serves yet may get the permission together with its target.
            if self.access.is_some() {
                self.close(codes::PROVIDER_ADDRESS, &url_field, "RefNotPermitted", &message);
            }
            return None;
        }
        let source = KeySource::new(namespace, url.url.clone(), discovery, backend, authorities?, access);
        if is_https && url.authorities.is_empty() && source.backend.as_ref().is_some_and(|it| self.is_plain_http(it)) {
            self.plain_providers.push(source.key.name.to_string());
        }
        if let Some(why) = self.inputs.key_problems.get(&source.key) {
            let message = format!("the keys from {} have not been fetched, so no token is valid: {why}", url.url);
            self.report(codes::KEYS_UNAVAILABLE, &url_field, "KeysUnavailable", message);
        }
        Some(source)
    }

    /// Whether a Service's port says that it speaks HTTP without TLS, by its `appProtocol` or else by its name.
    fn is_plain_http(&self, backend: &BackendTarget) -> bool {
        let BackendTarget::Service { service, port } = backend else { return false };
        let declared = self.inputs.world.objects.service(&service.namespace, &service.name);
        let mut ports = declared.into_iter().flat_map(|(_, declared)| &declared.ports);
        ports.any(|it| it.port == *port && is_plaintext_http(it.app_protocol.as_deref().or(Some(&it.name))))
    }

    /// Resolves `caCertificateRefs`. Returns `None`, and closes the policy, if one of them has no usable version.
    fn authorities(&mut self, at: &str, url: &ProviderUrl) -> Option<Authorities> {
        if url.authorities.is_empty() {
            return Some(Authorities::System);
        }
        let mut bundles = Vec::new();
        for (index, reference) in url.authorities.iter().enumerate() {
            let resolved = bundle(&self.inputs.world.objects, &self.meta.object, reference);
            bundles.push(resolved.map(Some).unwrap_or_else(|error| {
                let CertificateRefError { code, part, reason, message, last_good } = error;
                let field = format!("{at}.caCertificateRefs[{index}].{part}");
                match last_good {
                    Some(_) => self.report(code, &field, reason, message),
                    None => self.close(code, &field, reason, &message),
                }
                last_good.map(|key| *key)
            }));
        }
        let bundles: Vec<_> = bundles.into_iter().collect::<Option<_>>()?;
        self.output.certificates.extend(bundles.iter().cloned());
        Some(Authorities::Bundles(bundles))
    }
}

/// Why a URL is refused, if its host is an address. The addresses of a DNS name are checked when it is looked up.
fn refusal(url: &str, access: &ExternalAccess) -> Option<String> {
    let url: http::Uri = url.parse().ok()?;
    let host = url.host()?.trim_start_matches('[').trim_end_matches([']', '.']).to_ascii_lowercase();
    let address: IpAddr = if host == "localhost" { Ipv4Addr::LOCALHOST.into() } else { host.parse().ok()? };
    Some(format!("{host} {}", access.refusal(address)?))
}
