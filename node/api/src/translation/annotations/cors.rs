//! CORS: `enable-cors` and the `cors-*` annotations.

use meshgate_core::snapshot::Cors;

use super::Annotations;
use crate::translation::check::{Checker, quote};
use crate::translation::code;

/// The ingress-nginx defaults of `cors-allow-methods`, `cors-allow-headers` and `cors-max-age`.
const METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const HEADERS: &str =
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const MAX_AGE: u32 = 1_728_000;

/// Reads the `cors-*` annotations, which have no effect without `enable-cors`.
pub(super) fn cors(nginx: &mut Annotations, check: &mut Checker) -> Option<Cors> {
    if nginx.flag("enable-cors", check) != Some(true) {
        let settings =
            ["allow-origin", "allow-methods", "allow-headers", "allow-credentials", "expose-headers", "max-age"];
        settings.iter().for_each(|name| drop(nginx.left.remove(&format!("cors-{name}"))));
        return None;
    }
    // As in ingress-nginx, a list with any other character gives way to the default. So `*` does not allow everything.
    let mut list = |name, allowed, others: &str, default| {
        let is_valid = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c));
        nginx.parsed(name, allowed, check, |text| is_valid(text).then(|| words(text))).unwrap_or_else(|| words(default))
    };
    let allow_methods = list("cors-allow-methods", "a list of methods, without *", ", ", METHODS);
    let allow_headers = list("cors-allow-headers", "a list of header names, without *", ", -_", HEADERS);
    let expose_headers = list("cors-expose-headers", "a list of header names", ", -_*", "");
    let origins = words(&nginx.text("cors-allow-origin").unwrap_or_else(|| "*".to_owned()).to_ascii_lowercase());
    let (allowed, refused): (Vec<_>, Vec<_>) = origins.into_iter().partition(|origin| is_origin(origin));
    for origin in refused {
        let expected = "*, null, or SCHEME://HOST with an optional '*.' before the host and an optional port";
        let message = format!("{} is not allowed, so it is ignored: expected {expected}", quote(&origin));
        check.error(code::VALUE, &nginx.field("cors-allow-origin"), message);
    }
    // ingress-nginx responds with the origin `*` here, for which browsers do not allow credentials.
    let any = allowed.iter().any(|origin| origin == "*");
    let credentials = nginx.flag("cors-allow-credentials", check);
    if any && credentials == Some(true) {
        let message = "is ignored: credentials require explicit origins in cors-allow-origin; \
                       browsers refuse them with the * that ingress-nginx sends, too";
        check.warn(code::CONFLICT, &nginx.field("cors-allow-credentials"), message);
    }
    Some(Cors {
        allow_origins: if any { vec!["*".to_owned()] } else { allowed },
        allow_credentials: credentials.unwrap_or(true) && !any,
        allow_methods,
        allow_headers,
        expose_headers,
        max_age: nginx.parsed("cors-max-age", "seconds", check, |text| text.parse().ok()).unwrap_or(MAX_AGE),
        narrow_wildcards: true,
    })
}

fn words(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Any scheme is allowed, for mobile apps and browser extensions. A host that is only `*` is not.
fn is_origin(text: &str) -> bool {
    let Some((scheme, authority)) = text.split_once("://") else { return text == "*" || text == "null" };
    let (host, port) = authority.split_once(':').unwrap_or((authority, "0"));
    let is_word =
        |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_word(scheme) && host.strip_prefix("*.").unwrap_or(host).split('.').all(is_word) && port.parse::<u16>().is_ok()
}
