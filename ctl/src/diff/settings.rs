//! Describes what one request cannot show: timeouts, retries, mirrors, CORS, TLS and the conditions of snippets.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::admission::GatewayPlan;
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::rules::{Condition, HeaderRule, Statement, Substitution, Test};
use meshgate_core::snapshot::{
    AppProtocol, Authorities, BackendTarget, BackendTls, Balancing, Cors, Filter, Key, Listener, NodeSelector,
    PageContent, Parameters, PodPort, ServiceSelector,
};
use meshgate_core::table::{Action, Branch, SettingLine, Table};
use meshgate_core::template::{Template, Variable};

use super::config::Config;
use super::outcome::{Aspect, BODY, Facts};
use super::spelling::Spell;
use super::text::{self, options};
use super::{other_settings, restrictions};

/// The settings of policies that are described through the rule or its filters instead.
const DESCRIBED: [&str; 23] = [
    "https.",
    "defaultMaxBodySize",
    "rateLimitResponse.",
    "accessLog",
    "backend.protocol",
    "hideErrors",
    "successHeaders",
    "rewrite",
    "redirect",
    "requestHeaders",
    "responseBody",
    "maxHeadSize",
    "refuseTrace",
    "corsHandling",
    "backend.unverifiedTLS",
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
pub const NGINX_BEHAVIOR: &str = "X-Accel-Redirect, decoded paths, merged slashes, /healthz, no 421";

/// The restriction that such a class has on all of its hosts.
pub const TRACE: &str = "TRACE";

const HEAD_SIZE: &str = "request head size";

fn present_size(bytes: usize) -> String {
    if bytes > 0 { format!("{bytes} bytes") } else { String::new() }
}

/// Adds the settings of a rule that forwards, including those of its policies.
pub fn of_rule(action: &Action, merged: &[SettingLine], facts: &mut Facts) {
    let timeouts = action.timeouts();
    facts.setting("timeouts.request", timeouts.request.spell());
    facts.setting("timeouts.backendRequest", timeouts.backend_request.spell());
    facts.setting("timeouts.idle", timeouts.idle.spell());
    facts.setting("timeouts.send", timeouts.send.filter(|send| Some(*send) != timeouts.idle).spell());
    facts.setting("retry", action.retry.as_deref().spell());
    facts.setting("session persistence", action.effective_session().as_deref().spell());
    restrictions::of_body_limit(action.body_limit(), facts);
    if let Some(policies) = &action.policies {
        facts.setting("backend.healthCheck", policies.backend.health_check.spell());
    }
    for line in merged.iter().filter(|line| !DESCRIBED.iter().any(|start| line.name.starts_with(start))) {
        facts.setting(&line.name, line.value.clone());
    }
}

/// Adds all error pages of a rule.
pub fn of_error_pages(config: &Config, action: &Action, facts: &mut Facts) {
    let pages = Vec::from_iter(action.error_pages().map(|pages| {
        of_auxiliary(config, &pages.pages.target, facts);
        let intercept = if pages.intercept { ", also for the backend's errors" } else { "" };
        format!("{} for {}{intercept}", text::target(&pages.pages.target), text::set(&pages.codes))
    }));
    facts.setting("error pages", pages.join("; then "));
    if let Some(policies) = &action.policies {
        facts.setting("error pages", policies.error_pages.spell());
        policies.error_pages.iter().for_each(|page| of_page(config, &page.content, facts));
    }
}

/// Adds whether a rule refuses the method TRACE.
pub fn of_trace_method(action: &Action, gateway: Option<&GatewayPlan>, facts: &mut Facts) {
    if action.refuses_trace() || gateway.is_some_and(GatewayPlan::replaces_nginx) {
        facts.restriction(TRACE, "refused".to_owned());
    }
}

/// Adds the settings of a rule that depend on whether its class replaces ingress-nginx.
pub fn of_behavior(action: &Action, gateway: Option<&GatewayPlan>, facts: &mut Facts) {
    facts.setting("requestBuffering", action.buffers_requests(gateway).then_some(true).spell());
    let cookie = action.cookie_format();
    let attributes = [
        ("SameSite", cookie.omits_same_site.then(|| "omitted".to_owned())),
        ("Expires", cookie.has_expires.then(|| "set".to_owned())),
    ];
    if action.session.is_some() {
        facts.setting("session cookie", options(&attributes));
    }
}

/// Adds how the CORS filters that a request has met treat preflights and the backend's headers.
pub fn of_cors_handling(action: &Action, gateway: Option<&GatewayPlan>, branches: &[Branch<'_>], facts: &mut Facts) {
    let mut applied = branches.iter().flat_map(|branch| &branch.applied);
    if action.has_nginx_cors(gateway) && applied.any(|filter| matches!(filter, Filter::Cors(_))) {
        facts.setting("CORS handling", "as in ingress-nginx".to_owned());
    }
}

/// Adds what the rule of an Ingress does when its canary has no ready pods. Other routes respond with 503.
pub fn of_canary(action: &Action, facts: &mut Facts) {
    if let Some(main) = action.canary_fallback()
        && let Some(canary) = action.backends.last()
        && canary.weight > 0
        && canary.target != main.target
    {
        facts.setting("fallback of a canary without ready pods", text::target(&main.target));
    }
}

/// Adds the error page that replaces a local reply.
pub fn of_reply(config: &Config, branch: &Branch<'_>, facts: &mut Facts) {
    if let Some(target) = branch.error_backend {
        facts.setting("error pages", text::target(target));
        of_auxiliary(config, target, facts);
    } else if let Some(content) = branch.error_page {
        facts.setting("error pages", content.spell());
        of_page(config, content, facts);
    }
}

fn of_page(config: &Config, content: &PageContent, facts: &mut Facts) {
    if let PageContent::Backend(target) = content {
        of_auxiliary(config, target, facts);
    }
}

/// Adds the filters that were applied, except those whose effect the request shows.
pub fn of_applied(config: &Config, applied: &[&Filter], facts: &mut Facts) {
    // Of these, a later filter replaces an earlier one.
    let mut last = BTreeMap::new();
    for filter in applied {
        match filter {
            Filter::Compress(how) => _ = last.insert("compression", how.codings.spell()),
            Filter::Balancing(how) => {
                last.insert("backend.loadBalancing", balancing(how));
            }
            Filter::Failover(when) => _ = last.insert("failover", when.spell()),
            Filter::Fallback(backend) => {
                last.insert("fallback", text::target(&backend.target));
                of_auxiliary(config, &backend.target, facts);
            }
            Filter::ResponseRewrite(rewrite) => facts.setting("response rewrite", rewrite.spell()),
            Filter::Cors(config) => facts.add(Aspect::ResponseHeader, "CORS", cors(config)),
            Filter::Mirror(mirror) => {
                let percent = 100.0 * f64::from(mirror.numerator) / f64::from(mirror.denominator.max(1));
                let copy = format!("{} {percent}% {}", text::target(&mirror.target), mirror.request.as_deref().spell());
                facts.setting("mirror", copy.trim_end().to_owned());
                of_auxiliary(config, &mirror.target, facts);
            }
            _ => {}
        }
    }
    last.into_iter().for_each(|(name, value)| facts.setting(name, value));
}

fn balancing(how: &Balancing) -> String {
    match how {
        Balancing::LeastLoaded => String::new(),
        Balancing::RoundRobin => "round robin".to_owned(),
        Balancing::Hash { key, subset } => {
            let variables = Vec::from_iter(key.variables().map(Spell::spell));
            format!("hash of {}, over subsets of {subset}", variables.join(" and "))
        }
    }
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
            _ if let Some(to) = root_redirect(statement) => of_target([to].into_iter(), facts),
            Statement::If(test, block) => {
                let spelled = format!("if ({}) {{{}}}", condition(test), text::fingerprint(block));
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
            Statement::Rewrite(_, to) => of_target(to.query.iter().chain([&to.path]), facts),
            Statement::Redirect(_, to) => of_target([to].into_iter(), facts),
            Statement::Respond(_, body) => facts.setting("variables in the body", open_variables(body.iter())),
            Statement::Set(name, value) if !open_variables([value].into_iter()).is_empty() => {
                facts.setting("snippet", format!("set ${name} {value}"));
            }
            Statement::HeadSize(bytes) => facts.setting(HEAD_SIZE, present_size(*bytes)),
            _ => {}
        }
    }
    if conditions.len() > 1 {
        facts.setting("order of conditions", conditions.join(" "));
    }
}

/// The target of an `if` that only redirects the path `/`, as `app-root` does. The request for `/` shows all of its effect.
pub fn root_redirect(statement: &Statement) -> Option<&Template> {
    let Statement::If(Condition { subject, test: Test::Equals(path), is_negated: false }, block) = statement else {
        return None;
    };
    let [Statement::Redirect(_, to)] = &block[..] else { return None };
    (subject.as_str() == "$uri" && path.as_str() == "/").then_some(to)
}

/// Adds a rewritten path or a location if it has variables whose values the requests leave open.
fn of_target<'t>(parts: impl Iterator<Item = &'t Template>, facts: &mut Facts) {
    facts.setting("variables in the target", open_variables(parts));
}

