//! Requests to which the restrictions of one policy do not apply.

use std::hash::{Hash, Hasher};

use super::need::Request;
use crate::sanitize::path::readings;
use crate::snapshot::{HostPattern, HttpAttributes};

/// Selects requests by host, path and method. An empty list selects all, but one of the three must be set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exemption {
    pub(crate) hosts: Vec<HostPattern>,
    pub(crate) http: HttpAttributes,
}

impl Hash for Exemption {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.hosts.hash(state);
        self.http.methods.hash(state);
    }
}

impl Exemption {
    /// Every way in which a backend may read the path must match, and so must a path that request rules have set.
    pub(super) fn covers(&self, request: &dyn Request) -> bool {
        let canonical = request.canonical();
        let host = HostPattern::Exact(canonical.host.clone());
        let matches = |path: &str| self.http.hold_for(request.parts().method.as_str(), path);
        let rewritten = request.evaluated_rules().and_then(|rules| rules.path.as_ref());
        let mut paths = rewritten.into_iter().chain([&canonical.path]);
        !(self.hosts.is_empty() && self.http.methods.is_empty() && self.http.paths.is_empty())
            && (self.hosts.is_empty() || self.hosts.iter().any(|pattern| pattern.covers(&host)))
            && paths.all(|path| matches(path) && readings(path).iter().all(|reading| matches(reading)))
    }
}
