//! Timeouts, error pages, load balancing, retries, response rewriting and mirrors. None of these restricts access, so
//! an invalid value is reported and ignored.

use std::net::Ipv6Addr;
use std::time::Duration;

use meshgate_core::intent::{MirrorOptions, UpstreamOptions};
use meshgate_core::snapshot::{Balancing, FailoverConditions, MirrorRequest, ResponseRewrite, Timeouts};
use meshgate_core::template::{Template, Variable};

use super::Annotations;
use crate::translation::check::Checker;
use crate::translation::{code, pattern};

/// The default of `upstream-hash-by-subset-size`.
const SUBSET_SIZE: u32 = 3;

/// Reads `proxy-read-timeout` and `proxy-send-timeout`. As in ingress-nginx, a value with a unit is ignored.
pub(super) fn timeouts(nginx: &mut Annotations, check: &mut Checker) -> Timeouts {
    let mut read = |name| {
        let allowed = "a whole number of seconds without a unit, at least 1";
        nginx.parsed(name, allowed, check, |text| seconds(text).filter(|time| !time.is_zero()))
    };
    Timeouts { idle: read("proxy-read-timeout"), send: read("proxy-send-timeout"), ..Timeouts::default() }
}

fn seconds(text: &str) -> Option<Duration> {
    text.parse::<u32>().ok().map(|seconds| Duration::from_secs(seconds.into()))
}

/// Reads all other annotations of this module.
pub(super) fn options(nginx: &mut Annotations, check: &mut Checker) -> UpstreamOptions {
    let statuses = "statuses from 400 to 599, separated by commas";
    let conditions = "off, or any of error, timeout, invalid_header, non_idempotent, http_403, http_404, http_429, \
                      http_500, http_502, http_503 and http_504, separated by spaces";
    let service = |text: &str| pattern::subdomain(text).then(|| text.to_owned());
    UpstreamOptions {
        error_codes: nginx.parsed("custom-http-errors", statuses, check, UpstreamOptions::parse_error_codes),
        class_error_codes: Vec::new(),
        intercept_errors: nginx.flag("disable-proxy-intercept-errors", check).map(|disable| !disable),
        default_backend: nginx.parsed("default-backend", "the name of a Service in this namespace", check, service),
        balancing: balancing(nginx, check),
        next_upstream: nginx.parsed("proxy-next-upstream", conditions, check, FailoverConditions::parse),
        next_upstream_tries: nginx.parsed("proxy-next-upstream-tries", "a number", check, |text| text.parse().ok()),
        next_upstream_timeout: nginx.parsed("proxy-next-upstream-timeout", "a whole number of seconds", check, seconds),
        response: response_rewrite(nginx, check),
        mirror: mirror(nginx, check),
    }
}

/// A template whose variables all come from the request.
fn template(text: &str) -> Option<Template> {
    let is_unset =
        |one: &Variable| matches!(one, Variable::Custom(_) | Variable::Group(_) | Variable::ResponseHeader(_));
    Template::parse(text).ok().filter(|template| !template.variables().any(is_unset))
}

fn balancing(nginx: &mut Annotations, check: &mut Checker) -> Option<Balancing> {
    let allowed = "text with variables of the request, such as $request_uri, $remote_addr, $http_NAME, $cookie_NAME or \
                   $arg_NAME";
    let key = nginx.parsed("upstream-hash-by", allowed, check, template);
    let has_subsets = nginx.flag("upstream-hash-by-subset", check).unwrap_or(false);
    let size = nginx.parsed("upstream-hash-by-subset-size", "a number", check, |text| text.parse::<u32>().ok());
    let subset = if has_subsets { size.filter(|size| *size > 0).unwrap_or(SUBSET_SIZE) } else { 1 };
    let hash = key.map(|key| Balancing::Hash { key, subset });
    let named = nginx.parsed("load-balance", "round_robin or ewma", check, |text| {
        match text.to_ascii_lowercase().as_str() {
            "round_robin" => Some(Some(Balancing::RoundRobin)),
            "ewma" => Some(Some(Balancing::LeastLoaded)),
            // These only repeat what `upstream-hash-by` or `affinity` selects.
            "chash" | "chashsubset" if hash.is_some() => Some(None),
            "sticky_balanced" | "sticky_persistent" => Some(None),
            _ => None,
        }
    });
    hash.or(named.flatten())
}

