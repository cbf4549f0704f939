//! Converts the rewrites, redirects and statements of a rule. A standard filter is used wherever one exists.

use meshgate_core::snapshot::rules::{
    AfterRewrite, Condition, HeaderAction, HeaderRule, Pattern, Replacement, RequestRules, Statement, Substitution,
    Test,
};
use meshgate_core::snapshot::{PathMatch, PathRewrite, Redirect};
use meshgate_core::template::{Template, Variable};
use serde_json::{Value, json};

use super::headers::{self, PolicyHeaders};
use super::obstacle::{Obstacle, unsupported_if};
use super::paths::{self, NewPath, Path};
use super::policy::{self, compact};
use super::rule::{Action, Entry, RuleConverter};
use super::source::RewriteStyle;

const REQUEST_ID: &str = "x-request-id";

/// The changes to response headers that a rule's policy makes.
#[derive(Default)]
struct Headers {
    response: PolicyHeaders,
    on_success: Vec<Value>,
}

impl RuleConverter<'_> {
    pub(super) fn rewrite(
        &mut self,
        new_path: &PathRewrite,
        path: &PathMatch,
        entry: &mut Entry,
    ) -> Result<(), Obstacle> {
        if entry.action.redirects() {
            return Ok(());
        }
        match new_path {
            PathRewrite::Full(full) => entry.action.filters.new_path = Some(NewPath::Full(full.clone())),
            PathRewrite::Prefix(prefix) => entry.action.filters.new_path = Some(NewPath::Prefix(prefix.clone())),
            PathRewrite::Template(target) if self.standard_rewrite(target, path, entry) => {}
            PathRewrite::Template(target) => return set_url(entry, "rewrite", path, json!({"to": target})),
        }
        Ok(())
    }

    /// Sets the match and the new path of a standard filter. Returns false if none does the same.
    fn standard_rewrite(&mut self, target: &str, path: &PathMatch, entry: &mut Entry) -> bool {
        let is_wanted = |it: &paths::Rewritten| {
            self.rewrites == RewriteStyle::Prefix || matches!(it.new_path, Some(NewPath::Full(_)))
        };
        let Some(rewritten) = paths::rewrite(path, target).filter(is_wanted) else { return false };
        if let (true, PathMatch::RegexPrefix(regex), Path::Prefix(prefix)) =
            (rewritten.is_narrower, path, &rewritten.path)
        {
            self.caveats.insert(format!(
                "{regex} becomes the prefix {prefix}, which does not ignore case; --exact keeps the regex"
            ));
        }
        entry.path = rewritten.path;
        entry.is_narrower = rewritten.is_narrower;
        entry.action.filters.new_path = rewritten.new_path;
        true
    }

    pub(super) fn redirect(
        &mut self,
        redirect: &Redirect,
        path: &PathMatch,
        entry: &mut Entry,
    ) -> Result<(), Obstacle> {
        let Redirect { scheme, hostname, path: new_path, port, status, location, unless_tls } = redirect;
        if *unless_tls {
            entry.to_https = Some(*status);
            return Ok(());
        }
        if let Some(location) = location {
            return redirect_to(*status, &Template::literal(location), path, entry);
        }
        entry.action.filters.new_path = None;
        new_path.iter().try_for_each(|new_path| self.rewrite(new_path, path, entry))?;
        let redirect = json!({"scheme": scheme, "hostname": hostname, "port": port, "statusCode": status});
        entry.action.filters.redirect = Some(redirect);
        Ok(())
    }

    /// The statements of snippets, and of annotations with variables. Their redirects precede the one to HTTPS.
    pub(super) fn statements(
        &mut self,
        rules: &RequestRules,
        path: &PathMatch,
        entry: &mut Entry,
    ) -> Result<(), Obstacle> {
        let mut header_rules = Vec::new();
        let mut substitutions = Vec::new();
        let of_host = rules.host.iter().filter(|statement| is_inherited(statement, &rules.path));
        for statement in of_host.chain(&rules.path) {
            let is_own = rules.path.contains(statement);
            let unsupported = |what| Err(Obstacle::no_equivalent(what));
            match statement {
                Statement::Header(header) => header_rules.push(header),
                Statement::Substitute(substitution) => substitutions.push(substitution),
                Statement::HeadSize(_) => {
                    entry.action.policy.insert("maxHeadSize".to_owned(), policy::size(rules.head_size() as u64));
                }
                Statement::Redirect(status, url) if is_own => {
                    entry.to_https = None;
                    redirect_to(*status, url, path, entry)?;
                }
                Statement::If(condition, block)
                    if is_always_true(condition, path)
                        && let [Statement::Redirect(status, url)] = &block[..] =>
                {
                    entry.to_https = None;
                    entry.action.filters.redirect = None;
                    redirect_to(*status, url, path, entry)?;
                }
                Statement::Rewrite(pattern, target) if is_own => {
                    self.url_change(pattern.as_ref(), target, path, entry)?
                }
                // These become rules of their own.
                Statement::Location(..)
                | Statement::Rewrite(Some(_), Replacement { then: AfterRewrite::Redirect(_), .. })
                    if !is_own => {}
                Statement::Redirect(..) | Statement::Rewrite(..) => {
                    return unsupported("return and rewrite in a server-snippet");
                }
                Statement::Set(..) => return unsupported("set in a snippet, and the variables of ingress-nginx"),
                Statement::If(..) | Statement::Break => return unsupported("if and break in a snippet"),
                Statement::Location(..) | Statement::Respond(..) => {
                    return unsupported("location and return in a snippet");
                }
                Statement::Access(..) | Statement::Methods(_) => {
                    return unsupported("allow, deny and limit_except in a snippet");
                }
                Statement::Expires(_) | Statement::DefaultType(_) | Statement::AbsoluteRedirects(_) => {
                    return unsupported("expires, default_type and absolute_redirect in a snippet");
                }
            }
        }
        // nginx hides the backend's headers before it adds any.
        header_rules.sort_by_key(|it| it.action != HeaderAction::HideResponse);
        let mut of_policy = Headers::default();
        header_rules.into_iter().try_for_each(|header| self.header(header, &mut entry.action, &mut of_policy))?;
        let fields = [
            ("responseHeaders", of_policy.response.manifest()),
            ("successHeaders", Some(of_policy.on_success).filter(|all| !all.is_empty()).map(Value::from)),
            ("responseBody", response_body(&substitutions)?),
        ];
        entry.action.policy.extend(fields.into_iter().filter_map(|(field, value)| Some((field.to_owned(), value?))));
        Ok(())
    }

    /// A `rewrite` that ends the block, or a `rewrite-target` with a URL, a query or variables.
    fn url_change(
        &mut self,
        pattern: Option<&Pattern>,
        target: &Replacement,
        path: &PathMatch,
        entry: &mut Entry,
    ) -> Result<(), Obstacle> {
        let Replacement { keeps_query, then, .. } = target;
        let to = url_of(target);
        let regex = pattern.map(|pattern| &pattern.source);
        let mut change = json!({"regex": regex, "to": to, "keepQuery": (!keeps_query).then_some(false)});
        let status = match then {
            AfterRewrite::Redirect(status) => *status,
            AfterRewrite::Break => return set_url(entry, "rewrite", path, change),
            AfterRewrite::Continue | AfterRewrite::Route => {
                return Err(Obstacle::no_equivalent("a rewrite after which the request is routed again"));
            }
        };
        // A policy checks access first, and has no say in requests that are redirected to HTTPS.
        unsupported_if(pattern.is_some(), "a rewrite in a snippet that redirects some paths")?;
        entry.to_https = None;
        if let Some((redirect, new_path)) = split_url(status, &to).filter(|_| *keeps_query && !entry.action.redirects())
            && self.standard_rewrite(if new_path.is_empty() { "/" } else { new_path }, path, entry)
        {
            entry.action.filters.redirect = Some(redirect);
            return Ok(());
        }
        change["statusCode"] = json!(status);
        change["keepQuery"] = json!(keeps_query);
        set_url(entry, "redirect", path, change)
    }

    fn header(&mut self, header: &HeaderRule, rule: &mut Action, of_policy: &mut Headers) -> Result<(), Obstacle> {
        let HeaderRule { action, name, value, statuses, types } = header;
        let is_conditional = !types.is_empty() || !statuses.is_empty() && *action != HeaderAction::AddResponse;
        unsupported_if(is_conditional, "a header for some statuses or media types")?;
        let is_request_id = |it: &Variable| matches!(it, Variable::Header(name) if name == REQUEST_ID);
        if value.variables().any(is_request_id) && (*action != HeaderAction::SetUpstream || name != REQUEST_ID) {
            self.caveats.insert(format!(
                "{name} is set only if the client sends X-Request-ID: a Gateway needs generateRequestID"
            ));
        }
        match (action, value.as_literal()) {
            (HeaderAction::SetResponse, _) => of_policy.response.set(name, value),
            (HeaderAction::HideResponse, _) => rule.filters.response.set(name, ""),
            (HeaderAction::AddResponse, Some("")) => Ok(()),
            (HeaderAction::AddResponse, _) if !statuses.is_empty() => {
                of_policy.on_success.push(headers::header(name, value));
                headers::check_variables(value)
            }
            (HeaderAction::AddResponse, None) => {
                self.caveats.insert(format!("{name} of add_header replaces the pod's own"));
                of_policy.response.set(name, value)
            }
            (HeaderAction::AddResponse, Some(value)) => {
                self.caveats
                    .insert("the headers of add_header are not added to meshgate's own error responses".to_owned());
                rule.filters.response.add(name, value)
            }
            (HeaderAction::SetUpstream, Some(host)) if name == "host" => {
                rule.set_host(host);
                Ok(())
            }
            (HeaderAction::SetUpstream, None) if name == "host" => unsupported_if(
                !["$host", "$http_host", "$best_http_host"].contains(&value.as_str()),
                "a Host with variables",
            ),
            (HeaderAction::SetUpstream, Some(value)) => rule.filters.request.set(name, value),
            (HeaderAction::SetUpstream, None) => rule.request_headers.set(name, value),
            (HeaderAction::SetRequest, _) => {
                Err(Obstacle::no_equivalent("a header that is set before access is checked"))
            }
        }
    }
}

