//! `configuration-snippet` and `server-snippet`, and the other annotations that become request rules.

use meshgate_core::intent::{ObjectReference, VariableRules};
use meshgate_core::snapshot::rules::{AfterRewrite, HeaderAction, HeaderRule, Statement};
use meshgate_core::snippet::{self, Problem, Scope, Variables};

use super::{Annotations, boolean};
use crate::translation::check::{Checker, quote};
use crate::translation::code;

/// The number of ignored directives that a finding lists.
const LISTED: usize = 5;

/// What the annotations of this module say.
#[derive(Default)]
pub(super) struct Snippets {
    pub location: Vec<Statement>,
    pub server: Vec<Statement>,
    pub rules: VariableRules,
    /// `app-root`.
    pub app_root: Option<String>,
    /// A snippet may restrict access and cannot be enforced.
    pub closes: bool,
    /// That is the `server-snippet`.
    pub closes_hosts: bool,
}

/// Reads the snippets, and takes those redirects and rewrites that a plain filter cannot express. The snippets stay in
/// `nginx` until [`forget`], because they may have directives for external authentication.
pub(super) fn read(nginx: &mut Annotations, check: &mut Checker) -> Snippets {
    let variables = Variables::of(&nginx.left.values().map(String::as_str).collect::<Vec<_>>());
    let location = snippet(nginx, "configuration-snippet", Scope::Location, &variables, check);
    let server = snippet(nginx, "server-snippet", Scope::Server, &variables, check);
    let mut rules = VariableRules::default();
    rules.statements.extend(request_headers(nginx, &variables, check));
    rules.statements.extend(redirect(nginx, &variables, check));
    if nginx.flag("relative-redirects", check) == Some(true) && location.as_ref().is_some_and(|it| !it.is_empty()) {
        rules.statements.push(Statement::AbsoluteRedirects(false));
    }
    let is_plain = |text: &str| super::rewrite_target(text).is_some();
    rules.rewrite_target = unless_plain(nginx, "rewrite-target", is_plain, check, |text| {
        let target = snippet::replacement(text, AfterRewrite::Break, &variables)?;
        let is_path =
            !target.path.as_str().split('%').skip(1).any(|rest| !rest.bytes().take(2).all(|it| it.is_ascii_hexdigit()));
        is_path.then_some(target).ok_or_else(|| "has a '%' that starts no escape".to_owned())
    });
    let app_root = unless_plain(
        nginx,
        "app-root",
        |_| false,
        check,
        |text| match text.starts_with('/') {
            true => variables.template(text).map(|_| text.to_owned()),
            false => Err("does not start with '/'".to_owned()),
        },
    );
    rules.custom_headers = nginx.text("custom-headers").map(|text| {
        let (namespace, name) = text.split_once('/').map_or((None, &*text), |(at, name)| (Some(at.to_owned()), name));
        ObjectReference { group: String::new(), kind: "ConfigMap".to_owned(), namespace, name: name.to_owned() }
    });
    // The redirect to HTTPS always keeps the path as it is.
    nginx.flag("preserve-trailing-slash", check);
    inert(nginx, check);
    let (closes, closes_hosts) = (location.is_none() || server.is_none(), server.is_none());
    Snippets {
        location: location.unwrap_or_default(),
        server: server.unwrap_or_default(),
        rules,
        app_root,
        closes,
        closes_hosts,
    }
}

/// Marks the snippets as read.
pub(super) fn forget(nginx: &mut Annotations) {
    nginx.left.retain(|name, _| name != "configuration-snippet" && name != "server-snippet");
}

/// Returns `None` if the Ingress must fail closed.
fn snippet(
    nginx: &Annotations,
    name: &str,
    scope: Scope,
    variables: &Variables,
    check: &mut Checker,
) -> Option<Vec<Statement>> {
    let Some(text) = nginx.left.get(name) else { return Some(Vec::new()) };
    let read = snippet::read(text, scope, variables);
    if let Some(problem) = read.problems.iter().find(|problem| problem.closes) {
        let message = format!(
            "{problem}; ignoring the snippet could remove an access restriction, so the Ingress responds with 500; \
             change or remove that line"
        );
        check.error(code::UNSUPPORTED, &nginx.field(name), message);
        return None;
    }
    let mut listed: Vec<String> = read.problems.iter().take(LISTED).map(Problem::to_string).collect();
    listed.extend((read.problems.len() > LISTED).then(|| format!("and {} more", read.problems.len() - LISTED)));
    if !listed.is_empty() {
        check.warn(code::UNSUPPORTED, &nginx.field(name), listed.join("; "));
    }
    Some(read.statements)
}