/// The variables whose values the requests leave open.
fn open_variables<'t>(parts: impl Iterator<Item = &'t Template>) -> String {
    use Variable::{Argument, Authority, Client, Cookie, Header};
    let is_open = |it: &&Variable| matches!(it, Argument(_) | Authority | Client | Cookie(_) | Header(_));
    let mut open = Vec::from_iter(parts.flat_map(Template::variables).filter(is_open).map(Spell::spell));
    open.dedup();
    open.join(", ")
}

/// Adds the replacements in the bodies of responses.
pub fn of_substitutions(statements: &[&Statement], facts: &mut Facts) {
    let lines = |lines: &[Template]| {
        Vec::from_iter(lines.iter().map(|line| line.as_literal().unwrap_or(line.as_str()))).join("\n")
    };
    let mut replacements = Vec::new();
    let mut only_first = true;
    let mut types = BTreeSet::from(["text/html"]);
    let mut keeps_validators = false;
    for statement in statements {
        match statement {
            Statement::Substitute(Substitution::Replace(text, with)) => {
                replacements.push(format!("{:?} with {:?}", lines(text), lines(with)));
            }
            Statement::Substitute(Substitution::Once(is_on)) => only_first = *is_on,
            Statement::Substitute(Substitution::Types(names)) => types.extend(names.iter().map(String::as_str)),
            Statement::Substitute(Substitution::KeepsValidators(is_on)) => keeps_validators = *is_on,
            _ => {}
        }
    }
    let how = [
        ("replaces", Some(replacements.join(", "))),
        ("in", Some(text::set(types))),
        ("only", only_first.then(|| "the first".to_owned())),
        ("keeps", keeps_validators.then(|| "validators".to_owned())),
    ];
    facts.setting(BODY, if replacements.is_empty() { String::new() } else { options(&how) });
}