/// Whether a condition only compares the request's path with the exact path of its rule, as that of `app-root` does.
fn is_always_true(Condition { subject, test, is_negated }: &Condition, path: &PathMatch) -> bool {
    let (Test::Equals(text), PathMatch::Exact(path)) = (test, path) else { return false };
    !is_negated && subject.as_str() == "$uri" && text.as_literal() == Some(path)
}

/// The path or URL of a rewrite, with its query.
pub(super) fn url_of(Replacement { path, query, .. }: &Replacement) -> String {
    query.as_ref().map_or_else(|| path.to_string(), |query| format!("{path}?{query}"))
}

/// Sets the `rewrite` or `redirect` of the rule's policy. Without a regex of its own, it reads the groups of the path.
fn set_url(entry: &mut Entry, field: &str, path: &PathMatch, change: Value) -> Result<(), Obstacle> {
    let action = &mut entry.action;
    let has_other = action.redirects() || action.filters.new_path.is_some() || action.policy.contains_key("rewrite");
    unsupported_if(has_other, "two rewrites or redirects")?;
    let to = change["to"].as_str().unwrap_or_default();
    if let PathMatch::RegexPrefix(regex) = path
        && change["regex"].is_null()
        && (1..=9).any(|group| to.contains(&format!("${group}")))
    {
        entry.path = Path::with_groups(regex);
    }
    action.policy.insert(field.to_owned(), compact(change));
    Ok(())
}

