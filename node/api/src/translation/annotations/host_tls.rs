//! Client certificates and TLS passthrough: `auth-tls-*` and `ssl-passthrough`.

use meshgate_core::intent::{ClientCertificateOptions, HostTlsOptions};
use meshgate_core::route_regex::{RegexCache, RegexContext};
use meshgate_core::snapshot::{ClientCertificateMode, ClientCertificateRules};

use super::Annotations;
use super::backends::secret_reference;
use crate::translation::check::{Checker, quote};
use crate::translation::code;

const VERIFY: &str = "auth-tls-verify-client";
const SUBJECT: &str = "auth-tls-match-cn";

/// Reads the settings. `None` means that a restriction cannot be enforced, so the Ingress's hosts must fail closed.
pub(super) fn options(nginx: &mut Annotations, check: &mut Checker) -> Option<HostTlsOptions> {
    let passthrough = nginx.flag("ssl-passthrough", check).unwrap_or(false);
    let mut options = HostTlsOptions { passthrough, ..HostTlsOptions::default() };
    // The inner `None` is `off`.
    let mode = nginx.parsed(VERIFY, "on, off, optional or optional_no_ca", check, |text| match text {
        "on" => Some(Some(ClientCertificateMode::Required)),
        "optional" => Some(Some(ClientCertificateMode::Optional)),
        "optional_no_ca" => Some(Some(ClientCertificateMode::OptionalAnyIssuer)),
        "off" => Some(None),
        _ => None,
    });
    let depth = nginx.parsed("auth-tls-verify-depth", "a whole number", check, |text| text.parse::<u32>().ok());
    let allowed = "a URL that starts with http:// or https://, without variables";
    let error_page = nginx.parsed("auth-tls-error-page", allowed, check, |text| {
        let visible = text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'$');
        (visible && (text.starts_with("http://") || text.starts_with("https://"))).then(|| text.to_owned())
    });
    let forward = nginx.flag("auth-tls-pass-certificate-to-upstream", check).unwrap_or(false);
    let subject = nginx.text(SUBJECT);
    let Some(secret) = nginx.text("auth-tls-secret") else {
        if let Some(name) = mode.flatten().map(|_| VERIFY).or(subject.map(|_| SUBJECT)) {
            let message = "has no effect without auth-tls-secret: it requires no certificate, as in ingress-nginx";
            check.warn(code::CONFLICT, &nginx.field(name), message);
        }
        return Some(options);
    };
    let mode = mode.unwrap_or(Some(ClientCertificateMode::Required));
    if let Some(problem) = subject.as_deref().and_then(|subject| subject_problem(subject, mode.is_some())) {
        check.error(code::VALUE, &nginx.field(SUBJECT), format!("{problem}: the Ingress responds with 500"));
        return None;
    }
    options.clients_off = mode.is_none();
    options.clients = mode.map(|mode| {
        // ingress-nginx reads 0 as its default.
        let rules = ClientCertificateRules { mode, depth: depth.unwrap_or(1).max(1), subject, error_page, forward };
        Box::new(ClientCertificateOptions { secret: secret_reference(&secret), rules })
    });
    Some(options)
}

fn subject_problem(subject: &str, is_requested: bool) -> Option<String> {
    if !is_requested {
        return Some(format!("admits no client while {VERIFY} is off"));
    }
    if !subject.starts_with("CN=") {
        return Some(format!("{} must start with CN=", quote(subject)));
    }
    let problem = RegexCache::default().compile(subject, RegexContext::Value).err()?;
    Some(format!("{} is not a valid regular expression: {problem}", quote(subject)))
}
