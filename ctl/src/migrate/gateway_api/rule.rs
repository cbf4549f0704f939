//! Converts one compiled rule of an Ingress. Every match is exhaustive, so that a new filter or statement must be
//! considered here.

use meshgate_core::object::{Ingress, ObjectRef};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{
    AppProtocol, Authorities, Backend, BackendTarget, BackendTls, ErrorBackend, Filter, HeaderModifier, HostPattern,
    HttpMatch, Key, PathMatch, Rewrite, Rule, ServicePort, Timeouts, ValueMatch,
};
use serde_json::{Value, json};

use super::auth_service;
use super::class_settings::ClassSettings;
use super::defaults::Existing;
use super::filters::{self, Filters, HeaderChanges};
use super::headers::PolicyHeaders;
use super::hosts::{Class, HostRule};
use super::obstacle::{Caveats, Obstacle, unsupported_if};
use super::paths::{NewPath, Path};
use super::policy::{self, PolicySpec};
use super::source::{RewriteStyle, Source};

/// The fields of a policy that also apply to a redirect.
const OF_REDIRECTS: [&str; 5] = ["responseHeaders", "successHeaders", "maxHeadSize", "corsHandling", "redirect"];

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
    /// The `requestHeaders` of that policy, until the rule is complete.
    pub request_headers: PolicyHeaders,
    /// The names of the existing RoutePolicies that target the Ingress.
    pub attached: Vec<String>,
}

impl Action {
    /// The part of its policy that applies to a redirect. An Ingress redirects before it checks access.
    pub fn for_redirect(&self) -> PolicySpec {
        self.policy.clone().into_iter().filter(|(field, _)| OF_REDIRECTS.contains(&field.as_str())).collect()
    }

    /// Sets the `Host` that the backend gets. The standard filter takes no port.
    pub fn set_host(&mut self, host: &str) {
        if host.contains(':') {
            self.request_headers.set_fixed("host", host);
        } else {
            self.filters.hostname = Some(host.to_ascii_lowercase());
        }
    }

    /// Whether it redirects all of its requests.
    pub fn redirects(&self) -> bool {
        self.filters.redirect.is_some() || self.policy.get("redirect").is_some_and(|it| it["regex"].is_null())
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
    /// The settings of its class.
    pub class: &'a ClassSettings,
    /// That class, and the host that is being converted.
    pub host: (&'a Class<'a>, &'a HostPattern),
    /// How its rewrites are written.
    pub rewrites: RewriteStyle,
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
        let Timeouts { request, backend_request, idle: _, send: _ } = timeouts;
        let has_deadline = request.is_some() || backend_request.is_some();
        unsupported_if(
            method.is_some() || !query.is_empty() || retry.is_some() || has_deadline,
            "a rule of this form",
        )?;
        let mut entry = Entry::catch_all(self.name.clone(), Action::default());
        entry.path = Path::of(path)?;
        entry.headers.clone_from(headers);
        for binding in &compiled.route.policies {
            policy::check_limits_per_route(self.source, &self.name.namespace, &binding.policy.name, self.caveats);
            entry.action.attached.push(binding.policy.name.to_string());
        }
        let behavior = &compiled.route.ingress;
        let existing = Existing::of(self.source, &self.class.defaults, &entry);
        let is_balanced_by_policy = behavior.inherited.balancing && existing.sets("/backend/loadBalancing");
        for filter in filters.iter().filter(|it| !is_balanced_by_policy || !matches!(it, Filter::Balancing(_))) {
            self.filter(filter, path, &mut entry)?;
        }
        let action = &mut entry.action;
        let request_headers = std::mem::take(&mut action.request_headers).manifest();
        action.policy.extend(request_headers.map(|headers| ("requestHeaders".to_owned(), headers)));
        if let Some(allowed) = filters.iter().find_map(any_of) {
            policy::satisfy_any(&mut action.policy, allowed)?;
        }
        if action.redirects() {
            action.policy = action.for_redirect();
        } else {
            // The rule for a canary's header also lists the backend that it does not choose.
            let backends = Vec::from_iter(backends.iter().filter(|backend| headers.is_empty() || backend.weight > 0));
            self.add_backends(&backends, action)?;
            if !existing.sets("/backend/protocol") {
                let protocol = self.protocol(&backends, behavior.protocol_of(compiled.index))?;
                policy::set(&mut action.policy, ["backend", "protocol"], json!(protocol));
            }
            action.session = session.as_ref().map(filters::session).transpose()?;
            self.class.defaults.add_timeouts(*timeouts, behavior.inherited, &existing, &mut action.policy);
            let cookie = session.as_ref().and_then(|it| policy::session_cookie(it.cookie.as_ref()?, behavior.cookie));
            action.policy.extend(cookie.map(|cookie| ("sessionCookie".to_owned(), cookie)));
            action.policy.extend(behavior.request_buffering.map(|is_on| ("requestBuffering".to_owned(), json!(is_on))));
        }
        if behavior.is_unlogged && !existing.sets("/accessLog") {
            action.policy.insert("accessLog".to_owned(), json!(false));
        }
        self.class.check_chain(&action.policy)?;
        Ok(entry)
    }

    fn add_backends(&self, backends: &[&Backend], action: &mut Action) -> Result<(), Obstacle> {
        for backend in backends {
            unsupported_if(backend.target.is_no_paths() || !backend.filters.is_empty(), "a rule without paths")?;
            let mut reference = self.source.backend_ref(&backend.target, &self.name.namespace)?;
            reference["weight"] = json!((backends.len() > 1).then_some(backend.weight));
            action.backends.push(policy::compact(reference));
            if self.has_unverified_tls(&backend.target) {
                policy::set(&mut action.policy, ["backend", "unverifiedTLS"], json!(true));
            }
        }
        Ok(())
    }

    /// `backend.protocol`, if an Ingress selects HTTP/2 for the port of a backend. That selection ends with the last such
    /// Ingress. `own` is the protocol that the rule has in place of the port's.
    fn protocol(&self, backends: &[&Backend], own: Option<AppProtocol>) -> Result<Option<&'static str>, Obstacle> {
        let ports = Vec::from_iter(backends.iter().filter_map(|backend| match &backend.target {
            BackendTarget::Service { service, port } => Some((service, self.source.compiled.port(service, *port)?)),
            _ => None,
        }));
        let is_by_ingress = |(service, port): &(&Key, &ServicePort)| {
            port.app == AppProtocol::H2c && !self.source.has_app_protocol(service, port.port)
        };
        let protocol = match own {
            Some(protocol) => protocol,
            None if ports.iter().any(is_by_ingress) => {
                let differ = ports.iter().any(|(_, port)| port.app != AppProtocol::H2c);
                unsupported_if(differ, "a canary that speaks another protocol")?;
                AppProtocol::H2c
            }
            None => return Ok(None),
        };
        Ok(Some(if protocol == AppProtocol::H2c { "HTTP2" } else { "HTTP1" }))
    }

