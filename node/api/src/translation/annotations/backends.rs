//! The upstream protocol and TLS: `backend-protocol` and `proxy-ssl-*`.

use meshgate_core::intent::{ObjectReference, UpstreamTlsOptions};
use meshgate_core::snapshot::AppProtocol;

use super::Annotations;
use crate::translation::check::Checker;
use crate::translation::{code, pattern};

/// Reads the upstream protocol, and the TLS settings if it uses TLS.
pub(super) fn upstream_protocol(
    nginx: &mut Annotations,
    check: &mut Checker,
) -> (Option<AppProtocol>, Option<UpstreamTlsOptions>) {
    let protocol = nginx.parsed("backend-protocol", "HTTP, HTTPS, GRPC or GRPCS", check, |text| {
        match text.to_ascii_uppercase().as_str() {
            "HTTP" => Some((AppProtocol::Http1, false)),
            "HTTPS" => Some((AppProtocol::Http1, true)),
            "GRPC" => Some((AppProtocol::H2c, false)),
            "GRPCS" => Some((AppProtocol::H2c, true)),
            _ => None,
        }
    });
    let name = nginx.parsed("proxy-ssl-name", "a host, without variables", check, |text| {
        let name = text.to_ascii_lowercase();
        pattern::subdomain(&name).then_some(name)
    });
    let mut is_on = |name| {
        let parse = |text: &str| ["on", "off"].contains(&text).then(|| text == "on");
        nginx.parsed(name, "\"on\" or \"off\"", check, parse).unwrap_or(false)
    };
    let (verify, _) = (is_on("proxy-ssl-verify"), is_on("proxy-ssl-server-name"));
    let secret = nginx.text("proxy-ssl-secret");
    let Some((app, over_tls)) = protocol else { return (None, None) };
    if !over_tls {
        return (Some(app), None);
    }
    if verify && secret.is_none() {
        let message = "requires proxy-ssl-secret with the CA certificates (ca.crt): without it no backend is \
                       trusted, and requests get 500";
        check.error(code::REQUIRED, &nginx.field("proxy-ssl-verify"), message);
    }
    let authorities = verify.then(|| secret_reference(secret.as_deref().unwrap_or_default()));
    (Some(app), Some(UpstreamTlsOptions { name, authorities, secret: secret.as_deref().map(secret_reference) }))
}

/// `NAME` or `NAMESPACE/NAME`.
pub(super) fn secret_reference(text: &str) -> ObjectReference {
    let (namespace, name) = match text.split_once('/') {
        Some((namespace, name)) => (Some(namespace.to_owned()), name),
        None => (None, text),
    };
    ObjectReference { group: String::new(), kind: "Secret".to_owned(), namespace, name: name.to_owned() }
}
