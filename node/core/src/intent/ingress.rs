//! The paths, TLS entries and annotations of an Ingress.

use std::collections::BTreeSet;

use super::{AccessOptions, BackendRef, BasicAuthOptions, ExternalAuthOptions, ObjectReference};
use crate::snapshot::rules::{Replacement, Statement};
use crate::snapshot::{AppProtocol, Cors, Filter, HostPattern, SessionPersistence, StringMatch, Timeouts};

/// The settings from an Ingress's annotations, most of which come from ingress-nginx. They apply to all paths of the
/// Ingress. Only `closes_hosts`, `server_snippet` and `aliases` also apply to the paths of other Ingresses.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct IngressOptions {
    /// The annotations that it has, of those that its class's ConfigMap can supply or forbid.
    pub declared: BTreeSet<&'static str>,
    /// When requests without TLS are redirected to HTTPS.
    pub https: HttpsRedirect,
    /// `auth-tls-*` and `ssl-passthrough`.
    pub tls: super::HostTlsOptions,
    /// The hosts of rules without `http`, each with the rule's field path. Annotations apply to their path `/`.
    pub pathless_hosts: Vec<(String, String)>,
    /// `use-regex`, or implied by `rewrite-target`: paths are regular expressions.
    pub regex: bool,
    /// Filters of every path: `rewrite-target`, `upstream-vhost`, `x-forwarded-prefix`, redirects, source ranges,
    /// `proxy-body-size`.
    pub filters: Vec<Filter>,
    /// `auth-type: basic`.
    pub passwords: Option<BasicAuthOptions>,
    /// `auth-url` and its related annotations.
    pub auth: Option<Box<ExternalAuthOptions>>,
    /// How the access checks combine, and where they apply.
    pub access: AccessOptions,
    /// `enable-cors` and `cors-*`.
    pub cors: Option<Cors>,
    /// `app-root`: where the exact path `/` is redirected to.
    pub app_root: Option<String>,
    /// `configuration-snippet`.
    pub location_snippet: Vec<Statement>,
    /// `server-snippet`.
    pub server_snippet: Vec<Statement>,
    /// The other annotations that become request rules.
    pub variable_rules: VariableRules,
    /// `backend-protocol`: the HTTP version of the backends.
    pub app: Option<AppProtocol>,
    /// `backend-protocol: HTTPS` or `GRPCS`: the upstream TLS settings.
    pub pods: Option<UpstreamTlsOptions>,
    /// `from-to-www-redirect`: redirects `www.HOST` to `HOST`, or the reverse if the Ingress has the `www.` form.
    pub www: bool,
    /// `affinity: cookie` and `session-cookie-*`. A cookie without a path has the rule's.
    pub session: Option<SessionPersistence>,
    /// `proxy-read-timeout` and `proxy-send-timeout`.
    pub timeouts: Timeouts,
    /// Error pages, load balancing, retries, mirrors and response rewriting.
    pub upstream: super::UpstreamOptions,
    /// The Ingress has an unsupported access restriction, so every request gets 500.
    pub broken: bool,
    /// That restriction is host-wide, so it also affects other Ingresses on its hosts (`auth-tls-*`, `server-snippet`).
    pub closes_hosts: bool,
    /// `server-alias`: additional names for its hosts.
    pub aliases: Vec<String>,
    /// `canary`: it serves nothing itself, and has no other options.
    pub canary: Option<Canary>,
    /// Set if the Ingress is rejected and its last known good version was restored from the published snapshot.
    pub recalled: Option<RestoredEffects>,
}

/// The annotations that no plain filter can express, mostly because they have variables.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VariableRules {
    /// `upstream-vhost`, `x-forwarded-prefix` and the redirects.
    pub statements: Vec<Statement>,
    /// `rewrite-target`.
    pub rewrite_target: Option<Replacement>,
    /// `custom-headers`: a ConfigMap of response headers.
    pub custom_headers: Option<ObjectReference>,
}

/// The effects that an Ingress restored from the snapshot may have had on other Ingresses, besides its TLS hosts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RestoredEffects {
    /// The hosts on which it and every other Ingress of its namespace responded with 500. It is assumed to have
    /// [restricted](IngressOptions::closes_hosts) them.
    pub closed: BTreeSet<HostPattern>,
}

/// Upstream TLS settings (`proxy-ssl-*`).
#[derive(Clone, Debug, PartialEq, Default)]
pub struct UpstreamTlsOptions {
    /// `proxy-ssl-name`: the server name.
    pub name: Option<String>,
    /// `proxy-ssl-secret`, if `proxy-ssl-verify` is on: the trusted CAs. If `None`, certificates are not verified.
    pub authorities: Option<ObjectReference>,
    /// `proxy-ssl-secret`. If it has a certificate and a key, they are presented to pods.
    pub secret: Option<ObjectReference>,
}

