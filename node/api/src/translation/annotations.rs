//! Translates the annotations of an Ingress. Supported ingress-nginx annotations become options, and the others are
//! reported as findings. `docs/reference/ingress-nginx.md` lists them all.

use std::collections::BTreeMap;

use meshgate_core::intent::{HttpsRedirect, IngressOptions};
use meshgate_core::sanitize::path::assembled;
use meshgate_core::snapshot::{Filter, HeaderModifier, IngressBehavior, PathRewrite, Redirect, Rewrite};

use super::check::{Checker, quote};
use super::{code, pattern};

mod access;
mod affinity;
mod auth_snippet;
mod auth_url;
mod backends;
mod basic_auth;
mod canary;
mod cors;
pub(super) mod declared;
mod external_auth;
mod host_tls;
mod snippets;
mod unsupported;
mod upstream;

pub(super) use external_auth::global_auth;

pub(super) use access::OLD_PREFIX;

pub(super) const NGINX: &str = "nginx.ingress.kubernetes.io/";
const OURS: &str = "meshgate.dev/";

/// The prefix of the ConfigMap keys that mirror the `auth-*` annotations.
const GLOBAL: &str = "global-";

const ALIAS: &str = "server-alias";

/// The annotations with one prefix. Reading an annotation removes it, so the unsupported ones remain at the end.
struct Annotations {
    prefix: &'static str,
    left: BTreeMap<String, String>,
}

impl Annotations {
    fn new(prefix: &'static str, all: &BTreeMap<String, String>) -> Self {
        let ours = all.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())));
        Annotations { prefix, left: ours.collect() }
    }

    fn field(&self, name: &str) -> String {
        let map = if self.prefix == GLOBAL { "data" } else { "metadata.annotations" };
        format!("{map}[\"{}{name}\"]", self.prefix)
    }

    fn text(&mut self, name: &str) -> Option<String> {
        let value = self.left.remove(name)?;
        Some(value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// Takes and parses an annotation. An invalid value is reported and ignored.
    fn parsed<T>(
        &mut self,
        name: &str,
        allowed: &str,
        check: &mut Checker,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let text = self.text(name)?;
        let value = parse(&text);
        if value.is_none() {
            let message = format!("{} is not allowed, so it is ignored: expected {allowed}", quote(&text));
            check.error(code::VALUE, &self.field(name), message);
        }
        value
    }

    fn flag(&mut self, name: &str, check: &mut Checker) -> Option<bool> {
        self.parsed(name, "\"true\" or \"false\"", check, boolean)
    }
}

/// Parses a boolean as ingress-nginx does (Go's `strconv.ParseBool`).
pub(super) fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Translates the annotations into options, and into the behavior that no filter can express.
pub(super) fn options(all: &BTreeMap<String, String>, check: &mut Checker) -> (IngressOptions, IngressBehavior) {
    let mut behavior = IngressBehavior::default();
    let mut ours = Annotations::new(OURS, all);
    let mut nginx = Annotations::new(NGINX, all);
    // Read by `aliases`.
    nginx.text(ALIAS);
    access::report_other_prefix(all, check);
    if let Some(options) = canary::options(&mut nginx, check) {
        return (options, behavior);
    }
    let declared = auth_snippet::Declared::of(&nginx.left);
    let https = https(&mut ours, &mut nginx, check);
    // In ingress-nginx, `rewrite-target` turns paths into regexes, even if its value is invalid.
    let rewrites = nginx.left.get("rewrite-target").is_some_and(|text| !text.trim().is_empty());
    // Fast path: many Ingresses have no further annotations.
    if nginx.left.is_empty() && ours.left.is_empty() {
        return (IngressOptions { https, ..IngressOptions::default() }, behavior);
    }
    let snippets = snippets::read(&mut nginx, check);
    let (regex, mut filters) = changes(&mut nginx, check);
    let cors = cors::cors(&mut nginx, check);
    let (app, pods) = backends::upstream_protocol(&mut nginx, check);
    let access = access::options(&mut nginx, &declared, check);
    let guards = access::access_filters(&mut nginx, check);
    let unreadable = guards.is_none();
    filters.extend(guards.into_iter().flatten());
    let passwords = basic_auth::passwords(&mut nginx, check);
    let auth = external_auth::external(&mut nginx, &declared, check);
    let unreadable = unreadable || passwords.is_none() || auth.is_none();
    let (passwords, auth) = (passwords.flatten(), auth.flatten());
    let (timeouts, upstream) = (upstream::timeouts(&mut nginx, check), upstream::options(&mut nginx, check));
    let session = affinity::session(&mut nginx, &mut behavior, check);
    behavior.request_buffering = request_buffering(&mut nginx, check);
    behavior.is_unlogged = nginx.flag("enable-access-log", check) == Some(false);
    let www = nginx.flag("from-to-www-redirect", check).unwrap_or(false);
    let tls = host_tls::options(&mut nginx, check);
    snippets::forget(&mut nginx);
    let (closed, closes_hosts) = unsupported::report_remaining(nginx, check);
    let (closed, closes_hosts) = (closed || tls.is_none(), closes_hosts || tls.is_none());
    let broken = closed || snippets.closes || unreadable;
    unsupported::report_remaining(ours, check);
    let options = IngressOptions {
        https,
        tls: tls.unwrap_or_default(),
        regex: regex || rewrites,
        filters,
        passwords,
        auth,
        access,
        cors,
        app_root: snippets.app_root,
        location_snippet: snippets.location,
        server_snippet: snippets.server,
        variable_rules: snippets.rules,
        app,
        pods,
        www,
        session,
        timeouts,
        upstream,
        broken,
        closes_hosts: closes_hosts || snippets.closes_hosts,
        ..IngressOptions::default()
    };
    (options, behavior)
}

fn request_buffering(nginx: &mut Annotations, check: &mut Checker) -> Option<bool> {
    nginx.parsed("proxy-request-buffering", "on or off", check, |text| match text {
        "on" => Some(true),
        "off" => Some(false),
        _ => None,
    })
}

/// Returns whether paths are regexes, and the redirect, rewrite and header filters.
fn changes(nginx: &mut Annotations, check: &mut Checker) -> (bool, Vec<Filter>) {
    let rewrite_target = nginx.parsed("rewrite-target", "a path", check, rewrite_target);
    let regex = nginx.flag("use-regex", check).unwrap_or(false);
    let mut filters: Vec<Filter> = redirect(nginx, check).map(Filter::Redirect).into_iter().collect();
    let host = "a host";
    let hostname = nginx.parsed("upstream-vhost", host, check, |text| is_host(text).then(|| text.to_owned()));
    if rewrite_target.is_some() || hostname.is_some() {
        filters.push(Filter::Rewrite(Rewrite { hostname, path: rewrite_target.map(PathRewrite::Template) }));
    }
    let prefix = nginx.parsed("x-forwarded-prefix", "a path", check, |text| {
        (pattern::HEADER_VALUE.test)(text).then(|| text.to_owned())
    });
    filters.extend(prefix.map(|prefix| {
        let set = vec![("X-Forwarded-Prefix".to_owned(), prefix)];
        Filter::RequestHeaders(HeaderModifier { set, ..HeaderModifier::default() })
    }));
    (regex, filters)
}

/// Reads `server-alias`, the additional names of the hosts.
pub(super) fn aliases(all: &BTreeMap<String, String>, check: &mut Checker) -> Vec<String> {
    let mut nginx = Annotations::new(NGINX, all);
    let text = nginx.text(ALIAS).unwrap_or_default().to_ascii_lowercase();
    let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
    let (good, bad): (Vec<&str>, Vec<&str>) = names.partition(|name| (pattern::HOSTNAME.test)(name));
    for name in bad {
        let message = format!("{} is not allowed, so it is ignored: {}", quote(name), pattern::HOSTNAME.allowed);
        check.error(code::VALUE, &nginx.field(ALIAS), message);
    }
    good.into_iter().map(str::to_owned).collect()
}

fn https(ours: &mut Annotations, nginx: &mut Annotations, check: &mut Checker) -> HttpsRedirect {
    let own = ours.flag("ssl-redirect", check);
    let (redirect, force) = (nginx.flag("ssl-redirect", check), nginx.flag("force-ssl-redirect", check));
    match (own, force, redirect) {
        (Some(false), _, _) => HttpsRedirect::Never,
        (_, Some(true), _) => HttpsRedirect::Always,
        (None, _, Some(false)) => HttpsRedirect::Never,
        _ => HttpsRedirect::WithTls,
    }
}

/// Accepts a path whose only variables are `$1` to `$9`.
fn rewrite_target(text: &str) -> Option<String> {
    let variables = text.split('$').skip(1).all(|after| after.starts_with(|c| matches!(c, '1'..='9')));
    let visible = text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'?' && byte != b'#');
    // A target that fails path normalization would reject every request with a misleading client error.
    let fit = text.split('/').all(|segment| matches!(segment, "." | "..") || assembled(segment).is_some());
    (text.starts_with(['/', '$']) && variables && visible && fit).then(|| text.to_owned())
}

