//! Ingresses as declared.

use std::collections::BTreeSet;

use super::{BackendRef, ObjectReference};
use crate::snapshot::{
    AppProtocol, Cors, ExternalAuth, Filter, HostPattern, SessionPersistence, StringMatch, Timeouts,
};

/// An Ingress as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct Ingress {
    /// `spec.ingressClassName` or the annotation `kubernetes.io/ingress.class`.
    pub class: Option<String>,
    /// `spec.defaultBackend`.
    pub default_backend: Option<BackendRef>,
    /// `spec.rules`, flattened to one a path, in order.
    pub paths: Vec<IngressPath>,
    /// `spec.tls`.
    pub tls: Vec<IngressTls>,
    /// What its annotations ask for.
    pub options: Box<IngressOptions>,
}

/// What annotations of an Ingress ask for, most of them those of ingress-nginx. They hold for all
/// paths of the Ingress, and for no other Ingress.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct IngressOptions {
    /// When requests without TLS are redirected to HTTPS.
    pub https: HttpsRedirect,
    /// `use-regex`, or implied by `rewrite-target`: paths are regular expressions.
    pub regex: bool,
    /// Filters of every path: `rewrite-target`, `upstream-vhost`, `x-forwarded-prefix`, redirects, source ranges,
    /// `proxy-body-size`.
    pub filters: Vec<Filter>,
    /// `auth-type: basic`.
    pub passwords: Option<PasswordsFrom>,
    /// `auth-url` and what belongs to it.
    pub auth: Option<Box<AuthFrom>>,
    /// `enable-cors` and `cors-*`.
    pub cors: Option<Cors>,
    /// `app-root`: where the exact path `/` is redirected to.
    pub app_root: Option<String>,
    /// `backend-protocol`: what the backends speak.
    pub app: Option<AppProtocol>,
    /// `backend-protocol: HTTPS` or `GRPCS`: they speak it over TLS.
    pub pods: Option<PodTls>,
    /// `from-to-www-redirect`: who asks for a host with `www.`, where the Ingress has it without, or the other way
    /// round, is sent there.
    pub www: bool,
    /// `affinity: cookie` and `session-cookie-*`. A cookie without a path has the rule's.
    pub session: Option<SessionPersistence>,
    /// `proxy-read-timeout` and `proxy-send-timeout`.
    pub timeouts: Timeouts,
    /// It asks for a restriction of access that isn't supported: every request gets 500.
    pub broken: bool,
    /// That holds for all of its hosts, whoever serves them (`auth-tls-*`, `server-snippet`).
    pub closes_hosts: bool,
    /// `server-alias`: further names of its hosts.
    pub aliases: Vec<String>,
    /// `canary`: it serves nothing itself, and has no other options.
    pub canary: Option<Canary>,
    /// It is refused, and nothing is known of the version before but what was published for it.
    pub recalled: Option<Recalled>,
}

/// What a published Ingress may have said of others, besides its TLS hosts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Recalled {
    /// Hosts where it answered 500, and so did all of its namespace: as if it [closed](IngressOptions::closes_hosts) them.
    pub closed: BTreeSet<HostPattern>,
}

/// Who says whether a request may go on.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthFrom {
    /// The Service that `auth-url` names; `None`: whoever serves its path on the request's own host.
    pub service: Option<BackendRef>,
    /// All the rest; its target is not known yet.
    pub filter: ExternalAuth,
}

/// Who clients may be.
#[derive(Clone, Debug, PartialEq)]
pub struct PasswordsFrom {
    /// `auth-secret`.
    pub secret: ObjectReference,
    /// `auth-realm`.
    pub realm: String,
}

/// How pods are spoken to over TLS (`proxy-ssl-*`).
#[derive(Clone, Debug, PartialEq, Default)]
pub struct PodTls {
    /// `proxy-ssl-name`: what they are called.
    pub name: Option<String>,
    /// `proxy-ssl-secret`, where `proxy-ssl-verify` asks for it: who signs their certificates. `None`: nobody looks
    /// at them.
    pub authorities: Option<ObjectReference>,
}

impl IngressOptions {
    /// Says it something of what pods speak that their Services need not say?
    pub(crate) fn speaks(&self) -> bool {
        self.pods.is_some() || self.app == Some(AppProtocol::H2c)
    }
}

/// Which requests for the paths of another Ingress go to the backends of this one. A header decides before a
/// cookie, a cookie before the weight.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Canary {
    /// `canary-by-header`: its name in lower case, and the value that asks for the canary. Without one,
    /// `always` does, and `never` asks for the other one.
    pub header: Option<(String, Option<StringMatch>)>,
    /// `canary-by-cookie`: its name. The values are `always` and `never`.
    pub cookie: Option<String>,
    /// `canary-weight`: so many of the others ...
    pub weight: u32,
    /// ... out of so many; at least the weight, and not zero.
    pub total: u32,
}

/// When requests to an Ingress without TLS are redirected to HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum HttpsRedirect {
    /// Where the host has TLS.
    #[default]
    WithTls,
    /// Always (`force-ssl-redirect`).
    Always,
    /// Never (`ssl-redirect: "false"`).
    Never,
}

/// One path of an Ingress.
#[derive(Clone, Debug, PartialEq)]
pub struct IngressPath {
    /// Field path, for findings: `spec.rules[1].http.paths[0]`.
    pub field: String,
    /// Host, lower case; `*.` covers exactly one label; `None` is every host.
    pub host: Option<String>,
    /// The host is a further name (`server-alias`): an Ingress that has it by its rules keeps it.
    pub alias: bool,
    /// Path.
    pub path: String,
    /// Path type.
    pub path_type: IngressPathType,
    /// Where the requests go.
    pub backend: BackendRef,
}

impl IngressPath {
    /// How many paths further names may add to an Ingress: they multiply.
    pub const MAX_ALIASED: usize = 4096;

    /// Are both for the same requests?
    pub fn is_same(&self, other: &IngressPath) -> bool {
        (&self.host, &self.path, self.path_type) == (&other.host, &other.path, other.path_type)
    }

    /// What further names add to `paths`; `names` says which a host has. `None`: it would be more than
    /// [`Self::MAX_ALIASED`].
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
    /// Served as `Prefix`, or as a regular expression where the Ingress asks for it.
    ImplementationSpecific,
}

/// One entry of an Ingress's `tls`.
#[derive(Clone, Debug, PartialEq)]
pub struct IngressTls {
    /// Hosts, lower case; empty is every host.
    pub hosts: Vec<String>,
    /// Further names of theirs, where no Ingress has a certificate for them by its hosts.
    pub aliases: Vec<String>,
    /// The Secret in the Ingress's namespace.
    pub secret: Option<String>,
}
