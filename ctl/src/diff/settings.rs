//! Describes what one request cannot show: timeouts, retries, mirrors, CORS, TLS and the conditions of snippets.

use std::collections::BTreeMap;

use meshgate_core::snapshot::rules::{Condition, HeaderRule, Statement, Test};
use meshgate_core::snapshot::{
    AppProtocol, BackendTarget, BackendTls, Balancing, Cors, ExtendedResource, Extensions, Filter, IngressBehavior,
    Key, Listener, Parameters, Resource, SessionAffinity, TlsVersions, TrafficSettings,
};
use meshgate_core::table::{Action, SettingLine, Table};

use super::outcome::{Aspect, Facts};
use super::restrictions;
use super::text::{self, fields, options};

/// The settings of policies that are described through the rule or its filters instead.
const DESCRIBED: [&str; 8] = [
    "timeouts.",
    "retry.",
    "compression.",
    "requestBuffering",
    "sessionCookie",
    "responseHeaders",
    "backend.loadBalancing",
    "backend.healthCheck",
];

/// The setting for what only a class that replaces ingress-nginx does, on all of its hosts.
pub const NGINX_BEHAVIOR: &str = "X-Accel-Redirect, decoded paths, /healthz, TRACE, no 421";

fn present<T: std::fmt::Debug>(value: Option<T>) -> String {
    value.map(|value| fields(&value)).unwrap_or_default()
}

/// Adds the settings of a rule that forwards, including those of its policies.
pub fn of_rule(action: &Action, merged: &[SettingLine], facts: &mut Facts) {
    let timeouts = action.timeouts();
    facts.setting("timeouts.request", present(timeouts.request));
    facts.setting("timeouts.backendRequest", present(timeouts.backend_request));
    facts.setting("timeouts.idle", present(timeouts.idle));
    facts.setting("timeouts.send", present(timeouts.send.filter(|send| Some(*send) != timeouts.idle)));
    facts.setting("retry", present(action.retry.as_ref()));
    facts.setting("session persistence", present(action.effective_session()));
    facts.restriction("body size", action.body_limit().map(|bytes| format!("{bytes} bytes")).unwrap_or_default());
    let pages = Vec::from_iter(action.error_pages().map(|pages| {
        let intercept = if pages.intercept { ", also for the backend's errors" } else { "" };
        format!("{} for {}{intercept}", text::target(&pages.pages.target), text::set(&pages.codes))
    }));
    facts.setting("error pages", pages.join("; then "));
    if let Some(policies) = &action.policies {
        facts.setting("error pages", present(Some(&policies.error_pages).filter(|pages| !pages.is_empty())));
        facts.setting("backend.healthCheck", present(policies.backend.health_check.as_ref().and_then(Option::as_ref)));
    }
    for line in merged.iter().filter(|line| !DESCRIBED.iter().any(|start| line.name.starts_with(start))) {
        facts.setting(&line.name, line.value.clone());
    }
}

/// Adds the settings of a rule that depend on whether its class replaces ingress-nginx.
pub fn of_behavior(action: &Action, replaces_nginx: bool, facts: &mut Facts) {
    let is_buffered = action.request_buffering().unwrap_or(replaces_nginx);
    facts.setting("requestBuffering", present(is_buffered.then_some(true)));
    let cookie = action.cookie_format();
    let attributes = [
        ("SameSite", cookie.omits_same_site.then(|| "omitted".to_owned())),
        ("Expires", cookie.has_expires.then(|| "set".to_owned())),
    ];
    if action.session.is_some() {
        facts.setting("session cookie", options(&attributes));
    }
    if replaces_nginx && action.filters.iter().any(|filter| matches!(filter, Filter::Cors(_))) {
        facts.setting("CORS handling", "as in ingress-nginx".to_owned());
    }
}

