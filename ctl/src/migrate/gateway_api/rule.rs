//! Converts one compiled rule of an Ingress. Every match is exhaustive, so that a new filter or statement must be
//! considered here.

use meshgate_core::intent::{Ingress, ObjectKind, ObjectRef};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::rules::{AfterRewrite, HeaderAction, HeaderRule, Replacement, RequestRules, Statement};
use meshgate_core::snapshot::{
    Filter, HeaderModifier, HttpMatch, PathMatch, PathRewrite, Redirect, Rewrite, Rule, Timeouts, ValueMatch,
};
use serde_json::{Value, json};

use super::filters::{self, Filters, HeaderChanges};
use super::hosts::HostRule;
use super::obstacle::{Caveats, Obstacle, unsupported_if};
use super::paths::{self, NewPath, Path};
use super::policy::{self, PolicySpec};
use super::source::Source;

/// The settings in which an annotation overrides a RoutePolicy. Between two policies of a rule, it would not.
const SETTINGS: [&str; 7] = [
    "/requestBuffering",
    "/sessionCookie",
    "/timeouts/send",
    "/timeouts/idle",
    "/backend/loadBalancing",
    "/errorPages",
    "/retry",
];

const RESPONSE_HEADERS: &str = "responseHeaders";

/// A rule of an HTTPRoute with one match.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The Ingress that it comes from.
    pub ingress: ObjectRef,
    /// The path of the match.
    pub path: Path,
    /// The headers of the match.
    pub headers: Vec<ValueMatch>,
    /// The status with which requests without TLS are redirected.
    pub to_https: Option<u16>,
    /// Whether some paths of the original now go to other rules.
    pub is_narrower: bool,
    /// What happens to its requests.
    pub action: Action,
}

/// All of a rule but its matches.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Action {
    /// The standard filters.
    pub filters: Filters,
    /// `backendRefs`.
    pub backends: Vec<Value>,
    /// `sessionPersistence`.
    pub session: Option<Value>,
    /// The RoutePolicy that replaces the annotations.
    pub policy: PolicySpec,
    /// The names of the existing RoutePolicies that target the Ingress.
    pub attached: Vec<String>,
}

impl Action {
    /// The part of its policy that applies to a redirect. An Ingress redirects before it checks access.
    pub fn for_redirect(&self) -> PolicySpec {
        self.policy.clone().into_iter().filter(|(field, _)| field == RESPONSE_HEADERS).collect()
    }
}

impl Entry {
    /// A rule for all requests of a host.
    pub fn catch_all(ingress: ObjectRef, action: Action) -> Self {
        Entry { ingress, path: Path::root(), headers: Vec::new(), to_https: None, is_narrower: false, action }
    }
}

/// Converts the rules of one Ingress.
pub struct RuleConverter<'a> {
    /// The input.
    pub source: &'a Source<'a>,
    /// The name of the Ingress.
    pub name: &'a ObjectRef,
    /// The Ingress.
    pub ingress: &'a Ingress,
    /// The headers that its class sets on all requests.
    pub request_headers: &'a HeaderChanges,
    /// The differences so far.
    pub caveats: &'a mut Caveats,
}

