//! What the paths of an Ingress mean, where the specification leaves it open: what they mean to ingress-nginx.

use crate::expression::literal_start;
use crate::intent::{Ingress, IngressPath, IngressPathType};
use crate::snapshot::{Filter, PathMatch, PathRewrite, Rewrite};

/// How a path is matched. What the specification leaves to implementations is as with ingress-nginx: `/wp-login` is also
/// `/wp-login.php`, or what is asked of requests for it would not be asked there.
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

/// A prefix of whole segments; none is the root.
pub(crate) fn prefix(path: &str) -> PathMatch {
    PathMatch::Prefix(if path.is_empty() { "/".to_owned() } else { path.to_owned() })
}

/// As the Ingress has it.
fn written(path: &PathMatch) -> Option<&str> {
    match path {
        PathMatch::Exact(text)
        | PathMatch::Prefix(text)
        | PathMatch::TextPrefix(text)
        | PathMatch::RegexPrefix(text) => Some(text),
        PathMatch::Regex(_) | PathMatch::Rpc(_) => None,
    }
}

/// Is it for HTTP-01 challenges (RFC 8555 8.3)? They are answered without TLS: there may be no good certificate yet.
pub(crate) fn is_challenge(path: &PathMatch) -> bool {
    written(path).is_some_and(|text| text.starts_with("/.well-known/acme-challenge"))
}

/// A filter of the Ingress on one path: a path that would be rewritten to itself stays, with all that follows it.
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

/// A text with which every path begins that an expression can match, also one that only PCRE can read.
pub(crate) fn common_start(expression: &str) -> &str {
    Some(literal_start(expression)).filter(|start| !start.is_empty()).unwrap_or("/")
}

/// In the place of an expression that can't be used: it matches all that the expression could. Expressions take
/// precedence by their length, so empty groups make it as long.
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
