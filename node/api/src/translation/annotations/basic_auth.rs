//! HTTP basic authentication: `auth-type: basic` and its related annotations.

use meshgate_core::intent::BasicAuthOptions;

use super::Annotations;
use super::backends::secret_reference;
use crate::translation::check::{Checker, quote};
use crate::translation::{code, pattern};

/// Reads the basic authentication settings. The outer `None` means that they are unsupported and the Ingress must fail
/// closed.
pub(super) fn passwords(nginx: &mut Annotations, check: &mut Checker) -> Option<Option<BasicAuthOptions>> {
    // ingress-nginx ignores an empty value, but rejects a blank one.
    let kind = nginx.left.remove("auth-type").filter(|kind| !kind.is_empty()).map(|kind| kind.trim().to_owned());
    let (secret, form) = (nginx.text("auth-secret"), nginx.text("auth-secret-type"));
    let realm = nginx.parsed("auth-realm", "visible characters without quotes", check, |text| {
        ((pattern::HEADER_VALUE.test)(text) && !text.contains(['"', '\\'])).then(|| text.to_owned())
    });
    let Some(kind) = kind else {
        if secret.is_some() {
            let message = "has no effect without auth-type: no password is required, as in ingress-nginx";
            check.warn(code::CONFLICT, &nginx.field("auth-secret"), message);
        }
        return Some(None);
    };
    let mut refuse = |name: &str, message: String| {
        check.error(code::UNSUPPORTED, &nginx.field(name), format!("{message}: the Ingress responds with 500"));
        None
    };
    if kind != "basic" {
        return refuse("auth-type", format!("{} is not supported; only basic is", quote(&kind)));
    }
    let is_map = match form.as_deref() {
        None | Some("auth-file") => false,
        Some("auth-map") => true,
        Some(form) => return refuse("auth-secret-type", format!("{} is neither auth-file nor auth-map", quote(form))),
    };
    let Some(secret) = secret else {
        return refuse("auth-type", "needs auth-secret, which names the Secret with the passwords".to_owned());
    };
    let realm = realm.unwrap_or_else(|| "Authentication Required".to_owned());
    Some(Some(BasicAuthOptions { secret: secret_reference(&secret), is_map, realm }))
}
