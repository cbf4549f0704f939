//! Interprets the hosts and paths of an Ingress. Where the specification leaves a choice, this follows ingress-nginx.

use crate::intent::{IngressPath, IngressPathType};
use crate::object::Ingress;
use crate::route_regex::literal_prefix;
use crate::snapshot::{Filter, HostPattern, PathMatch, PathRewrite, Rewrite};

/// Returns the host pattern of a path.
pub(crate) fn host(path: &IngressPath) -> HostPattern {
    path.host.as_deref().map_or(HostPattern::Any, HostPattern::of_ingress)
}

/// Adds `www.` to an exact host, or removes it if present.
pub(crate) fn other_way(host: &HostPattern) -> Option<HostPattern> {
    let HostPattern::Exact(name) = host else { return None };
    Some(HostPattern::Exact(name.strip_prefix("www.").map_or_else(|| format!("www.{name}"), str::to_owned)))
}

/// Returns the match for a path. As in ingress-nginx, an `ImplementationSpecific` `/wp-login` also matches
/// `/wp-login.php`; otherwise such requests would bypass the path's access rules.
pub(crate) fn path_match(ingress: &Ingress, path: &IngressPath) -> PathMatch {
    match path.path_type {
        IngressPathType::Exact => PathMatch::Exact(path.path.clone()),
        _ if ingress.options.regex => PathMatch::RegexPrefix(path.path.clone()),
        IngressPathType::ImplementationSpecific if !path.path.is_empty() && !path.path.ends_with('/') => {
            PathMatch::TextPrefix(path.path.clone())
        }
        IngressPathType::Prefix | IngressPathType::ImplementationSpecific => prefix(&path.path),
    }
}

/// Returns whether a match is one of the usual ways to cover all paths.
pub(super) fn is_root(path: &PathMatch) -> bool {
    match path {
        PathMatch::Prefix(text) => text == "/",
        PathMatch::RegexPrefix(text) => ["/", "/.*", "/(.*)", "/?(.*)", "/()(.*)"].contains(&text.as_str()),
        _ => false,
    }
}

/// Returns a prefix match on whole segments. An empty path is the root.
pub(crate) fn prefix(path: &str) -> PathMatch {
    PathMatch::Prefix(if path.is_empty() { "/".to_owned() } else { path.to_owned() })
}

/// Returns the match that ingress-nginx gives a literal path on a host with regex paths: any path that begins with it,
/// in any case. Returns `None` if that adds nothing, or would take over the whole host.
pub(crate) fn as_on_regex_host(path: &PathMatch) -> Option<PathMatch> {
    let (PathMatch::Exact(text) | PathMatch::Prefix(text) | PathMatch::TextPrefix(text)) = path else { return None };
    (text != "/" && !is_challenge(path)).then(|| PathMatch::RegexPrefix(regex_syntax::escape(text).replace("\\-", "-")))
}

/// Returns the path as written in the Ingress.
pub(super) fn written(path: &PathMatch) -> Option<&str> {
    match path {
        PathMatch::Exact(text)
        | PathMatch::Prefix(text)
        | PathMatch::TextPrefix(text)
        | PathMatch::RegexPrefix(text) => Some(text),
        PathMatch::Regex(_) | PathMatch::Rpc(_) => None,
    }
}

/// Returns whether a path is for HTTP-01 challenges (RFC 8555 8.3). These are served without TLS, because there may be
/// no valid certificate yet.
pub(crate) fn is_challenge(path: &PathMatch) -> bool {
    written(path).is_some_and(|text| text.starts_with("/.well-known/acme-challenge"))
}

/// Adapts an Ingress-wide filter to one path. A rewrite of the path to itself is dropped, so the rest of the request
/// path is preserved.
pub(crate) fn on_path(filter: &Filter, path: &PathMatch) -> Option<Filter> {
    match filter {
        Filter::Rewrite(Rewrite { hostname, path: Some(PathRewrite::Template(target)) })
            if written(path) == Some(target) =>
        {
            hostname.is_some().then(|| Filter::Rewrite(Rewrite { hostname: hostname.clone(), path: None }))
        }
        _ => Some(filter.clone()),
    }
}

/// Returns a literal prefix of every path that a regex can match. It also works for regexes that only PCRE can parse.
pub(crate) fn common_start(expression: &str) -> &str {
    Some(literal_prefix(expression)).filter(|start| !start.is_empty()).unwrap_or("/")
}

/// Returns a replacement for an invalid regex that matches at least the same paths. Precedence depends on length, so
/// the replacement is padded with empty groups.
pub(crate) fn stand_in(expression: &str) -> PathMatch {
    let start = common_start(expression);
    let missing = expression.chars().count().saturating_sub(start.chars().count());
    PathMatch::RegexPrefix(format!("{start}{}", "()".repeat(missing.div_ceil(2))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_that_an_expression_matches_begins_alike() {
        let cases = [
            ("/admin/(?!health).*", "/admin/"),
            ("/admin(/|$)(?!x)", "/admin"),
            ("/admins?(?!x)", "/admin"),
            ("/a[|](?!x)", "/a"),
            ("/a(?!x)|/b", "/"),
            (r"/a\((?!x)|/b", "/"),
            ("/a[(](?!x)|/b", "/"),
            ("/?(?!x)", "/"),
        ];
        for (expression, start) in cases {
            assert_eq!(common_start(expression), start, "{expression}");
        }
    }
}
