//! Reads `auth-snippet`, and finds the variables that other snippets offer to external authorization.

use std::collections::BTreeMap;

use meshgate_core::filter::{auth_header, auth_template};
use meshgate_core::snapshot::ExternalAuth;
use meshgate_core::snippet::{self, Directive, Scope, Variables};
use meshgate_core::template::Template;

use super::Annotations;
use crate::translation::check::{Checker, quote};
use crate::translation::code;

/// The most headers, and the most variables, in one snippet.
const MAX_ENTRIES: usize = 64;

/// Directives that only tune how nginx talks to the service.
const TUNING: &str = "access_log client_body_buffer_size client_max_body_size error_log internal proxy_buffer_size \
    proxy_buffering proxy_buffers proxy_busy_buffers_size proxy_cache_background_update proxy_cache_lock \
    proxy_cache_use_stale proxy_connect_timeout proxy_headers_hash_bucket_size proxy_headers_hash_max_size \
    proxy_http_version proxy_ignore_headers proxy_intercept_errors proxy_next_upstream proxy_next_upstream_timeout \
    proxy_next_upstream_tries proxy_read_timeout proxy_redirect proxy_request_buffering proxy_send_timeout \
    proxy_ssl_protocols proxy_ssl_server_name proxy_ssl_session_reuse resolver resolver_timeout";

const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE"];

/// The variables that the snippets of an Ingress or a ConfigMap declare.
#[derive(Default)]
pub(super) struct Declared {
    /// Their names.
    pub(super) names: Vec<String>,
    /// The `auth_request_set` directives of `configuration-snippet`.
    from_response: Vec<Directive>,
    /// The variables that all settings define and read, if there is an `auth-snippet`.
    variables: Variables,
}

impl Declared {
    /// Looks at the snippets among these settings. Their own readers report syntax errors.
    pub(super) fn of(settings: &BTreeMap<String, String>) -> Self {
        let mut declared = Declared::default();
        if settings.keys().any(|key| key.ends_with("auth-snippet")) {
            declared.variables = Variables::of(&settings.values().map(String::as_str).collect::<Vec<_>>());
        }
        for (key, text) in settings.iter().filter(|(key, text)| key.ends_with("-snippet") && text.contains("set")) {
            let directives = snippet::parse(text).unwrap_or_default();
            declared.add_names(&directives);
            if key == "configuration-snippet" {
                declared.from_response = directives.into_iter().filter(|one| one.name == "auth_request_set").collect();
            }
        }
        declared
    }

    fn add_names(&mut self, directives: &[Directive]) {
        for directive in directives {
            if matches!(directive.name.as_str(), "set" | "auth_request_set") {
                self.names.extend(directive.args.first().and_then(|name| variable_name(name)));
            }
            self.add_names(directive.block.as_deref().unwrap_or_default());
        }
    }

    /// The variables that `configuration-snippet` sets from the service's response.
    pub(super) fn response_variables(&self, nginx: &Annotations, check: &mut Checker) -> Vec<(String, Template)> {
        let mut variables = Vec::new();
        for directive in &self.from_response {
            match variable(&directive.args, &self.names, variables.len()) {
                Ok(variable) => variables.push(variable),
                Err(why) => {
                    let message =
                        format!("line {}: auth_request_set is unusable, so it is ignored: {why}", directive.line);
                    check.error(code::VALUE, &nginx.field("configuration-snippet"), message);
                    if variables.len() >= MAX_ENTRIES {
                        break;
                    }
                }
            }
        }
        variables
    }
}

fn variable_name(word: &str) -> Option<String> {
    word.strip_prefix('$').filter(|name| !name.is_empty()).map(str::to_ascii_lowercase)
}

/// The arguments of `auth_request_set`, after `count` others.
fn variable(args: &[String], known: &[String], count: usize) -> Result<(String, Template), String> {
    let [name, value] = args else { return Err("it needs a variable and a value".to_owned()) };
    if count >= MAX_ENTRIES {
        return Err(format!("at most {MAX_ENTRIES} variables can be set"));
    }
    Ok((variable_name(name).ok_or("it needs a variable and a value")?, auth_template(value, known)?))
}

/// Whether ingress-nginx accepts this method for the subrequest.
pub(super) fn is_method(text: &str) -> bool {
    METHODS.contains(&text)
}

/// Applies `auth-snippet` to the filter. The error names the first directive that cannot be enforced.
pub(super) fn apply(text: &str, declared: &Declared, filter: &mut ExternalAuth) -> Result<(), String> {
    let directives = snippet::parse(text).map_err(|error| error.to_string())?;
    let (flow, settings): (Vec<_>, Vec<_>) = directives.into_iter().partition(is_flow);
    for directive in &settings {
        apply_one(directive, &declared.names, filter).map_err(|why| refusal(directive, &why))?;
    }
    flow.iter().try_for_each(check_flow)?;
    let read = snippet::read_directives(&flow, Scope::Location, &declared.variables);
    filter.options.rules = read.statements;
    read.problems.iter().find(|problem| problem.closes).map_or(Ok(()), |problem| Err(problem.to_string()))
}

fn refusal(Directive { line, name, .. }: &Directive, why: &str) -> String {
    format!("line {line}: {}: {why}", quote(name))
}

fn is_flow(directive: &Directive) -> bool {
    matches!(directive.name.as_str(), "if" | "set" | "return")
}

/// Refuses what request rules can do elsewhere, but not for the subrequest.
fn check_flow(directive: &Directive) -> Result<(), String> {
    let target = directive.args.first().filter(|_| directive.name == "set").and_then(|name| variable_name(name));
    let is_of_location = |arg: &str| {
        let names = ["location_path", "proxy_host", "proxy_upstream_name", "subdomain"];
        arg.split('$').skip(1).any(|rest| names.iter().any(|name| rest.trim_start_matches('{').starts_with(name)))
    };
    let why = if !is_flow(directive) {
        "only set and return are supported in an if here"
    } else if matches!(target.as_deref(), Some("args" | "query_string")) {
        "the query of the subrequest cannot be changed"
    } else if directive.args.iter().any(|arg| is_of_location(&arg.to_ascii_lowercase())) {
        "$location_path, $proxy_host, $proxy_upstream_name and $subdomain are not available here"
    } else {
        return directive.block.iter().flatten().try_for_each(check_flow);
    };
    Err(refusal(directive, why))
}

fn apply_one(directive: &Directive, known: &[String], filter: &mut ExternalAuth) -> Result<(), String> {
    let options = &mut *filter.options;
    let args: Vec<&str> = directive.args.iter().map(String::as_str).collect();
    match (directive.name.as_str(), args.as_slice()) {
        ("proxy_set_header", _) if options.set_headers.len() >= MAX_ENTRIES => {
            return Err(format!("at most {MAX_ENTRIES} headers can be set"));
        }
        ("proxy_set_header", [name, value]) => {
            options.set_headers.extend(auth_header(name, auth_template(value, known)?)?)
        }
        ("auth_request_set", _) => {
            let variable = variable(&directive.args, known, options.variables.len())?;
            options.variables.push(variable);
        }
        ("proxy_method", [method]) if is_method(method) => filter.method = Some((*method).to_owned()),
        ("proxy_pass_request_body" | "proxy_ssl_verify", ["off"]) | ("proxy_pass_request_headers", ["on"]) => {}
        (name, _) if directive.block.is_none() && TUNING.split(' ').any(|tuning| tuning == name) => {}
        _ => {
            return Err(
                "only if, set, return, proxy_set_header, auth_request_set, proxy_method and tuning are supported here"
                    .to_owned(),
            );
        }
    }
    Ok(())
}