/// A redirect that does not append the query.
fn redirect_to(status: u16, url: &Template, path: &PathMatch, entry: &mut Entry) -> Result<(), Obstacle> {
    entry.action.filters.new_path = None;
    entry.action.policy.remove("rewrite");
    entry.path = Path::of(path)?;
    let standard = url.as_str().strip_suffix("$request_uri").and_then(|origin| split_url(status, origin));
    match standard {
        Some((redirect, "")) if !entry.action.redirects() => entry.action.filters.redirect = Some(redirect),
        _ => set_url(entry, "redirect", path, json!({"to": url.as_str(), "statusCode": status, "keepQuery": false}))?,
    }
    Ok(())
}

/// `responseBody`.
fn response_body(substitutions: &[&Substitution]) -> Result<Option<Value>, Obstacle> {
    let text = |lines: &[Template]| {
        let lines: Option<Vec<&str>> = lines.iter().map(Template::as_literal).collect();
        lines.map(|lines| lines.join("\n")).ok_or_else(|| Obstacle::no_equivalent("sub_filter with variables"))
    };
    let mut replace = Vec::new();
    let mut only_first = true;
    let mut types: &[String] = &[];
    for substitution in substitutions {
        match substitution {
            Substitution::Replace(old, new) => replace.push(json!({"text": text(old)?, "with": text(new)?})),
            Substitution::Once(is_on) => only_first = *is_on,
            Substitution::Types(names) => types = names,
            Substitution::KeepsValidators(is_on) => unsupported_if(*is_on, "sub_filter_last_modified")?,
        }
    }
    let only_first = only_first.then_some(true);
    Ok((!replace.is_empty()).then(|| compact(json!({"replace": replace, "onlyFirst": only_first, "types": types}))))
}

/// Whether a statement of the host applies to a path with the statements `inner`.
fn is_inherited(statement: &Statement, inner: &[Statement]) -> bool {
    let action = match statement {
        Statement::Header(header) => header.action,
        Statement::Substitute(outer) => {
            let is_same_kind = |own| std::mem::discriminant(own) == std::mem::discriminant(outer);
            return !inner.iter().any(|it| matches!(it, Statement::Substitute(own) if is_same_kind(own)));
        }
        _ => return true,
    };
    match action {
        HeaderAction::SetResponse | HeaderAction::SetRequest => true,
        HeaderAction::SetUpstream => false,
        HeaderAction::AddResponse | HeaderAction::HideResponse => {
            !inner.iter().any(|it| matches!(it, Statement::Header(own) if own.action == action))
        }
    }
}

/// Splits a URL into a `requestRedirect` without a path, and the path. Returns `None` if that filter cannot have it.
fn split_url(status: u16, url: &str) -> Option<(Value, &str)> {
    let (scheme, rest) = url.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme))?;
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let with_port = authority.split_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let host = Some(with_port.map_or(authority, |(host, _)| host)).filter(|host| *host != "$host");
    if url.contains(['?', '#']) || host.is_some_and(|host| host.contains('$')) {
        return None;
    }
    let hostname = host.map(str::to_ascii_lowercase);
    let port = with_port.map(|(_, port)| port);
    Some((json!({"scheme": scheme, "hostname": hostname, "port": port, "statusCode": status}), path))
}