fn condition(condition: &Condition) -> String {
    let not = if condition.is_negated { "!" } else { "" };
    match &condition.test {
        Test::IsSet => format!("{not}{}", condition.subject),
        Test::Equals(other) => format!("{} {not}= {other}", condition.subject),
        Test::Matches(pattern) => format!("{} {not}~ {}", condition.subject, pattern.source),
    }
}

/// What a rule decides about the protocol of its backends.
#[derive(Clone, Copy, Default)]
pub struct Spoken {
    /// It takes the place of the port's.
    pub protocol: Option<AppProtocol>,
    /// A port without TLS settings gets TLS too.
    pub uses_unverified_tls: bool,
}

/// Adds how a backend is spoken to.
pub fn of_backend(config: &Config, target: &BackendTarget, rule: Spoken, facts: &mut Facts) {
    let table = &config.table;
    let unverified = options(&[("with", Some(restrictions::issuers(table, &Authorities::Anybody)))]);
    let mut add = |app, tls: Option<&BackendTls>, proxy_protocol: bool| {
        let protocol = [
            ("speaks", (rule.protocol.unwrap_or(app) == AppProtocol::H2c).then(|| "HTTP/2".to_owned())),
            ("after", proxy_protocol.then(|| "a PROXY header".to_owned())),
        ];
        facts.setting("backend protocol", options(&protocol));
        let Some(tls) = tls else {
            return facts
                .setting("backend TLS", if rule.uses_unverified_tls { unverified.clone() } else { String::new() });
        };
        let settings = [
            ("with", Some(restrictions::issuers(table, &tls.authorities))),
            ("server name", Some(tls.hostname.clone())),
            ("names", Some(text::set(tls.names.iter().map(Spell::spell)))),
            ("client certificate", tls.client_certificate.as_ref().map(secret)),
        ];
        facts.setting("backend TLS", options(&settings));
    };
    match target {
        BackendTarget::Service { service, port } => {
            let pods = config.pods.get(service).map(|pods| pods_of(pods, *port)).unwrap_or_default();
            let Some(port) = table.service(service, *port) else { return };
            add(port.app, port.tls.as_deref(), port.proxy_protocol);
            facts.setting("session affinity", port.affinity.spell());
            facts.setting("retry budget", port.retry.spell());
            facts.setting("wait for endpoints", table.endpoint_wait(service).spell());
            facts.add(Aspect::Backend, "pods", pods);
            if let Some(picker) = table.endpoint_picker(target) {
                let tls = if picker.is_plain_text { " without TLS" } else { "" };
                facts.add(Aspect::Backend, "endpoint picker", format!("{picker}{tls}"));
                of_auxiliary(config, &picker.target, facts);
            }
        }
        BackendTarget::External(external) => {
            add(external.app, external.tls.as_ref(), external.proxy_protocol);
            restrictions::of_outside_host(&external.access, facts);
        }
        BackendTarget::Invalid { .. } => {}
    }
}