fn is_host(text: &str) -> bool {
    let (host, port) = text.split_once(':').unwrap_or((text, "80"));
    pattern::subdomain(&host.to_ascii_lowercase()) && port.parse::<u16>().is_ok()
}

/// `temporal-redirect`, or else `permanent-redirect`.
fn redirect(nginx: &mut Annotations, check: &mut Checker) -> Option<Redirect> {
    let mut found = None;
    for (name, default) in [("temporal-redirect", 302), ("permanent-redirect", 301)] {
        let status = redirect_status(nginx, name, check);
        let allowed = "a URL that starts with http://, https:// or '/'";
        let to = nginx.parsed(name, allowed, check, location);
        found = found.or(to.map(|to| Redirect { status: status.unwrap_or(default), ..to }));
    }
    found
}

/// The status that `NAME-code` gives a redirect.
fn redirect_status(nginx: &mut Annotations, name: &str, check: &mut Checker) -> Option<u16> {
    nginx.parsed(&format!("{name}-code"), "301, 302, 303, 307 or 308", check, |text| {
        text.parse().ok().filter(|status| [301, 302, 303, 307, 308].contains(status))
    })
}

/// Parses a redirect target: a fixed URL or path, or an origin followed by `$request_uri`.
fn location(text: &str) -> Option<Redirect> {
    if let Some(base) = text.strip_suffix("$request_uri") {
        let (scheme, authority) = base.split_once("://").filter(|(scheme, _)| matches!(*scheme, "http" | "https"))?;
        let (host, port) = match authority.split_once(':') {
            Some((host, port)) => (host, Some(port.parse().ok()?)),
            None => (authority, None),
        };
        let hostname = Some(host.to_ascii_lowercase()).filter(|host| pattern::subdomain(host))?;
        return Some(Redirect {
            scheme: Some(scheme.to_owned()),
            hostname: Some(hostname),
            port,
            ..Redirect::default()
        });
    }
    let starts = ["http://", "https://", "/"].iter().any(|start| text.starts_with(start));
    let visible = text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'$');
    (starts && visible).then(|| Redirect { location: Some(text.to_owned()), ..Redirect::default() })
}
