//! TLS lookups: listener selection by SNI, certificate selection, and client certificate requirements.

use std::borrow::Cow;

use super::Table;
use super::listening::as_certificate;
use crate::resource::Resource;
use crate::session;
use crate::snapshot::{
    BackendTls, Certificate, ClientValidation, ClientValidationMode, Key, Kind, Listener, Protocol, TrustBundle,
};

impl Table {
    /// Whether an HTTPS listener of a Gateway serves a host, on any port.
    pub fn serves_https(&self, gateway: &Key, host: &str) -> bool {
        let ports = self.gateways.get(gateway).into_iter().flat_map(|entry| entry.ports());
        ports.filter_map(|port| self.select_listener(gateway, port, host)).any(|(_, it)| it.protocol == Protocol::Https)
    }

    /// The listener that `sni` selects on a Gateway's port: the one with the most specific matching hostname. A TLS
    /// host counts as a listener.
    pub fn listener(&self, gateway: &Key, port: u16, sni: Option<&str>) -> Option<&Listener> {
        Some(self.select_listener(gateway, port, &server_name(sni.unwrap_or_default()))?.1)
    }

    /// The certificate to present for `sni` on a Gateway's port: the listener's first certificate that covers the name,
    /// or else its first. If several cover the name, the edge picks one that the client can verify.
    pub fn certificate(&self, gateway: &Key, port: u16, sni: Option<&str>) -> Option<&Certificate> {
        let listener = self.listener(gateway, port, sni)?;
        let name = server_name(sni.unwrap_or_default());
        let covering = self.offered(listener).find(|(_, certificate)| covers_name(&certificate.dns_names, &name));
        covering.or_else(|| self.offered(listener).next()).map(|(_, certificate)| certificate)
    }

    /// The listener's certificates that exist in the table, in declared order.
    pub fn offered<'t>(&'t self, listener: &'t Listener) -> impl Iterator<Item = (&'t Key, &'t Certificate)> {
        listener.certificates.iter().filter_map(|key| Some((key, self.certificate_by_key(key)?)))
    }

    /// The client certificate that a Gateway presents to backends, with its resource key.
    pub fn client_certificate(&self, gateway: &Key) -> Option<(&Key, &Certificate)> {
        let key = self.gateways.get(gateway)?.client_certificate.as_ref()?;
        Some((key, self.certificate_by_key(key)?))
    }

    /// The client certificate that a Gateway presents to a backend with these settings. One that an Ingress names is
    /// presented only by IngressClasses, so that other Gateways and mesh clients do not gain its rights. A key
    /// without a name presents none, and so does an XBackend that names no certificate.
    pub fn certificate_for_backend(&self, gateway: &Key, tls: &BackendTls) -> Option<&Certificate> {
        let is_class = gateway.kind == Kind::Gateway && gateway.namespace.is_empty() && !gateway.name.is_empty();
        match tls.client_certificate.as_ref().filter(|_| is_class || tls.any_gateway) {
            Some(key) => self.certificate_by_key(key),
            None if tls.any_gateway => None,
            None => self.client_certificate(gateway).map(|(_, certificate)| certificate),
        }
    }

    /// All certificates that Gateways, listeners and backends reference, in no particular order. A peer that serves them
    /// needs their private keys.
    pub fn certificates(&self) -> impl Iterator<Item = (&Key, &Certificate)> {
        self.listening.certificates()
    }

    /// Public key hashes of the private keys that a peer needs: those of the [certificates](Table::certificates) that
    /// its node uses, and its sealing keys.
    pub fn needed_keys(&self) -> impl Iterator<Item = [u8; 32]> {
        let all = self.certificates().map(|(_, certificate)| certificate.key_hash);
        all.filter(|hash| self.listening.needs_key(hash)).chain(self.sealing_keys())
    }

    /// The hash of the sealing key that all nodes share.
    pub fn sealing_key(&self) -> Option<[u8; 32]> {
        self.certificate_by_key(&session::sealing_key()).map(|certificate| certificate.key_hash)
    }

    /// A bundle of CA certificates that a listener trusts ([`ClientValidation::trust`]).
    pub fn trust_bundle(&self, key: &Key) -> Option<&TrustBundle> {
        match &**self.certificates.get(key)? {
            Resource::TrustBundle(bundle) => Some(bundle),
            _ => None,
        }
    }

    fn certificate_by_key(&self, key: &Key) -> Option<&Certificate> {
        as_certificate(self.certificates.get(key)?)
    }
}

/// Whether a listener accepts requests from a client whose certificate was verified against `verified`. Bundles are
/// compared by name, so a change to a bundle's content closes no connection. A listener that validates clients but has
/// no trust bundle rejects all requests, in either mode.
pub(super) fn is_client_accepted(listener: &Listener, verified: Option<&[Key]>) -> bool {
    match &listener.clients {
        Some(ClientValidation { trust, .. }) if trust.is_empty() => false,
        Some(ClientValidation { trust, mode: ClientValidationMode::AllowValidOnly }) => {
            verified == Some(trust.as_slice())
        }
        Some(ClientValidation { mode: ClientValidationMode::AllowInsecureFallback, .. }) | None => true,
    }
}

/// Normalises a server name: lower case, without a trailing dot.
pub fn server_name(name: &str) -> Cow<'_, str> {
    let name = name.strip_suffix('.').unwrap_or(name);
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(name.to_ascii_lowercase())
    } else {
        Cow::Borrowed(name)
    }
}

/// Whether a certificate with these DNS names is good for a name: equal, or one label under a
/// wildcard (RFC 6125 6.4.3).
pub fn covers_name(dns_names: &[String], name: &str) -> bool {
    dns_names.iter().any(|dns| match dns.strip_prefix("*.") {
        Some(suffix) => name.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(suffix)),
        None => dns.eq_ignore_ascii_case(name),
    })
}
