//! Reads the directives that change headers. None restricts access, so what is wrong with one is only a warning.

use http::HeaderName;

use super::variables::Variables;
use super::{duration, shown};
use crate::filter::modifiable;
use crate::snapshot::rules::{Expires, HeaderAction, HeaderRule, SUCCESSES, Statement};
use crate::template::Template;

pub(super) const MALFORMED: &str = "is ignored: its arguments are invalid or not supported";

/// The gateway decides by these, so they can be changed only for the backend.
const TRUSTED: [&str; 5] = ["host", "x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto"];

/// The rules of a directive that restricts nobody, and what is left out.
#[derive(Default)]
pub(super) struct Changes {
    pub statements: Vec<Statement>,
    pub warning: Option<String>,
}

/// Returns `None` for a directive of another kind.
pub(super) fn read(name: &str, args: &[&str], variables: &Variables) -> Option<Changes> {
    let mut changes = Changes::default();
    let like = |action| HeaderRule::new(action, "", Template::default());
    match (name, args) {
        ("add_header", [header, value, "always"]) => {
            changes.push(like(HeaderAction::AddResponse), header, value, variables);
        }
        ("add_header", [header, value]) => {
            let rule = HeaderRule { statuses: SUCCESSES.into(), ..like(HeaderAction::AddResponse) };
            changes.push(rule, header, value, variables);
        }
        ("proxy_set_header" | "grpc_set_header", [header, value]) => {
            changes.push(like(HeaderAction::SetUpstream), header, value, variables);
        }
        ("proxy_hide_header" | "grpc_hide_header", [header]) => {
            changes.push(like(HeaderAction::HideResponse), header, "", variables);
        }
        ("more_set_headers" | "more_clear_headers", _) => {
            changes.more(like(HeaderAction::SetResponse), name, args, variables);
        }
        ("more_set_input_headers" | "more_clear_input_headers", _) => {
            changes.more(like(HeaderAction::SetRequest), name, args, variables);
        }
        ("expires", _) => match expires(args) {
            Some(expires) => changes.statements.push(Statement::Expires(expires)),
            None => changes.warning = Some(MALFORMED.to_owned()),
        },
        ("add_header" | "proxy_set_header" | "grpc_set_header" | "proxy_hide_header" | "grpc_hide_header", _) => {
            changes.warning = Some(MALFORMED.to_owned());
        }
        _ => return None,
    }
    Some(changes)
}

impl Changes {
    /// A directive of the headers-more module: options, and any number of `Name: value`.
    fn more(&mut self, mut rule: HeaderRule, directive: &str, args: &[&str], variables: &Variables) {
        let (mut args, mut lines, mut is_valid) = (args.iter(), Vec::new(), true);
        while let Some(&arg) = args.next() {
            let mut words = || args.next().into_iter().flat_map(|list| list.split_whitespace());
            match arg {
                "-t" => rule.types.extend(words().map(str::to_owned)),
                "-s" => rule.statuses.extend(words().map(|status| status.parse().unwrap_or(0_u16))),
                _ if arg.starts_with('-') => is_valid = false,
                _ => lines.push(arg.split_once(':').unwrap_or((arg, ""))),
            }
        }
        // Every header gets a copy of the options.
        if !is_valid || rule.statuses.contains(&0) || rule.statuses.len() + rule.types.len() > 64 || lines.len() > 64 {
            self.warning = Some(MALFORMED.to_owned());
            return;
        }
        for (name, value) in lines {
            self.push(rule.clone(), name.trim(), if directive.contains("clear") { "" } else { value }, variables);
        }
    }

    fn push(&mut self, rule: HeaderRule, name: &str, value: &str, variables: &Variables) {
        let name = name.to_ascii_lowercase();
        let is_request = matches!(rule.action, HeaderAction::SetRequest | HeaderAction::SetUpstream);
        // The proxy itself sets the framing and passes on upgrades.
        let is_framing = matches!(name.as_str(), "connection" | "upgrade") || name == "content-length" && !is_request;
        let is_allowed = match rule.action {
            HeaderAction::SetUpstream if name == "host" => !value.is_empty(),
            HeaderAction::SetRequest if TRUSTED.contains(&name.as_str()) => false,
            _ => modifiable(&name).is_some() && (value.is_empty() || !name.ends_with('*')),
        };
        if !is_allowed {
            let why = if HeaderName::try_from(&name).is_ok() { "cannot be changed" } else { "is no header name" };
            self.warning = self.warning.take().or((!is_framing).then(|| format!("is ignored: {} {why}", shown(&name))));
            return;
        }
        // A value may be written on several lines.
        let lines: Vec<&str> = value.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty()).collect();
        let value = match variables.template(&lines.join(" ")) {
            Ok(value) => value,
            // The pod may trust this header, so a client's must not reach it.
            Err(why) if is_request && name != "host" => {
                self.warning = Some(format!("{why}, so the header is removed"));
                Template::default()
            }
            Err(why) => {
                self.warning = Some(format!("is ignored: it {why}"));
                return;
            }
        };
        self.statements.push(Statement::Header(HeaderRule { name, value, ..rule }));
    }
}

fn expires(args: &[&str]) -> Option<Expires> {
    match args {
        ["off"] => Some(Expires::Off),
        ["epoch"] => Some(Expires::Epoch),
        ["max"] => Some(Expires::Max),
        [time] => match time.strip_prefix('-') {
            Some(time) => seconds(time).map(|seconds| Expires::After(-seconds)),
            None => seconds(time.trim_start_matches('+')).map(Expires::After),
        },
        _ => None,
    }
}

fn seconds(time: &str) -> Option<i32> {
    duration(time).filter(|time| time.subsec_millis() == 0)?.as_secs().try_into().ok()
}
