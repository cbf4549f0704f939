//! The less common settings of external authorization.

use std::time::Duration;

use super::rules::Statement;
use crate::sanitize::Cidr;
use crate::template::Template;

/// Further settings of an [`ExternalAuth`](super::ExternalAuth) filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct AuthOptions {
    /// The path and query of the subrequest, if they have variables.
    pub path: Option<Template>,
    /// The service is asked over TLS. If its Service has no TLS settings, its certificate is not verified.
    pub tls: bool,
    /// A route of this Gateway may serve the filter's host, in place of its target.
    pub local: Option<LocalHost>,
    /// `X-Auth-Request-Redirect`; `None` is the path and query of the request.
    pub redirect: Option<Template>,
    /// Headers of the subrequest, by lower-case name. An empty value removes the header.
    pub set_headers: Vec<(String, Template)>,
    /// Variables that are set from the service's response, by lower-case name.
    pub variables: Vec<(String, Template)>,
    /// The service's cookies are also added to error responses.
    pub always_set_cookie: bool,
    /// The service's responses are reused.
    pub cache: Option<AuthCache>,
    /// If set, a request needs only one of these: a client in these ranges, a password for the rule's basic
    /// authentication, or the service's consent.
    pub any_of: Option<Vec<Cidr>>,
    /// Statements that run before the service is asked. A reply of theirs counts as the service's.
    pub rules: Vec<Statement>,
    /// Set for the Gateway API's `ExternalAuth` filter.
    pub standard: Option<StandardAuth>,
}

/// The settings of the Gateway API's `ExternalAuth` filter that an Ingress does not have. The filter's `path` is then a
/// prefix of the request's path, and its `headers` are `allowedResponseHeaders`, of which none means all.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StandardAuth {
    /// How the service is asked.
    pub protocol: AuthProtocol,
    /// `allowedHeaders`, in lower case.
    pub request_headers: Vec<String>,
    /// `forwardBody.maxSize`; zero sends no body. A request with a longer body is rejected.
    pub max_body: u32,
}

/// The protocol of an authorization service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AuthProtocol {
    /// A copy of the request's head. Only 200 admits the request.
    Http,
    /// Envoy's `ext_authz`.
    Grpc,
}

/// The routes that are trusted to answer for the host of an authorization service. They must name it exactly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LocalHost {
    /// Their namespaces; empty trusts all.
    pub namespaces: Vec<String>,
}

/// Caching of an authorization service's responses, for each rule and host.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AuthCache {
    /// Requests with the same key share a response.
    pub key: Template,
    /// How long a response with a status is kept. The status 0 stands for all, and the first match counts.
    pub lifetimes: Vec<(u16, Duration)>,
}

impl AuthOptions {
    /// Whether a peer that ignored these settings would ask the wrong service, or ask the wrong question.
    pub fn are_binding(&self) -> bool {
        self.path.is_some() || self.local.is_some() || !self.set_headers.is_empty() || self.standard.is_some()
    }
}
