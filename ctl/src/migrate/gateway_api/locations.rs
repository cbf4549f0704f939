//! Converts the locations and rewrites of a `server-snippet` that only deny, respond or redirect into rules of their own.

use meshgate_core::snapshot::rules::{
    ABORT, AfterRewrite, LocationMatch, Replacement, RequestRules, Statement, UNMATCHED,
};
use meshgate_core::snapshot::{Filter, PathMatch};
use serde_json::json;

use super::hosts::{Host, HostRule};
use super::obstacle::{Obstacle, unsupported_if};
use super::paths::{Path, escape};
use super::rule::{Action, Entry, RuleConverter};
use super::statements::url_of;

impl RuleConverter<'_> {
    /// The rules for the locations that compete with one rule of a host. They take precedence over all of its paths.
    pub(super) fn locations(&mut self, host: &Host<'_>, compiled: HostRule<'_>) -> Result<Vec<Entry>, Obstacle> {
        let filters = &compiled.rule.filters;
        let statements =
            filters.iter().find_map(|it| if let Filter::Rules(rules) = it { Some(&rules.host[..]) } else { None });
        let statements = statements.unwrap_or_default();
        let mut entries: Vec<Entry> = Vec::new();
        for statement in statements {
            let mut declared = host.rules.iter().flat_map(|it| &it.rule.matches).map(|it| &it.path);
            let (mut entry, is_first) = match statement {
                Statement::Location(location, block) => {
                    let path = path_of(location)
                        .ok_or_else(|| Obstacle::no_equivalent("a location with special characters"))?;
                    let is_first = declared.all(|other| precedes(location, &path, other));
                    (Entry { path, ..self.reply(statements, block, filters)? }, is_first)
                }
                Statement::Rewrite(
                    Some(pattern),
                    target @ Replacement { then: AfterRewrite::Redirect(status), .. },
                ) => {
                    let path = Path::of_anchored(&pattern.source)
                        .ok_or_else(|| Obstacle::no_equivalent("a rewrite whose regex lacks ^"))?;
                    // In an HTTPRoute, an exact path precedes every regex.
                    let is_first =
                        declared.all(|other| !matches!(other, PathMatch::Exact(_)) || is_apart(&path, other));
                    let mut entry = Entry { path, ..self.without_backend(statements, None)? };
                    let redirect = json!({"to": url_of(target), "statusCode": status, "keepQuery": target.keeps_query});
                    entry.action.policy.insert("redirect".to_owned(), redirect);
                    (entry, is_first)
                }
                _ => continue,
            };
            let overlaps = !is_first || entries.iter().any(|other| other.path.may_overlap(&entry.path));
            unsupported_if(overlaps, "a location or rewrite that overlaps with another path")?;
            // The router itself keeps other spellings from getting past a direct response.
            if !entry.action.policy.contains_key("directResponse") {
                entry.path = with_any_slashes(entry.path, matches!(statement, Statement::Location(..)));
            }
            entry.action.attached = compiled.route.policies.iter().map(|it| it.policy.name.to_string()).collect();
            entries.push(entry);
        }
        Ok(entries)
    }

    /// A rule that replies as the `block` of a location does.
    fn reply(&mut self, host: &[Statement], block: &[Statement], filters: &[Filter]) -> Result<Entry, Obstacle> {
        // `return` runs before `deny`.
        let own = Vec::from_iter(block.iter().filter(|it| **it != Statement::Access(false, None)));
        let status = match own[..] {
            [] if !block.is_empty() => 403,
            [Statement::Respond(status @ 400.., body)] if *status != ABORT && body.is_empty() => *status,
            [redirect @ Statement::Redirect(..)] => return self.without_backend(host, Some(redirect)),
            _ => {
                return Err(Obstacle::no_equivalent(
                    "a location that does more than deny all, redirect or return a bare error",
                ));
            }
        };
        let has_page =
            filters.iter().any(|it| matches!(it, Filter::ErrorPages(pages) if pages.codes.contains(&status)));
        unsupported_if(has_page, "a location whose status is in custom-http-errors")?;
        let mut entry = self.without_backend(host, None)?;
        entry.action.policy.insert("directResponse".to_owned(), json!({"status": status}));
        Ok(entry)
    }

    /// A rule with the headers that it inherits from the `host`, and perhaps a redirect.
    fn without_backend(&mut self, host: &[Statement], redirect: Option<&Statement>) -> Result<Entry, Obstacle> {
        let rules = RequestRules { host: host.to_vec(), path: Vec::from_iter(redirect.cloned()), is_optional: false };
        let mut entry = Entry::catch_all(self.name.clone(), Action::default());
        self.statements(&rules, &PathMatch::Prefix("/".to_owned()), &mut entry)?;
        entry.action.policy = entry.action.for_redirect();
        Ok(entry)
    }
}

/// The match for a location. nginx compares decoded paths, so its text must have no other spelling.
fn path_of(location: &LocationMatch) -> Option<Path> {
    let is_plain = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "/-_.".contains(c));
    match location {
        LocationMatch::Exact(text) => is_plain(text).then(|| Path::Exact(text.clone())),
        LocationMatch::Prefix(text) | LocationMatch::FinalPrefix(text) => {
            is_plain(text).then(|| Path::Regex { pattern: format!("{}.*", escape(text)), start: text.clone() })
        }
        LocationMatch::Regex(regex) => {
            let flags = if regex.source.starts_with("(?i)") { "(?i)" } else { "" };
            let source = &regex.source[flags.len()..];
            let anchored = source.strip_prefix('^');
            let escaped = anchored.unwrap_or(source);
            let text = escaped.replace(r"\.", ".");
            let pattern = format!("{flags}{}{escaped}.*", if anchored.is_some() { "" } else { ".*" });
            let start = anchored.map(|_| text.clone()).unwrap_or_default();
            (is_plain(&text) && escape(&text) == escaped).then_some(Path::Regex { pattern, start })
        }
    }
}

/// nginx decodes and merges slashes before it matches, but an HTTPRoute does not. In a regex that is not `is_literal`, only
/// the slashes of its literal start are replaced.
fn with_any_slashes(path: Path, is_literal: bool) -> Path {
    const SLASHES: &str = "(?:/|%2F)+";
    match path {
        Path::Exact(start) if start != "/" => Path::Regex { pattern: escape(&start).replace('/', SLASHES), start },
        Path::Regex { pattern, start } => {
            let count = if is_literal { usize::MAX } else { start.matches('/').count() };
            Path::Regex { pattern: pattern.replacen('/', SLASHES, count), start }
        }
        other => other,
    }
}

/// Whether nginx prefers a location to a path of an Ingress for every request that matches both.
fn precedes(location: &LocationMatch, converted: &Path, other: &PathMatch) -> bool {
    match (location, other) {
        (_, PathMatch::Exact(_)) => is_apart(converted, other),
        (LocationMatch::Exact(_), _) => true,
        (LocationMatch::FinalPrefix(_) | LocationMatch::Regex(_), PathMatch::RegexPrefix(_)) => true,
        (_, PathMatch::Prefix(text) | PathMatch::TextPrefix(text)) => text == "/" || is_apart(converted, other),
        _ => is_apart(converted, other),
    }
}

/// Whether no request matches both.
fn is_apart(converted: &Path, other: &PathMatch) -> bool {
    matches!(other, PathMatch::Exact(text) if text == UNMATCHED)
        || Path::of(other).is_ok_and(|other| !other.may_overlap(converted))
}