/// Adds the filters that were applied, except those whose effect the request shows.
pub fn of_applied(applied: &[&Filter], facts: &mut Facts) {
    // Of these, a later filter replaces an earlier one.
    let mut last = BTreeMap::new();
    for filter in applied {
        match filter {
            Filter::Compress(how) => {
                _ = last.insert("compression", present(Some(&how.codings).filter(|it| !it.is_empty())))
            }
            Filter::Balancing(how) => {
                last.insert("backend.loadBalancing", present(Some(how).filter(|how| **how != Balancing::LeastLoaded)));
            }
            Filter::Failover(when) => _ = last.insert("failover", fields(when)),
            Filter::Fallback(backend) => _ = last.insert("fallback", text::target(&backend.target)),
            Filter::ResponseRewrite(rewrite) => facts.setting("response rewrite", fields(rewrite)),
            Filter::Cors(config) => facts.add(Aspect::ResponseHeader, "CORS", cors(config)),
            Filter::Mirror(mirror) => {
                let percent = 100.0 * f64::from(mirror.numerator) / f64::from(mirror.denominator.max(1));
                let copy = format!("{} {percent}% {}", text::target(&mirror.target), present(mirror.request.as_ref()));
                facts.setting("mirror", copy.trim_end().to_owned());
            }
            _ => {}
        }
    }
    last.into_iter().for_each(|(name, value)| facts.setting(name, value));
}

fn cors(cors: &Cors) -> String {
    let has_pattern = cors.allow_origins.iter().any(|origin| origin != "*" && origin.contains('*'))
        || cors.allow_credentials && cors.expose_headers.iter().any(|name| name == "*");
    options(&[
        ("origins", Some(text::set(&cors.allow_origins))),
        ("methods", Some(text::set(&cors.allow_methods))),
        ("headers", Some(text::names(&cors.allow_headers))),
        ("exposes", Some(text::names(&cors.expose_headers))),
        ("credentials", cors.allow_credentials.then(|| "allowed".to_owned())),
        ("max age", Some(cors.max_age.to_string())),
        ("wildcards", (has_pattern && cors.narrow_wildcards).then(|| "as in ingress-nginx".to_owned())),
    ])
}

/// Adds the statements of snippets whose effect depends on more than the request line.
pub fn of_statements(statements: &[&Statement], facts: &mut Facts) {
    let mut conditions = Vec::new();
    for statement in statements {
        match statement {
            Statement::If(test, block) => {
                let spelled = format!("if ({}) {{{}}}", condition(test), text::digest(fields(block).as_bytes()));
                conditions.push(spelled.clone());
                facts.add(
                    if statement.restricts() { Aspect::Restriction } else { Aspect::Setting },
                    "snippet",
                    spelled,
                );
            }
            Statement::Header(rule @ HeaderRule { statuses, types, .. }) if statuses.len() + types.len() > 0 => {
                let only = options(&[("statuses", Some(text::set(statuses))), ("types", Some(text::set(types)))]);
                facts.setting("conditional header", format!("{}: {} for {only}", rule.name, rule.value));
            }
            Statement::Substitute(_) | Statement::HeadSize(_) => facts.setting("snippet", fields(statement)),
            _ => {}
        }
    }
    if conditions.len() > 1 {
        facts.setting("order of conditions", conditions.join(" "));
    }
}

fn condition(condition: &Condition) -> String {
    let not = if condition.is_negated { "!" } else { "" };
    match &condition.test {
        Test::IsSet => format!("{not}{}", condition.subject),
        Test::Equals(other) => format!("{} {not}= {other}", condition.subject),
        Test::Matches(pattern) => format!("{} {not}~ {}", condition.subject, pattern.source),
    }
}