/// Takes and parses an annotation, unless a plain filter can do what it says. Older peers know only those.
fn unless_plain<T>(
    nginx: &mut Annotations,
    name: &str,
    is_plain: impl Fn(&str) -> bool,
    check: &mut Checker,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Option<T> {
    nginx.left.get(name).filter(|text| !is_plain(text.trim()))?;
    let text = nginx.text(name)?;
    // ingress-nginx writes the value into its configuration as it is, where quotes are not part of it.
    let unquoted = ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote));
    let text = unquoted.unwrap_or(&text);
    let parsed = if text.contains(char::is_whitespace) { Err("has white space".to_owned()) } else { parse(text) };
    parsed
        .map_err(|why| check.error(code::VALUE, &nginx.field(name), format!("{} is ignored: it {why}", quote(text))))
        .ok()
}

/// `upstream-vhost` and `x-forwarded-prefix` with variables.
fn request_headers(nginx: &mut Annotations, variables: &Variables, check: &mut Checker) -> Vec<Statement> {
    // ingress-nginx sends the prefix only along with a rewrite.
    if nginx.left.get("rewrite-target").is_none_or(|target| target.trim().is_empty()) {
        nginx.text("x-forwarded-prefix");
    }
    let rule = |(name, header)| {
        let value = unless_plain(nginx, name, |text| !text.contains('$'), check, |text| variables.template(text))?;
        Some(Statement::Header(HeaderRule::new(HeaderAction::SetUpstream, header, value)))
    };
    [("upstream-vhost", "host"), ("x-forwarded-prefix", "x-forwarded-prefix")].into_iter().filter_map(rule).collect()
}

/// `temporal-redirect`, or else `permanent-redirect`, with variables.
fn redirect(nginx: &mut Annotations, variables: &Variables, check: &mut Checker) -> Option<Statement> {
    let is_temporal = nginx.left.get("temporal-redirect").is_some_and(|text| !text.trim().is_empty());
    let (name, default) = if is_temporal { ("temporal-redirect", 302) } else { ("permanent-redirect", 301) };
    if is_temporal {
        nginx.text("permanent-redirect");
    }
    let is_plain = |text: &str| !text.contains('$') || super::location(text).is_some();
    let target = unless_plain(nginx, name, is_plain, check, |text| variables.template(text))?;
    Some(Statement::Redirect(super::redirect_status(nginx, name, check).unwrap_or(default), target))
}

/// Takes the annotations for parts of nginx that deny no request.
fn inert(nginx: &mut Annotations, check: &mut Checker) {
    if nginx.text("stream-snippet").is_some() {
        check.warn(code::UNSUPPORTED, &nginx.field("stream-snippet"), "is ignored: use a TCPRoute or a UDPRoute");
    }
    let is_enabled = nginx.left.get("enable-modsecurity").and_then(|text| boolean(text.trim())) == Some(true);
    let rules = nginx.left.get("modsecurity-snippet").map(|text| text.to_ascii_lowercase()).unwrap_or_default();
    let lines = rules.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words: Vec<&str> = lines.flat_map(str::split_whitespace).collect();
    let mut modes = words.windows(2).filter(|pair| pair.first() == Some(&"secruleengine")).peekable();
    let only_logs = modes.peek().is_some()
        && modes.all(|pair| matches!(pair.last(), Some(&("off" | "detectiononly"))))
        && !words.iter().any(|word| word.contains("ruleengine=on") || matches!(*word, "include" | "secremoterules"));
    // Without a snippet, ingress-nginx loads the recommended configuration, which only detects.
    if is_enabled && (only_logs || rules.is_empty()) {
        let message = "is ignored: its rule engine denies no request, and nothing is logged in its place";
        check.warn(code::UNSUPPORTED, &nginx.field("enable-modsecurity"), message);
        nginx.text("enable-modsecurity");
    }
    // If ModSecurity is on, `enable-modsecurity` has the one finding for all of these.
    for name in ["modsecurity-snippet", "modsecurity-transaction-id", "enable-owasp-core-rules"] {
        nginx.text(name);
    }
}