    /// The rule that redirects `/docs` to a declared `/docs/`, as nginx does.
    pub fn to_last_slash(&self, compiled: HostRule<'_>, path: &PathMatch) -> Option<Entry> {
        let PathMatch::Prefix(directory) = path else { return None };
        if !compiled.route.ingress.directories.contains(directory) {
            return None;
        }
        let mut entry = Entry::catch_all(self.name.clone(), Action::default());
        entry.path = Path::Exact(directory.strip_suffix('/')?.to_owned());
        entry.action.filters.redirect = Some(json!({"statusCode": 301}));
        entry.action.filters.new_path = Some(NewPath::Full(directory.clone()));
        Some(entry)
    }

    fn filter(&mut self, filter: &Filter, path: &PathMatch, entry: &mut Entry) -> Result<(), Obstacle> {
        let own = &*self.name.namespace;
        let (field, value) = match filter {
            Filter::Redirect(redirect) => return self.redirect(redirect, path, entry),
            Filter::Rewrite(Rewrite { hostname, path: new_path }) => {
                hostname.iter().for_each(|host| entry.action.set_host(host));
                return new_path.iter().try_for_each(|new_path| self.rewrite(new_path, path, entry));
            }
            Filter::RequestHeaders(modifier) => return modify(modifier, &mut entry.action.filters.request),
            Filter::ResponseHeaders(modifier) => return modify(modifier, &mut entry.action.filters.response),
            Filter::Rules(rules) => return self.statements(rules, path, entry),
            Filter::Cors(cors) => {
                entry.action.filters.cors = Some(cors.clone());
                if !self.class.replaces_nginx {
                    return filters::check_cors(cors);
                }
                ("corsHandling", json!("IngressNginx"))
            }
            Filter::BodySize(bytes) => ("maxBodySize", policy::size(*bytes)),
            Filter::Clients(clients) => ("addresses", policy::addresses(clients)),
            Filter::Limits(limits) => {
                if limits.concurrent > 0 && self.class.has_concurrency_status {
                    self.caveats.insert("limit-conn-status-code is lost: the status is 503".to_owned());
                }
                entry.action.policy.extend(policy::limits(limits, self.class.rate_limit_status.unwrap_or(503))?);
                return Ok(());
            }
            Filter::BasicAuth(auth) => {
                ("basicAuth", policy::basic_auth(auth, self.ingress.options.passwords.as_ref(), own)?)
            }
            Filter::ExternalAuth(auth) if auth.target.is_none() || auth.options.local.is_some() => {
                let (class, host) = self.host;
                let auth = auth_service::resolve(self.source, class, (own, host), auth)?;
                self.caveats.insert("auth-url names a host, and the policy asks the Service behind it".to_owned());
                ("externalAuth", policy::external_auth(self.source, &auth, own)?)
            }
            Filter::ExternalAuth(auth) => ("externalAuth", policy::external_auth(self.source, auth, own)?),
            Filter::Balancing(balancing) => {
                policy::set(&mut entry.action.policy, ["backend", "loadBalancing"], policy::balancing(balancing)?);
                return Ok(());
            }
            Filter::Failover(failover) => ("retry", policy::retry(failover, self.caveats)?),
            Filter::ErrorPages(errors) if errors.pages.target == ErrorBackend::no_target() => {
                ("hideErrors", json!({"codes": errors.codes, "interceptBackend": errors.intercept}))
            }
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

    /// Whether `backend-protocol` selects TLS with the defaults of ingress-nginx.
    fn has_unverified_tls(&self, target: &BackendTarget) -> bool {
        let BackendTarget::Service { service, port } = target else { return false };
        self.source.compiled.port(service, *port).and_then(|port| port.tls.as_ref()).is_some_and(is_unverified)
    }
}

/// Whether `backend.unverifiedTLS` does the same as these settings.
pub fn is_unverified(tls: &BackendTls) -> bool {
    tls.authorities == Authorities::Anybody && tls.hostname.is_empty() && tls.client_certificate.is_none()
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
