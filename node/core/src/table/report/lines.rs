//! Renders the table as text for `meshctl routes`.

use std::fmt::Write as _;
use std::time::Duration;

use crate::resource::failure_mode;
use crate::snapshot::{Backend, BackendTarget, Filter, HostPattern, Key, Kind, PathMatch, StringMatch, Timeouts};
use crate::table::gateway::ListenerEntry;
use crate::table::path::Candidate;
use crate::table::policy_filters::is_challenge;
use crate::table::route::{CompiledMatch, CompiledRule, Value};
use crate::table::{RouteLine, Table};

impl Table {
    /// One line for each (listener, host, match), in order of precedence within a host. Sorted by
    /// Gateway; listeners as declared; the most specific host first.
    pub fn lines(&self) -> Vec<RouteLine> {
        let mut gateways: Vec<_> = self.gateways.iter().collect();
        gateways.sort_unstable_by_key(|(key, _)| *key);
        let mut lines = Vec::new();
        for (key, gateway) in gateways {
            for entry in gateway.listeners() {
                for (host, paths) in entry.hosts.sorted() {
                    let successor = self.successor(key, entry.listener.port, &host.to_string());
                    for candidate in paths.sorted() {
                        let mut line = line(self, key, entry, &host, candidate);
                        if let Some(to) = successor.as_ref().filter(|_| !is_challenge(&candidate.compiled().path)) {
                            mark_moved(&mut line, &to.gateway);
                        }
                        lines.push(line);
                    }
                }
            }
        }
        lines
    }

    /// The number of [`Table::lines`].
    pub fn count_lines(&self) -> usize {
        let listeners = self.gateways.values().flat_map(|gateway| gateway.listeners());
        listeners.flat_map(|entry| entry.hosts.values()).map(|paths| paths.count()).sum()
    }
}

/// One match of a host on a listener.
pub(super) fn line(
    table: &Table,
    gateway: &Key,
    entry: &ListenerEntry,
    host: &HostPattern,
    candidate: &Candidate,
) -> RouteLine {
    let rule = &candidate.rule;
    RouteLine {
        gateway: gateway.clone(),
        listener: entry.listener.name.clone(),
        port: entry.listener.port,
        protocol: entry.listener.protocol,
        host: host.clone(),
        path: if rule.route.kind.is_layer4() { String::new() } else { path(&candidate.compiled().path) },
        matches: matches(candidate.compiled()),
        route: rule.route.clone(),
        rule: rule.number,
        rule_name: rule.name.as_deref().map(str::to_owned),
        backends: backends(&rule.action, BackendTarget::short_name),
        policies: policies(table, rule, BackendTarget::short_name),
        qualified_backends: backends(&rule.action, BackendTarget::reference),
        qualified_policies: policies(table, rule, BackendTarget::reference),
        generation: rule.generation,
    }
}

/// Says that a Gateway serves the line's host, so that its own backends and policies get no request.
fn mark_moved(line: &mut RouteLine, gateway: &Key) {
    let mark = format!("moved to gateway/{}/{}", gateway.namespace, gateway.name);
    line.backends.clone_from(&mark);
    line.qualified_backends = mark;
}

fn path(path: &PathMatch) -> String {
    match path {
        PathMatch::Exact(path) => path.clone(),
        PathMatch::Prefix(prefix) => format!("{}/*", prefix.trim_end_matches('/')),
        PathMatch::TextPrefix(text) => format!("{text}*"),
        PathMatch::Regex(expression) => format!("~ {expression}"),
        PathMatch::RegexPrefix(expression) => format!("~* {expression}"),
        PathMatch::Rpc(rpc) => format!("/{}/{}", name(rpc.service.as_ref()), name(rpc.method.as_ref())),
    }
}

fn name(name: Option<&StringMatch>) -> String {
    match name {
        Some(StringMatch::Exact(name)) => name.clone(),
        Some(StringMatch::Regex(expression)) => format!("~({expression})"),
        None => "*".to_owned(),
    }
}

fn matches(m: &CompiledMatch) -> String {
    let Some(m) = &m.conditions else { return String::new() };
    let mut parts: Vec<String> = m.method.iter().map(ToString::to_string).collect();
    parts.extend(m.headers.iter().map(|(name, value)| format!("{name}{}", condition(value, ':'))));
    parts.extend(m.query.iter().map(|(name, value)| format!("?{name}{}", condition(value, '='))));
    parts.join(" ")
}

fn condition(value: &Value, equal: char) -> String {
    match value {
        Value::Exact(text) => format!("{equal}{text}"),
        Value::Regex(regex) => format!("~{regex}"),
    }
}

fn backends(action: &crate::table::Action, name: fn(&BackendTarget) -> String) -> String {
    let backends = &action.backends;
    let total: u64 = backends.iter().map(|backend| u64::from(backend.weight)).sum();
    let one = |backend: &Backend| {
        let mut text = name(&backend.target);
        if action.standbys().any(|(_, standby)| std::ptr::eq(standby, backend)) {
            text.push_str(" standby");
        } else if backends.len() > 1 {
            // Rounded to the nearest percent; writing to a String can't fail.
            let percent = (u64::from(backend.weight) * 200 + total) / (2 * total.max(1));
            let _ = write!(text, " {percent}%");
        }
        text
    };
    backends.iter().map(one).collect::<Vec<_>>().join(", ")
}

fn policies(table: &Table, rule: &CompiledRule, name: fn(&BackendTarget) -> String) -> String {
    let action = &rule.action;
    let mut parts: Vec<String> = action.all_filters().map(|filter| filter.summary(name)).collect();
    parts.extend((rule.route.kind == Kind::IMPLICIT_ROUTE).then(|| "implicit route".to_owned()));
    let settings = action.policies.iter().flat_map(|policies| &policies.settings);
    let is_off = |filter: &&Filter| matches!(filter, Filter::Compress(it) if it.codings.is_empty());
    parts.extend(settings.filter(|filter| !is_off(filter)).map(|filter| filter.summary(name)));
    if action.backends.iter().any(|backend| !backend.filters.is_empty()) {
        parts.push("filters by backend".to_owned());
    }
    let pickers = action.backends.iter().filter_map(|backend| table.endpoint_picker(&backend.target));
    parts.extend(pickers.map(|it| format!("picker {} {}", name(&it.target), failure_mode(it.fails_open))));
    let Timeouts { request, backend_request, idle, send } = action.timeouts();
    let timeouts = [("timeout", request), ("try", backend_request), ("idle", idle), ("send", send)];
    for (name, timeout) in timeouts {
        parts.extend(timeout.map(|timeout| match timeout {
            Duration::ZERO => format!("{name} none"),
            timeout => format!("{name} {timeout:?}"),
        }));
    }
    parts.extend(action.retry.as_ref().map(|retry| {
        let codes: Vec<String> = retry.codes.iter().map(|code| format!(" {code}")).collect();
        match retry.attempts {
            0 => "retry none".to_owned(),
            attempts => format!("retry {attempts}x{}", codes.concat()),
        }
    }));
    parts.extend(action.session.as_ref().map(|session| {
        let carrier = if session.cookie.is_some() { "cookie" } else { "header" };
        format!("session {carrier} {}", session.name)
    }));
    if action.broken {
        parts.push("broken".to_owned());
    }
    parts.join(", ")
}
