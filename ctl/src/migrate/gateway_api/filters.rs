//! The standard filters of an HTTPRoute's rule.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::snapshot::{Cors, SessionCookie, SessionPersistence};
use serde_json::{Value, json};

use super::obstacle::{Obstacle, unsupported_if};
use super::paths::{NewPath, escape};
use super::policy::{compact, duration};

/// The filters of one rule.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Filters {
    /// `cors`.
    pub cors: Option<Cors>,
    /// `requestRedirect`, without its path.
    pub redirect: Option<Value>,
    /// The `hostname` of `urlRewrite`.
    pub hostname: Option<String>,
    /// The path of the redirect if there is one, or else of `urlRewrite`.
    pub new_path: Option<NewPath>,
    /// `requestHeaderModifier`.
    pub request: HeaderChanges,
    /// `responseHeaderModifier`, which changes only the responses of backends.
    pub response: HeaderChanges,
}

/// A header modifier. Names are in lower case.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HeaderChanges {
    set: BTreeMap<String, String>,
    add: BTreeMap<String, String>,
    remove: BTreeSet<String>,
}

impl HeaderChanges {
    /// Replaces a header. An empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Obstacle> {
        unsupported_if(name.ends_with('*'), "the removal of headers by prefix")?;
        let name = name.to_ascii_lowercase();
        let value = header_value(value)?;
        self.add.remove(&name);
        if value.is_empty() {
            self.set.remove(&name);
            self.remove.insert(name);
        } else {
            self.remove.remove(&name);
            self.set.insert(name, value);
        }
        Ok(())
    }

    /// Adds a value to a header.
    pub fn add(&mut self, name: &str, value: &str) -> Result<(), Obstacle> {
        let name = name.to_ascii_lowercase();
        let value = header_value(value)?;
        if value.is_empty() {
            return Ok(());
        }
        // A modifier removes last.
        if self.remove.contains(&name) {
            return self.set(&name, &value);
        }
        unsupported_if(self.add.insert(name, value).is_some(), "a header that is added twice")
    }

    /// The modifier; `None` if it changes nothing.
    pub fn manifest(&self) -> Option<Value> {
        let list = |headers: &BTreeMap<String, String>| -> Value {
            headers.iter().map(|(name, value)| json!({"name": name, "value": value})).collect()
        };
        let modifier = json!({"set": list(&self.set), "add": list(&self.add), "remove": self.remove});
        (*self != HeaderChanges::default()).then(|| compact(modifier))
    }
}

/// The CRD allows only visible ASCII with single spaces between.
fn header_value(value: &str) -> Result<String, Obstacle> {
    unsupported_if(!value.is_ascii(), "a header value that is not ASCII")?;
    Ok(Vec::from_iter(value.split_ascii_whitespace()).join(" "))
}

impl Filters {
    /// `filters`.
    pub fn manifest(&self) -> Vec<Value> {
        let path = self.new_path.as_ref().map(NewPath::manifest);
        let mut redirect = self.redirect.clone();
        let mut rewrite = None;
        match &mut redirect {
            Some(redirect) => redirect["path"] = json!(path),
            None if path.is_none() && self.hostname.is_none() => {}
            None => rewrite = Some(json!({"hostname": self.hostname, "path": path})),
        }
        let all = [
            ("CORS", "cors", self.cors.as_ref().map(cors)),
            ("RequestHeaderModifier", "requestHeaderModifier", self.request.manifest().filter(|_| redirect.is_none())),
            (
                "ResponseHeaderModifier",
                "responseHeaderModifier",
                self.response.manifest().filter(|_| redirect.is_none()),
            ),
            ("URLRewrite", "urlRewrite", rewrite),
            ("RequestRedirect", "requestRedirect", redirect),
        ];
        all.into_iter().filter_map(|(kind, field, it)| Some(json!({"type": kind, field: compact(it?)}))).collect()
    }
}

/// Fails if the standard filter would let scripts read more headers.
pub fn check_cors(cors: &Cors) -> Result<(), Obstacle> {
    let exposes_all = cors.allow_credentials && cors.expose_headers.iter().any(|name| name == "*");
    unsupported_if(cors.narrow_wildcards && exposes_all, "cors-expose-headers: * together with credentials")
}

/// Takes the origins in which `*` is one label out of the filter, and returns a regex for them. In the standard filter,
/// `*` is any number of labels.
pub fn take_wildcard_origins(cors: &mut Cors) -> Option<String> {
    let is_narrow = cors.narrow_wildcards;
    let taken = cors.allow_origins.extract_if(.., |origin| is_narrow && origin != "*" && origin.contains('*'));
    let patterns = Vec::from_iter(taken.map(|origin| escape(&origin).replace(r"\*", "[^.]+")));
    (!patterns.is_empty()).then(|| format!("(?i)^({})$", patterns.join("|")))
}

fn cors(cors: &Cors) -> Value {
    let Cors {
        allow_origins,
        allow_credentials,
        allow_methods,
        allow_headers,
        expose_headers,
        max_age,
        narrow_wildcards: _,
    } = cors;
    json!({
        "allowOrigins": allow_origins,
        "allowCredentials": allow_credentials.then_some(true),
        "allowMethods": allow_methods,
        "allowHeaders": allow_headers,
        "exposeHeaders": expose_headers,
        "maxAge": max_age,
    })
}

/// `sessionPersistence`, with the field names of the CRDs that meshgate installs.
pub fn session(session: &SessionPersistence) -> Result<Value, Obstacle> {
    let SessionPersistence { name, cookie, absolute_timeout, idle_timeout } = session;
    unsupported_if(idle_timeout.is_some(), "the idle timeout of a session")?;
    let mut out = json!({"type": "Header", "sessionName": name, "absoluteTimeout": absolute_timeout.map(duration)});
    if let Some(SessionCookie { permanent, .. }) = cookie {
        out["type"] = json!("Cookie");
        out["cookieConfig"] = json!(permanent.then(|| json!({"lifetimeType": "Permanent"})));
    }
    Ok(compact(out))
}