/// Adds how a backend is spoken to.
pub fn of_backend(table: &Table, target: &BackendTarget, is_rpc: bool, facts: &mut Facts) {
    let mut add = |app, tls: Option<&BackendTls>, proxy_protocol: bool| {
        let protocol = [
            ("speaks", (is_rpc || app == AppProtocol::H2c).then(|| "HTTP/2".to_owned())),
            ("after", proxy_protocol.then(|| "a PROXY header".to_owned())),
        ];
        facts.setting("backend protocol", options(&protocol));
        let Some(tls) = tls else { return };
        let settings = [
            ("with", Some(restrictions::issuers(table, &tls.authorities))),
            ("server name", Some(tls.hostname.clone())),
            ("names", Some(text::set(tls.names.iter().map(|name| fields(name))))),
            ("client certificate", tls.client_certificate.as_ref().map(secret)),
        ];
        facts.setting("backend TLS", options(&settings));
    };
    match target {
        BackendTarget::Service { service, port } => {
            let Some(port) = table.service(service, *port) else { return };
            add(port.app, port.tls.as_deref(), port.proxy_protocol);
            facts.setting("session affinity", present(Some(port.affinity).filter(|it| *it != SessionAffinity::None)));
            facts.setting("retry budget", present(port.retry));
        }
        BackendTarget::External(external) => add(external.app, external.tls.as_ref(), external.proxy_protocol),
        BackendTarget::Invalid { .. } => {}
    }
}

fn secret(certificate: &Key) -> String {
    format!("secret/{}/{}", certificate.namespace, certificate.name)
}

/// Adds what a client meets in the TLS handshake.
pub fn of_listener(table: &Table, listener: &Listener, facts: &mut Facts) {
    facts.setting("certificate", text::set(listener.certificates.iter().map(secret)));
    facts.setting("TLS versions", present(Some(listener.versions).filter(|it| *it != TlsVersions::default())));
    if let Some(clients) = &listener.clients {
        restrictions::of_listener(table, clients, facts);
    }
}

/// The settings of a Gateway or route that are in none of its rules. Those of logs and traces are left out.
pub fn of_resource(resource: &ExtendedResource) -> Facts {
    let mut facts = Facts::default();
    let mut rest = resource.extensions().map(|extensions| (**extensions).clone()).unwrap_or_default();
    facts.setting("trusted hops", present(rest.trusted_hops.take()));
    if std::mem::take(&mut rest.replaces_nginx) {
        facts.setting(NGINX_BEHAVIOR, "as in ingress-nginx".to_owned());
    }
    rest.needs.clear();
    rest.log_fields.clear();
    // Requests and `of_behavior` show it.
    rest.ingress = IngressBehavior::default();
    facts.setting("other settings", present(Some(&rest).filter(|rest| **rest != Extensions::default())));
    let Resource::Gateway(gateway) = &**resource.resource() else { return facts };
    let Parameters { trusted_proxies, traffic, .. } = &gateway.parameters;
    let parameters = &gateway.parameters;
    facts.setting(
        "trusted proxies",
        trusted_proxies.as_ref().map(|it| format!("[{}]", text::ranges(it))).unwrap_or_default(),
    );
    facts.setting("header timeout", present(parameters.header_timeout));
    facts.setting("client idle timeout", present(parameters.idle_timeout));
    facts.setting("PROXY protocol", present(parameters.proxy_protocol.as_ref()));
    facts.setting("HTTP/3", present(parameters.http3.filter(|is_on| !is_on)));
    facts.setting("hidden dot segments", present(parameters.allow_hidden_dot_segments.filter(|is_on| *is_on)));
    facts.setting("header case", present(parameters.preserve_header_case));
    facts.setting("forwarded client certificate", present(parameters.forward_client_certificate));
    facts.setting("backend client certificate", gateway.client_certificate.as_ref().map(secret).unwrap_or_default());
    // Requests show the filters and the request ID.
    let traffic = traffic.as_deref().cloned().unwrap_or_default();
    let traffic = TrafficSettings { filters: Vec::new(), omit_request_id: false, ..traffic };
    facts.setting("class settings", present(Some(traffic).filter(|it| *it != TrafficSettings::default())));
    facts
}