/// Likewise for a destination besides the rule's backends, such as a mirror. The facts are named after it.
pub fn of_auxiliary(config: &Config, target: &BackendTarget, facts: &mut Facts) {
    let mut own = Facts::default();
    of_backend(config, target, Spoken::default(), &mut own);
    facts.merge_named(&text::target(target), own);
}

/// The pods behind a Service's port.
fn pods_of(pods: &ServiceSelector, port: u16) -> String {
    let targets = pods.target_ports.iter().filter(|(own, _)| *own == port).map(|(_, target)| match target {
        PodPort::Number(number) => number.to_string(),
        PodPort::Name(name) => name.clone(),
        other => text::fingerprint(other),
    });
    let targets = Some(Vec::from_iter(targets).join(" and ")).filter(|all| !all.is_empty());
    options(&[("labels", Some(pods.labels.to_string())), ("port", targets)])
}

fn secret(certificate: &Key) -> String {
    format!("secret/{}/{}", certificate.namespace, certificate.name)
}

/// Adds what a client meets in the TLS handshake.
pub fn of_listener(table: &Table, listener: &Listener, facts: &mut Facts) {
    facts.setting("certificate", text::set(listener.certificates.iter().map(secret)));
    facts.setting("TLS versions", listener.versions.spell());
    if let Some(clients) = &listener.clients {
        restrictions::of_listener(table, clients, facts);
    }
}

/// Adds the nodes that hold a Gateway's keys. They matter even where no request is forwarded.
pub fn of_nodes(selector: Option<&NodeSelector>, facts: &mut Facts) {
    facts.restriction("node selector", selector.map(ToString::to_string).unwrap_or_default());
}

/// The settings of a Gateway or route that are in none of its rules. Those of logs and traces are left out.
pub fn of_resource(resource: &Resource) -> Facts {
    let mut facts = Facts::default();
    facts.setting(other_settings::NAME, other_settings::digest(resource).unwrap_or_default());
    let Resource::Gateway(gateway) = resource else { return facts };
    facts.setting("trusted hops", gateway.options.trusted_hops.spell());
    facts.setting("generateRequestID", gateway.options.generates_request_id.then_some(true).spell());
    if gateway.options.replaces_nginx {
        facts.setting(NGINX_BEHAVIOR, "as in ingress-nginx".to_owned());
    }
    of_nodes(gateway.options.node_selector.as_ref(), &mut facts);
    if let Some(identity) = gateway.options.network_identity.clone() {
        let namespace = text::labels(&identity.namespace_labels.into_iter().collect());
        let pod = text::labels(&identity.pod_labels.into_iter().collect());
        facts.restriction("networkPolicy", format!("as a pod with {pod} in a namespace with {namespace}"));
    }
    let Parameters { trusted_proxies, traffic, .. } = &gateway.parameters;
    let parameters = &gateway.parameters;
    facts.setting(
        "trusted proxies",
        trusted_proxies.as_ref().map(|it| format!("[{}]", text::ranges(it))).unwrap_or_default(),
    );
    facts.setting("header timeout", parameters.header_timeout.spell());
    facts.setting("client idle timeout", parameters.idle_timeout.spell());
    facts.setting("PROXY protocol", parameters.proxy_protocol.spell());
    facts.setting("HTTP/3", parameters.http3.filter(|is_on| !is_on).spell());
    facts.setting("hidden dot segments", parameters.allow_hidden_dot_segments.filter(|is_on| *is_on).spell());
    facts.setting("header case", parameters.preserve_header_case.spell());
    facts.setting("forwarded client certificate", parameters.forward_client_certificate.spell());
    facts.setting("backend client certificate", gateway.client_certificate.as_ref().map(secret).unwrap_or_default());
    // Requests show the filters and the request ID.
    let traffic = traffic.as_deref().cloned().unwrap_or_default();
    facts.setting(HEAD_SIZE, present_size(traffic.head_size));
    facts.setting("class settings", traffic.spell());
    facts
}