impl RuleConverter<'_> {
    /// Converts a rule for one of its matches.
    pub fn convert(&mut self, compiled: HostRule<'_>, matching: &HttpMatch) -> Result<Entry, Obstacle> {
        let Rule { name: _, matches: _, host: _, filters, backends, timeouts, retry, session, broken } = compiled.rule;
        let HttpMatch { path, method, headers, query } = matching;
        if *broken {
            return Err(Obstacle("meshgate responds to it with 500; see `meshctl analyze`".to_owned()));
        }
        unsupported_if(method.is_some() || !query.is_empty() || retry.is_some(), "a rule of this form")?;
        let mut entry = Entry::catch_all(self.name.clone(), Action::default());
        entry.path = Path::of(path)?;
        entry.headers.clone_from(headers);
        entry.action.filters.request = self.request_headers.clone();
        for filter in filters {
            self.filter(filter, path, &mut entry)?;
        }
        let action = &mut entry.action;
        if let Some(allowed) = filters.iter().find_map(any_of) {
            policy::satisfy_any(&mut action.policy, allowed)?;
        }
        if action.filters.redirect.is_some() {
            action.policy = action.for_redirect();
        } else {
            // The rule for a canary's header also lists the backend that it does not choose.
            let backends = Vec::from_iter(backends.iter().filter(|backend| headers.is_empty() || backend.weight > 0));
            if backends.len() > 1 {
                self.caveats.insert("a canary without ready pods takes its share of requests, as 503".to_owned());
            }
            for backend in &backends {
                unsupported_if(backend.target.is_no_paths() || !backend.filters.is_empty(), "a rule without paths")?;
                let mut reference = self.source.backend_ref(&backend.target, &self.name.namespace)?;
                reference["weight"] = json!((backends.len() > 1).then_some(backend.weight));
                action.backends.push(policy::compact(reference));
            }
            action.session = session.as_ref().map(filters::session).transpose()?;
            add_timeouts(*timeouts, &mut action.policy)?;
            let behavior =
                self.source.compiled.extensions(compiled.key).map(|it| it.ingress.clone()).unwrap_or_default();
            let cookie = session.as_ref().and_then(|it| policy::session_cookie(it.cookie.as_ref()?, behavior.cookie));
            action.policy.extend(cookie.map(|cookie| ("sessionCookie".to_owned(), cookie)));
            action.policy.extend(behavior.request_buffering.map(|is_on| ("requestBuffering".to_owned(), json!(is_on))));
        }
        for binding in &compiled.route.policies {
            self.check_settings(&binding.policy.name, &action.policy)?;
            policy::check_limits_per_route(self.source, &self.name.namespace, &binding.policy.name, self.caveats);
            action.attached.push(binding.policy.name.to_string());
        }
        Ok(entry)
    }

    fn filter(&mut self, filter: &Filter, path: &PathMatch, entry: &mut Entry) -> Result<(), Obstacle> {
        let own = &*self.name.namespace;
        let (field, value) = match filter {
            Filter::Redirect(redirect) => return self.redirect(redirect, path, entry),
            Filter::Rewrite(Rewrite { hostname, path: new_path }) => {
                hostname.iter().try_for_each(|host| entry.action.filters.set_host(host))?;
                return new_path.iter().try_for_each(|new_path| self.rewrite(new_path, path, entry));
            }
            Filter::RequestHeaders(modifier) => return modify(modifier, &mut entry.action.filters.request),
            Filter::ResponseHeaders(modifier) => return modify(modifier, &mut entry.action.filters.response),
            Filter::Rules(rules) => return self.statements(rules, path, entry),
            Filter::Cors(cors) => {
                entry.action.filters.cors = Some(cors.clone());
                return filters::check_cors(cors);
            }
            Filter::BodySize(bytes) => ("maxBodySize", policy::size(*bytes)),
            Filter::Clients(clients) => ("addresses", policy::addresses(clients)),
            Filter::Limits(limits) => ("rateLimits", policy::rate_limits(limits, self.caveats)?),
            Filter::BasicAuth(auth) => {
                ("basicAuth", policy::basic_auth(auth, self.ingress.options.passwords.as_ref(), own)?)
            }
            Filter::ExternalAuth(auth) => ("externalAuth", policy::external_auth(self.source, auth, own)?),
            Filter::Balancing(balancing) => ("backend", policy::balancing(balancing)?),
            Filter::Failover(failover) => ("retry", policy::retry(failover, self.caveats)?),
            Filter::ErrorPages(errors) => ("errorPages", policy::error_pages(self.source, errors, own)?),
            Filter::ClientCertificate(_) => return Err(Obstacle::no_equivalent("client certificates for one host")),
            Filter::Fallback(_) => return Err(Obstacle::no_equivalent("a default-backend for a Service without pods")),
            Filter::Mirror(_) => return Err(Obstacle::no_equivalent("a mirror with its own host and path")),
            Filter::ResponseRewrite(_) => return Err(Obstacle::no_equivalent("proxy-redirect-* and proxy-cookie-*")),
            Filter::Block(_)
            | Filter::Compress(_)
            | Filter::ResponseDefaults(_)
            | Filter::RequestDefaults(_)
            | Filter::Jwt(_)
            | Filter::Oidc(_)
            | Filter::ApiKeys(_)
            | Filter::RateLimit(_)
            | Filter::DirectResponse(_) => return Err(Obstacle::no_equivalent("a filter that no annotation has")),
        };
        let earlier = entry.action.policy.insert(field.to_owned(), value);
        unsupported_if(earlier.is_some(), &format!("two values of {field}"))
    }

    fn check_settings(&self, existing: &str, spec: &PolicySpec) -> Result<(), Obstacle> {
        let name = ObjectRef::new(ObjectKind::RoutePolicy, &self.name.namespace, existing);
        let theirs = &self.source.manifest(&name)["spec"];
        let ours = Value::Object(spec.clone());
        let Some(field) = SETTINGS.iter().find(|it| theirs.pointer(it).is_some() && ours.pointer(it).is_some()) else {
            return Ok(());
        };
        let field = field.replace('/', ".");
        Err(Obstacle(format!("an annotation or the class overrides spec{field} of {name}; remove one of them")))
    }

    fn rewrite(&mut self, new_path: &PathRewrite, path: &PathMatch, entry: &mut Entry) -> Result<(), Obstacle> {
        if entry.action.filters.redirect.is_some() {
            return Ok(());
        }
        entry.action.filters.new_path = match new_path {
            PathRewrite::Full(full) => Some(NewPath::Full(full.clone())),
            PathRewrite::Prefix(prefix) => Some(NewPath::Prefix(prefix.clone())),
            PathRewrite::Template(target) => {
                let rewritten = paths::rewrite(path, target, self.caveats)?;
                entry.path = rewritten.path;
                entry.is_narrower = rewritten.is_narrower;
                rewritten.new_path
            }
        };
        Ok(())
    }

    fn redirect(&mut self, redirect: &Redirect, path: &PathMatch, entry: &mut Entry) -> Result<(), Obstacle> {
        let Redirect { scheme, hostname, path: new_path, port, status, location, unless_tls } = redirect;
        if *unless_tls {
            entry.to_https = Some(*status);
            return Ok(());
        }
        if let Some(location) = location {
            return self.redirect_to(*status, location, path, entry);
        }
        entry.action.filters.new_path = None;
        new_path.iter().try_for_each(|new_path| self.rewrite(new_path, path, entry))?;
        let redirect = json!({"scheme": scheme, "hostname": hostname, "port": port, "statusCode": status});
        entry.action.filters.redirect = Some(redirect);
        Ok(())
    }

    /// A redirect to a URL, which may end with `$request_uri`.
    fn redirect_to(&mut self, status: u16, url: &str, path: &PathMatch, entry: &mut Entry) -> Result<(), Obstacle> {
        let (url, keeps_target) = url.strip_suffix("$request_uri").map_or((url, false), |url| (url, true));
        let (redirect, new_path) = split_url(status, url)?;
        unsupported_if(new_path.contains('$') || keeps_target && !new_path.is_empty(), "a redirect with variables")?;
        unsupported_if(entry.action.filters.redirect.is_some(), "two redirects")?;
        if !keeps_target {
            self.caveats.insert(format!("the redirect to {url} keeps the query of the request"));
        }
        let new_path = if new_path.is_empty() { "/" } else { new_path };
        entry.path = Path::of(path)?;
        entry.action.filters.new_path = (!keeps_target).then(|| NewPath::Full(new_path.to_owned()));
        entry.action.filters.redirect = Some(redirect);
        Ok(())
    }

    /// The statements of snippets, and of annotations with variables. Their redirects precede the one to HTTPS.
    fn statements(&mut self, rules: &RequestRules, path: &PathMatch, entry: &mut Entry) -> Result<(), Obstacle> {
        let mut headers = Vec::new();
        let of_host = rules.host.iter().filter(|statement| is_inherited(statement, &rules.path));
        for statement in of_host.chain(&rules.path) {
            let what = match statement {
                Statement::Header(header) => {
                    headers.push(header);
                    continue;
                }
                Statement::Redirect(status, url) if rules.path.contains(statement) => {
                    entry.to_https = None;
                    self.redirect_to(*status, url.as_str(), path, entry)?;
                    continue;
                }
                Statement::Rewrite(None, target) => {
                    entry.to_https = None;
                    self.rewrite_to_url(target, path, entry)?;
                    continue;
                }
                Statement::Redirect(..) => "a redirect with variables",
                Statement::Set(..) => "variables in snippets and annotations",
                Statement::If(..) | Statement::Break | Statement::Rewrite(..) => "if and rewrite in a snippet",
                Statement::Location(..) | Statement::Respond(..) => "location and return in a snippet",
                Statement::Access(..) | Statement::Methods(_) => "allow, deny and limit_except in a snippet",
                Statement::HeadSize(_) => "larger request heads for one host",
                Statement::Substitute(_) => "sub_filter",
                Statement::Expires(_) | Statement::DefaultType(_) | Statement::AbsoluteRedirects(_) => {
                    "expires, default_type and absolute_redirect in a snippet"
                }
            };
            return Err(Obstacle::no_equivalent(what));
        }
        // nginx hides the backend's headers before it adds any.
        headers.sort_by_key(|it| it.action != HeaderAction::HideResponse);
        let mut on_all = HeaderChanges::default();
        headers.into_iter().try_for_each(|header| self.header(header, &mut entry.action.filters, &mut on_all))?;
        entry.action.policy.extend(on_all.manifest().map(|changes| (RESPONSE_HEADERS.to_owned(), changes)));
        Ok(())
    }

    /// A `rewrite-target` that is a URL.
    fn rewrite_to_url(&mut self, target: &Replacement, path: &PathMatch, entry: &mut Entry) -> Result<(), Obstacle> {
        let what = "a rewrite-target with a query or variables";
        let Replacement { path: url, query: None, keeps_query: true, then: AfterRewrite::Redirect(status) } = target
        else {
            return Err(Obstacle::no_equivalent(what));
        };
        unsupported_if(entry.action.filters.redirect.is_some(), "two redirects")?;
        let (redirect, new_path) = split_url(*status, url.as_str())?;
        let new_path = if new_path.is_empty() { "/" } else { new_path };
        self.rewrite(&PathRewrite::Template(new_path.to_owned()), path, entry)?;
        entry.action.filters.redirect = Some(redirect);
        Ok(())
    }

    /// `on_all` are the changes that also apply to meshgate's own responses.
    fn header(
        &mut self,
        header: &HeaderRule,
        filters: &mut Filters,
        on_all: &mut HeaderChanges,
    ) -> Result<(), Obstacle> {
        let HeaderRule { action, name, value, statuses, types } = header;
        let value = value.as_literal().ok_or_else(|| Obstacle::no_equivalent("a header value with variables"))?;
        let is_conditional = !types.is_empty() || !statuses.is_empty() && *action != HeaderAction::AddResponse;
        unsupported_if(is_conditional, "a header for some statuses or media types")?;
        match action {
            HeaderAction::SetResponse => on_all.set(name, value),
            HeaderAction::HideResponse => filters.response.set(name, ""),
            HeaderAction::AddResponse => {
                let caveat = if statuses.is_empty() {
                    "the headers of add_header are not added to meshgate's own error responses"
                } else {
                    "the headers of add_header are also added to error responses"
                };
                self.caveats.insert(caveat.to_owned());
                filters.response.add(name, value)
            }
            HeaderAction::SetUpstream if name == "host" => filters.set_host(value),
            HeaderAction::SetUpstream => filters.request.set(name, value),
            HeaderAction::SetRequest => Err(Obstacle::no_equivalent("a header that is set before access is checked")),
        }
    }
}