impl IngressOptions {
    /// Returns whether the annotations keep some clients from the Ingress's paths.
    pub(crate) fn restricts_access(&self) -> bool {
        let restricts = |filter: &Filter| filter.is_guard() && !matches!(filter, Filter::BodySize(_));
        self.broken
            || self.passwords.is_some()
            || self.auth.is_some()
            || self.filters.iter().any(restricts)
            || self.restricts_by_snippet()
    }

    /// Returns whether a snippet can keep a request from the backend.
    pub(crate) fn restricts_by_snippet(&self) -> bool {
        self.location_snippet.iter().chain(&self.server_snippet).any(Statement::restricts)
    }

    /// Returns whether the annotations select upstream TLS or h2c, which the Service itself may not declare.
    pub(crate) fn sets_backend_protocol(&self) -> bool {
        self.pods.is_some() || self.app == Some(AppProtocol::H2c)
    }
}

/// Selects the requests of a main Ingress that go to this one's backends. The header takes precedence over the cookie,
/// and the cookie over the weight.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Canary {
    /// `canary-by-header`: the lower-case header name, and the value that selects the canary. Without a value, `always`
    /// selects the canary and `never` the main Ingress.
    pub header: Option<(String, Option<StringMatch>)>,
    /// `canary-by-cookie`: its name. The values are `always` and `never`.
    pub cookie: Option<String>,
    /// `canary-weight`: the canary's share of the remaining requests, out of `total`.
    pub weight: u32,
    /// The total weight. It is at least `weight`, and not zero.
    pub total: u32,
}

/// When requests to an Ingress without TLS are redirected to HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum HttpsRedirect {
    /// If the host has a certificate.
    #[default]
    WithTls,
    /// Always (`force-ssl-redirect`).
    Always,
    /// Never (`ssl-redirect: "false"`).
    Never,
}

impl HttpsRedirect {
    /// Its value in a RoutePolicy's `https.redirect`.
    pub const fn name(self) -> &'static str {
        match self {
            HttpsRedirect::WithTls => "WithListener",
            HttpsRedirect::Always => "Always",
            HttpsRedirect::Never => "Never",
        }
    }
}

/// One path of an Ingress.
#[derive(Clone, Debug, PartialEq)]
pub struct IngressPath {
    /// Field path, for findings: `spec.rules[1].http.paths[0]`.
    pub field: String,
    /// Host, lower case; `*.` covers exactly one label; `None` is every host.
    pub host: Option<String>,
    /// Whether the host is a `server-alias`. An Ingress that has the host in its rules takes precedence.
    pub alias: bool,
    /// Path.
    pub path: String,
    /// Path type.
    pub path_type: IngressPathType,
    /// The backend.
    pub backend: BackendRef,
}

impl IngressPath {
    /// The maximum number of paths that aliases may add to an Ingress. Every alias repeats every path.
    pub const MAX_ALIASED: usize = 4096;

    /// Returns whether both paths have the same host, path and path type.
    pub fn is_same(&self, other: &IngressPath) -> bool {
        (&self.host, &self.path, self.path_type) == (&other.host, &other.path, other.path_type)
    }

    /// Returns the paths that aliases add to `paths`, or `None` if there would be more than [`Self::MAX_ALIASED`].
    /// `names` returns the aliases of a path's host.
    pub fn aliased<'a>(paths: &'a [Self], names: impl Fn(&Self) -> &'a [String]) -> Option<Vec<Self>> {
        let mut known: BTreeSet<_> =
            paths.iter().map(|path| (path.host.as_ref(), &path.path, path.path_type)).collect();
        let mut added = Vec::new();
        for path in paths.iter().filter(|path| path.host.is_some() && !path.alias) {
            let new = names(path).iter().filter(|name| known.insert((Some(name), &path.path, path.path_type)));
            added.extend(new.map(|name| IngressPath { host: Some(name.clone()), alias: true, ..path.clone() }));
            if added.len() > Self::MAX_ALIASED {
                return None;
            }
        }
        Some(added)
    }
}

/// `pathType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IngressPathType {
    /// The whole path, case-sensitive.
    Exact,
    /// By `/`-separated elements.
    Prefix,
    /// As in ingress-nginx: a string prefix, or a regex if the Ingress enables them.
    ImplementationSpecific,
}

/// One entry of an Ingress's `tls`.
#[derive(Clone, Debug, PartialEq)]
pub struct IngressTls {
    /// Hosts, lower case; empty is every host.
    pub hosts: Vec<String>,
    /// Aliases of these hosts. They apply only if no Ingress names them directly as TLS hosts.
    pub aliases: Vec<String>,
    /// The Secret in the Ingress's namespace.
    pub secret: Option<String>,
}
