//! The keys that restrict access to all Ingresses, or what Ingresses may declare.

use meshgate_core::object::ControllerSettings;
use meshgate_core::snapshot::{Blocklist, Filter, ValuePatterns};
use meshgate_core::snippet::{self, Directive};

use super::keys;
use super::reader::{Reader, list};
use crate::translation::annotations::declared::{CRITICAL, HIGH, MEDIUM};
use crate::translation::check::quote;

/// The directives outside a `server` block that only define something or tune nginx.
const HARMLESS: &str = "access_log env error_log geo limit_conn_zone limit_req_zone load_module log_format map pcre_jit \
                        proxy_cache_path resolver resolver_timeout sendfile server_tokens split_clients thread_pool \
                        timer_resolution upstream";

/// The prefixes of further directives that tune nginx.
const HARMLESS_PREFIXES: &str = "brotli gzip http2_ keepalive_ map_hash_ proxy_buffer proxy_headers_hash_ tcp_ worker_ \
                                 client_body_buffer client_header_buffer large_client_header_ variables_hash_";

pub(super) fn read(reader: &mut Reader<'_>, settings: &mut ControllerSettings) {
    let blocklist = Blocklist {
        clients: reader.ranges("block-cidrs").unwrap_or_default(),
        user_agents: patterns(reader, "block-user-agents"),
        referers: patterns(reader, "block-referers"),
    };
    if blocklist != Blocklist::default() {
        settings.traffic.filters.push(Filter::Block(Box::new(blocklist)));
    }
    let mut status = |key| {
        let parse = |text: &str| text.parse::<u16>().ok().filter(|status| (400..600).contains(status));
        reader.parsed(key, "a status from 400 to 599", parse)
    };
    settings.traffic.rate_limit_status = status("limit-req-status-code");
    settings.traffic.concurrency_limit_status = status("limit-conn-status-code");
    for (key, problem) in [
        (
            "enable-modsecurity",
            "is not supported: attach a web application firewall with a RoutePolicy (docs/guides/waf.md)",
        ),
        ("plugins", "is not supported: Lua code is never run"),
    ] {
        if reader.text(key).is_some_and(|value| !keys::is_off(value)) {
            reader.deny(key, problem);
        }
    }
    for key in ["http-snippet", "main-snippet", "stream-snippet"] {
        outer_snippet(reader, key);
    }
    settings.allows_other_namespaces = reader.flag("allow-cross-namespace-resources") == Some(true);
    forbid(reader, settings);
}

/// Reads a list of the keys of an nginx `map`: `~REGEX`, `~*REGEX` or a whole value, each with optional quotes.
fn patterns(reader: &mut Reader<'_>, key: &str) -> ValuePatterns {
    let (mut values, mut regexes) = (Vec::new(), Vec::new());
    for item in list(reader.text(key).unwrap_or_default()) {
        let unquoted = ['"', '\''].into_iter().find_map(|mark| item.strip_prefix(mark)?.strip_suffix(mark));
        if unquoted.is_none() && item.starts_with(['"', '\'']) {
            reader.deny(key, &format!("{} has no closing quote", quote(item)));
            return ValuePatterns::default();
        }
        let item = unquoted.unwrap_or(item).replace("\\\"", "\"").replace("\\'", "'").replace("\\\\", "\\");
        match (item.strip_prefix("~*"), item.strip_prefix('~')) {
            (Some(regex), _) => regexes.push(format!("(?i){regex}")),
            (None, Some(regex)) => regexes.push(regex.to_owned()),
            (None, None) => values.push(item.strip_prefix('\\').unwrap_or(&item).to_owned()),
        }
    }
    ValuePatterns::new(values, regexes).unwrap_or_else(|problem| {
        reader.deny(key, &problem);
        ValuePatterns::default()
    })
}

/// Checks a snippet that is outside all `server` blocks. None is applied, so each must be harmless.
fn outer_snippet(reader: &mut Reader<'_>, key: &str) {
    let Some(text) = reader.text(key) else { return };
    match snippet::parse(text) {
        Err(error) => reader.deny(key, &format!("line {}: {}", error.line, error.message)),
        Ok(directives) => match directives.iter().find(|directive| !is_harmless(directive)) {
            Some(Directive { line, name, .. }) => {
                reader.deny(key, &format!("line {line}: {} is not supported", quote(name)))
            }
            None => {
                reader.warn(key, "is ignored: it restricts no request; what it defines is not available to snippets")
            }
        },
    }
}

fn is_harmless(Directive { name, block, .. }: &Directive) -> bool {
    // A server without a name has a port of its own, so it takes no requests from an Ingress.
    let is_separate = name == "server" && block.iter().flatten().all(|inner| inner.name != "server_name");
    is_separate
        || HARMLESS.split_whitespace().any(|harmless| harmless == name)
        || HARMLESS_PREFIXES.split_whitespace().any(|prefix| name.starts_with(prefix))
}

/// Only explicit values forbid annotations, because the defaults differ between versions of ingress-nginx.
fn forbid(reader: &mut Reader<'_>, settings: &mut ControllerSettings) {
    const RISK: &str = "annotations-risk-level";
    const SNIPPETS: &str = "allow-snippet-annotations";
    let allowed = reader.parsed(RISK, "Critical, High, Medium or Low", |text| {
        ["critical", "high", "medium", "low"].iter().position(|level| level.eq_ignore_ascii_case(text))
    });
    let riskier = [CRITICAL, HIGH, MEDIUM].into_iter().take(allowed.unwrap_or(0));
    settings.forbidden.extend(riskier.flat_map(str::split_whitespace).map(|name| (name, RISK)));
    if reader.flag(SNIPPETS) == Some(false) {
        settings.forbidden.extend(CRITICAL.split_whitespace().map(|name| (name, SNIPPETS)));
    }
}