fn add_timeouts(timeouts: Timeouts, spec: &mut PolicySpec) -> Result<(), Obstacle> {
    let Timeouts { request, backend_request, idle, send } = timeouts;
    unsupported_if(request.is_some() || backend_request.is_some(), "a rule of this form")?;
    if idle.is_some() || send.is_some() {
        let send = send.filter(|send| Some(*send) != idle);
        let timeouts = json!({"idle": idle.map(policy::duration), "send": send.map(policy::duration)});
        spec.insert("timeouts".to_owned(), policy::compact(timeouts));
    }
    Ok(())
}

fn any_of(filter: &Filter) -> Option<&[Cidr]> {
    match filter {
        Filter::BasicAuth(auth) => auth.any_of.as_deref(),
        Filter::ExternalAuth(auth) => auth.options.any_of.as_deref(),
        _ => None,
    }
}

fn modify(modifier: &HeaderModifier, changes: &mut HeaderChanges) -> Result<(), Obstacle> {
    let HeaderModifier { set, add, remove } = modifier;
    set.iter().try_for_each(|(name, value)| changes.set(name, value))?;
    add.iter().try_for_each(|(name, value)| changes.add(name, value))?;
    remove.iter().try_for_each(|name| changes.set(name, ""))
}

/// Whether a statement of the host applies to a path with the statements `inner`.
fn is_inherited(statement: &Statement, inner: &[Statement]) -> bool {
    let Statement::Header(header) = statement else { return true };
    match header.action {
        HeaderAction::SetResponse | HeaderAction::SetRequest => true,
        HeaderAction::SetUpstream => false,
        HeaderAction::AddResponse | HeaderAction::HideResponse => {
            !inner.iter().any(|it| matches!(it, Statement::Header(own) if own.action == header.action))
        }
    }
}

/// Splits a URL into a `requestRedirect` without a path, and the path.
fn split_url(status: u16, url: &str) -> Result<(Value, &str), Obstacle> {
    unsupported_if(url.contains(['?', '#']), "a redirect with a query or a fragment")?;
    let parts = url.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme));
    let (scheme, rest) = parts.ok_or_else(|| Obstacle::no_equivalent("a redirect without http or https"))?;
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let with_port = authority.split_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let host = Some(with_port.map_or(authority, |(host, _)| host)).filter(|host| *host != "$host");
    unsupported_if(host.is_some_and(|host| host.contains('$')), "a redirect with variables")?;
    let hostname = host.map(str::to_ascii_lowercase);
    let port = with_port.map(|(_, port)| port);
    Ok((json!({"scheme": scheme, "hostname": hostname, "port": port, "statusCode": status}), path))
}
