//! External authorization: `auth-url` and its related annotations, and the same keys of a controller's ConfigMap.

use std::collections::BTreeMap;
use std::time::Duration;

use meshgate_core::filter::{auth_template, modifiable};
use meshgate_core::intent::{ExternalAuthOptions, GlobalAuth, ObjectReference};
use meshgate_core::snapshot::{AuthCache, AuthOptions, ExternalAuth};
use meshgate_core::snippet::duration;

use super::auth_snippet::{self, Declared};
use super::backends::secret_reference;
use super::{Annotations, GLOBAL, auth_url};
use crate::translation::check::{Checker, quote};
use crate::translation::code;

/// The settings that have no effect without `auth-url`.
const SETTINGS: [&str; 10] = [
    "auth-always-set-cookie",
    "auth-cache-duration",
    "auth-cache-key",
    "auth-method",
    "auth-proxy-set-headers",
    "auth-request-redirect",
    "auth-response-headers",
    "auth-signin",
    "auth-signin-redirect-param",
    "auth-snippet",
];

/// The default of `auth-cache-duration`.
const CACHE_DURATION: &str = "200 202 401 5m";

/// A setting that cannot be enforced, and why.
type Refusal = (&'static str, String);

/// Reads the `global-auth-*` and `no-auth-locations` keys of a controller's ConfigMap.
pub(in crate::translation) fn global_auth(data: &BTreeMap<String, String>, check: &mut Checker) -> GlobalAuth {
    let mut keys = Annotations::new(GLOBAL, data);
    // ingress-nginx has no such key.
    keys.left.remove("auth-proxy-set-headers");
    let auth = external(&mut keys, &Declared::of(data), check);
    let exempt = data.get("no-auth-locations").map(|list| items(list).map(str::to_owned).collect());
    GlobalAuth { broken: auth.is_none(), auth: auth.flatten(), exempt }
}

/// Reads the external authorization settings. The outer `None` means that they are unsupported and the Ingress must
/// fail closed.
pub(super) fn external(
    nginx: &mut Annotations,
    declared: &Declared,
    check: &mut Checker,
) -> Option<Option<Box<ExternalAuthOptions>>> {
    let read = nginx.text("auth-url").map(|url| read(&url, nginx, declared, check)).transpose();
    SETTINGS.iter().for_each(|name| drop(nginx.left.remove(*name)));
    match read {
        Ok(auth) => Some(auth.map(Box::new)),
        Err((name, why)) => {
            let message = format!("{why}; ignoring it could admit the wrong clients, so requests get 500");
            check.error(code::UNSUPPORTED, &nginx.field(name), message);
            None
        }
    }
}

fn read(
    url: &str,
    nginx: &mut Annotations,
    declared: &Declared,
    check: &mut Checker,
) -> Result<ExternalAuthOptions, Refusal> {
    let known = declared.names.as_slice();
    let namespace = check.object.as_ref().map(|object| object.namespace.to_string()).unwrap_or_default();
    let parsed = auth_url::parse(url, &namespace, known).map_err(|why| unusable("auth-url", url, &why))?;
    let method = nginx.text("auth-method");
    if let Some(method) = method.as_deref().filter(|method| !auth_snippet::is_method(method)) {
        return Err(unusable("auth-method", method, "expected a method in upper case"));
    }
    let names = nginx.text("auth-response-headers").unwrap_or_default();
    let headers: Option<Vec<String>> = items(&names).map(|name| Some(modifiable(name)?.as_str().to_owned())).collect();
    let headers =
        headers.ok_or_else(|| unusable("auth-response-headers", &names, "expected headers that a route may set"))?;
    let parameter = nginx.text("auth-signin-redirect-param").unwrap_or_else(|| "rd".to_owned());
    let sign_in = optional(nginx, "auth-signin", check, |text| auth_url::sign_in(text, &parameter, known));
    let durations = nginx.text("auth-cache-duration").unwrap_or_else(|| CACHE_DURATION.to_owned());
    let expected = "expected statuses and times, such as \"200 202 10m, 401 5m\"";
    let lifetimes = lifetimes(&durations).ok_or_else(|| unusable("auth-cache-duration", &durations, expected))?;
    let key = optional(nginx, "auth-cache-key", check, |text| auth_template(text, known));
    let path = parsed.path.as_literal().unwrap_or(parsed.path.as_str()).to_owned();
    let options = Box::new(AuthOptions {
        path: Some(parsed.path).filter(|path| path.as_literal().is_none()),
        tls: parsed.tls,
        redirect: optional(nginx, "auth-request-redirect", check, |text| auth_template(text, known)),
        always_set_cookie: nginx.flag("auth-always-set-cookie", check).unwrap_or(false),
        cache: key.map(|key| AuthCache { key, lifetimes }),
        ..AuthOptions::default()
    });
    let mut filter = ExternalAuth { target: None, host: parsed.host_header, path, method, headers, sign_in, options };
    let snippet = nginx.left.remove("auth-snippet").unwrap_or_default();
    auth_snippet::apply(&snippet, declared, &mut filter).map_err(|why| ("auth-snippet", why))?;
    let config_map = |name: String| ObjectReference { kind: "ConfigMap".to_owned(), ..secret_reference(&name) };
    Ok(ExternalAuthOptions {
        service: parsed.service,
        host: parsed.host,
        header_map: nginx.text("auth-proxy-set-headers").map(config_map),
        known_variables: known.to_vec(),
        is_global: nginx.prefix == GLOBAL,
        filter,
    })
}

fn unusable(name: &'static str, value: &str, why: &str) -> Refusal {
    (name, format!("{} is not supported: {why}", quote(value)))
}

/// Takes a setting that admits nobody if it is left out. An invalid value is reported and ignored.
fn optional<T>(
    nginx: &mut Annotations,
    name: &str,
    check: &mut Checker,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Option<T> {
    let text = nginx.text(name)?;
    let report = |why: String| {
        check.error(
            code::VALUE,
            &nginx.field(name),
            format!("{} is not allowed, so it is ignored: {why}", quote(&text)),
        );
    };
    parse(&text).map_err(report).ok()
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Parses entries in the form of nginx's `proxy_cache_valid`.
fn lifetimes(list: &str) -> Option<Vec<(u16, Duration)>> {
    let mut lifetimes = Vec::new();
    for entry in items(list) {
        let words: Vec<&str> = entry.split_whitespace().collect();
        let (time, statuses) = words.split_last()?;
        // A last word without a unit is a status.
        let time = duration(time).filter(|_| time.ends_with(char::is_alphabetic))?;
        for status in if statuses.is_empty() { &["200", "301", "302"][..] } else { statuses } {
            let status =
                if *status == "any" { 0 } else { status.parse().ok().filter(|code| (100..600).contains(code))? };
            if lifetimes.iter().all(|(known, _)| *known != status) {
                lifetimes.push((status, time));
            }
        }
    }
    Some(lifetimes)
}