fn response_rewrite(nginx: &mut Annotations, check: &mut Checker) -> ResponseRewrite {
    let mut url = |name| {
        let allowed = "off, or the start of a URL; ingress-nginx ignores regular expressions too";
        let parse = |text: &str| match text {
            // `default` replaces the name of nginx's upstream block, which no backend knows.
            "off" | "default" => Some(None),
            text if text.starts_with('~') || text.contains(' ') => None,
            text => template(text).map(Some),
        };
        nginx.parsed(name, allowed, check, parse).flatten()
    };
    let redirect = url("proxy-redirect-from").zip(url("proxy-redirect-to"));
    let mut pair = |name| {
        let allowed = "off, or the text to find and its replacement, without variables or regular expressions";
        nginx.parsed(name, allowed, check, replacement).flatten()
    };
    ResponseRewrite { redirect, cookie_domain: pair("proxy-cookie-domain"), cookie_path: pair("proxy-cookie-path") }
}

/// Parses `off` or two words.
fn replacement(text: &str) -> Option<Option<(String, String)>> {
    let is_plain = |word: &str| {
        !word.starts_with('~') && word.bytes().all(|byte| byte.is_ascii_graphic() && !b"$;\"'\\".contains(&byte))
    };
    match text.split_whitespace().collect::<Vec<_>>().as_slice() {
        ["off"] => Some(None),
        [from, to] if is_plain(from) && is_plain(to) => Some(Some(((*from).to_owned(), (*to).to_owned()))),
        _ => None,
    }
}

fn mirror(nginx: &mut Annotations, check: &mut Checker) -> Option<MirrorOptions> {
    let allowed = "a URL such as https://copy.example$request_uri, without variables in its host";
    let mirror = nginx.parsed("mirror-target", allowed, check, mirror_target);
    let host =
        nginx.parsed("mirror-host", "a host", check, |text| template(text).filter(|_| !text.contains([' ', '/'])));
    let body = nginx.parsed("mirror-request-body", "\"on\" or \"off\"", check, |text| {
        ["on", "off"].contains(&text).then(|| text == "on")
    });
    if mirror.is_none() && host.is_some() {
        check.warn(code::CONFLICT, &nginx.field("mirror-host"), "is ignored: it needs a valid mirror-target");
    }
    let mut mirror = mirror?;
    mirror.request.host = host.unwrap_or(mirror.request.host);
    mirror.request.body = body.unwrap_or(true);
    Some(mirror)
}

fn mirror_target(url: &str) -> Option<MirrorOptions> {
    let (scheme, rest) = url.split_once("://").filter(|_| url.bytes().all(|byte| byte.is_ascii_graphic()))?;
    let (https, default_port) = match scheme {
        "http" => (false, 80),
        "https" => (true, 443),
        _ => return None,
    };
    let (authority, target) = rest.split_at(rest.find(['/', '$']).unwrap_or(rest.len()));
    let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)?),
        None => (authority, default_port),
    };
    let host = host.to_ascii_lowercase();
    let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    if !pattern::subdomain(&host) && in_brackets.is_none_or(|address| address.parse::<Ipv6Addr>().is_err()) {
        return None;
    }
    let target = match target {
        "" => template("$request_uri")?,
        // nginx adds the query to a target without variables.
        fixed if !fixed.contains(['$', '?']) => template(&format!("{fixed}$is_args$args"))?,
        target => template(target)?,
    };
    let starts_with_path = matches!(target.variables().next(), Some(Variable::RequestUri | Variable::Path));
    if target.as_str().starts_with('$') && !starts_with_path {
        return None;
    }
    let request = MirrorRequest { host: Template::literal(&host), target, body: true };
    Some(MirrorOptions { https, host, port, request })
}
