//! Derives the requests for one host: some on each side of every boundary that a path or a condition draws.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::rc::Rc;

use meshgate_core::regex_samples;
use meshgate_core::snapshot::{HttpMatch, PathMatch, StringMatch};

use super::offers::Offer;

/// A label or path segment that no configuration is expected to name.
pub const OTHER: &str = "any-other";

/// A method that no configuration is expected to name.
const OTHER_METHOD: &str = "PROPFIND";

/// Up to this many requests, every condition of a host is tried on all of its paths, and not only on its own.
const MAX_PRODUCT: usize = 1024;

/// The most conditions of one path that are tried in pairs.
const MAX_PAIRED: usize = 48;

/// A request without its scheme, host and port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Probe {
    /// Names and values.
    pub headers: Vec<(String, String)>,
    /// The method.
    pub method: String,
    /// The path and query.
    pub target: String,
}

/// What a request needs to meet the conditions of a match, apart from its path.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Extras {
    method: Option<String>,
    headers: BTreeMap<String, String>,
    query: BTreeMap<String, String>,
}

impl Extras {
    fn with_method(&self, method: &str) -> Extras {
        Extras { method: Some(method.to_owned()), ..self.clone() }
    }

    /// Meets both, as far as they do not contradict each other.
    fn and(&self, other: &Extras) -> Extras {
        let mut both = other.clone();
        both.method = self.method.clone().or(both.method);
        both.headers.extend(self.headers.clone());
        both.query.extend(self.query.clone());
        both
    }

    fn at(&self, path: &str) -> Probe {
        let mut target = path.to_owned();
        for (name, value) in &self.query {
            let separator = if target.contains('?') { '&' } else { '?' };
            let _ = write!(target, "{separator}{}={}", escaped(name, ""), escaped(value, ""));
        }
        let method = self.method.clone().unwrap_or_else(|| "GET".to_owned());
        Probe { headers: self.headers.clone().into_iter().collect(), method, target }
    }
}

/// The requests for a host.
pub struct Probes {
    /// Each once, the simplest first.
    pub all: Rc<[Probe]>,
    /// Whether a path has too many conditions to try them in pairs.
    pub lacks_pairs: bool,
    /// Whether requests without TLS may come from a proxy that has terminated it, and then skip a redirect.
    pub is_behind_proxy: bool,
}

impl Probes {
    /// The requests for an entrance with or without TLS, followed by those of the access log.
    pub fn at(&self, tls: bool, logged: Vec<Probe>) -> Rc<[Probe]> {
        let is_forwarded = self.is_behind_proxy && !tls;
        if logged.is_empty() && !is_forwarded {
            return Rc::clone(&self.all);
        }
        let mut all = [&*self.all, &logged].concat();
        if is_forwarded {
            let mut copies = all.clone();
            copies.iter_mut().for_each(|it| it.headers.push(("x-forwarded-proto".to_owned(), "https".to_owned())));
            all.extend(copies);
        }
        all.into()
    }
}

/// Derives requests from the matches that both sides have for a host.
pub fn of(offers: &[&Offer]) -> Probes {
    let root = PathMatch::Prefix("/".to_owned());
    let mut declared: BTreeMap<&PathMatch, BTreeSet<Extras>> = BTreeMap::from([(&root, BTreeSet::new())]);
    for offer in offers {
        declared.entry(&offer.conditions.path).or_default().extend(extras(&offer.conditions));
        offer.paths.iter().for_each(|path| _ = declared.entry(path).or_default());
    }
    let mut by_path: BTreeMap<String, BTreeSet<Extras>> = BTreeMap::new();
    for (path, extras) in &declared {
        paths(path).into_iter().for_each(|path| by_path.entry(path).or_default().extend(extras.iter().cloned()));
    }
    let mut methods: BTreeSet<&str> = offers.iter().flat_map(|offer| &offer.methods).map(String::as_str).collect();
    if !methods.is_empty() {
        methods.insert(OTHER_METHOD);
    }
    let everywhere: BTreeSet<&Extras> = declared.values().flatten().collect();
    let is_small = everywhere.len() * by_path.len() <= MAX_PRODUCT;
    let mut all = BTreeSet::new();
    let mut lacks_pairs = false;
    for (path, own) in &by_path {
        let mut tried = BTreeSet::from([Extras::default()]);
        tried.extend(own.iter().chain(everywhere.iter().copied().take_while(|_| is_small)).cloned());
        // A request that meets two matches shows which of them takes precedence.
        for (index, first) in own.iter().take(MAX_PAIRED).enumerate() {
            tried.extend(own.iter().take(index).map(|second| first.and(second)));
        }
        lacks_pairs |= own.len() > MAX_PAIRED;
        for extras in &tried {
            all.insert(extras.at(path));
            all.extend(methods.iter().filter(|_| extras.method.is_none()).map(|it| extras.with_method(it).at(path)));
        }
    }
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|probe| (probe.headers.len(), probe.method != "GET", probe.target.contains(OTHER)));
    let has_tls = offers.iter().any(|offer| offer.entrance.tls);
    let is_behind_proxy = offers.iter().any(|offer| offer.redirects_unless_tls && (offer.trusts_proxies || !has_tls));
    Probes { all: all.into(), lacks_pairs, is_behind_proxy }
}

/// Requests that meet the conditions of a match, and some that narrowly miss them.
fn extras(conditions: &HttpMatch) -> Vec<Extras> {
    // The site decides the host.
    let headers = conditions.headers.iter().filter(|it| !it.name.eq_ignore_ascii_case("host"));
    let headers = Vec::from_iter(headers.map(|it| (&it.name, values(&it.value))));
    let query = Vec::from_iter(conditions.query.iter().map(|it| (&it.name, values(&it.value))));
    let plain = |all: &[(&String, Vec<String>)]| {
        all.iter().filter_map(|(name, values)| Some(((*name).clone(), values.first()?.clone()))).collect()
    };
    let base = Extras { method: conditions.method.clone(), headers: plain(&headers), query: plain(&query) };
    let mut all = Vec::from_iter(base.method.as_ref().map(|_| base.with_method(OTHER_METHOD)));
    for (name, value) in headers.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value))) {
        let mut other = base.clone();
        other.headers.insert((*name).clone(), value.clone());
        all.push(other);
    }
    for (name, value) in query.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value))) {
        let mut other = base.clone();
        other.query.insert((*name).clone(), value.clone());
        all.push(other);
    }
    all.push(base);
    all.retain(|extras| *extras != Extras::default());
    all
}

fn values(value: &StringMatch) -> Vec<String> {
    match value {
        StringMatch::Exact(text) => vec![text.clone()],
        StringMatch::Regex(regex) => {
            let mut all = regex_samples::of(regex);
            let plain = all.first().cloned().unwrap_or_default();
            all.extend([format!("x{plain}"), format!("{plain}x")]);
            all
        }
    }
}

/// Targets at, below and beside a path.
fn paths(path: &PathMatch) -> Vec<String> {
    match path {
        // The target below a prefix has a query.
        PathMatch::Prefix(path) => around(path),
        PathMatch::Exact(path) | PathMatch::TextPrefix(path) => {
            around(path).into_iter().chain([with_query(&escaped(path, IN_PATH))]).collect()
        }
        PathMatch::Regex(regex) | PathMatch::RegexPrefix(regex) => {
            let rooted = |it: String| if it.starts_with('/') { it } else { format!("/{it}") };
            let samples = Vec::from_iter(regex_samples::of(regex).into_iter().map(rooted));
            let Some(plain) = samples.first() else { return Vec::new() };
            let mut all = around(plain);
            all.extend(samples.iter().chain([&plain.to_ascii_uppercase()]).map(|sample| escaped(sample, IN_PATH)));
            all.extend(samples.iter().map(|sample| with_query(&escaped(sample, IN_PATH))));
            all
        }
        PathMatch::Rpc(rpc) => {
            let names = |name: &Option<StringMatch>| name.as_ref().map_or_else(|| vec!["Other".to_owned()], values);
            let methods = names(&rpc.method);
            let of_service = |service: String| methods.iter().map(move |method| format!("/{service}/{method}"));
            names(&rpc.service).into_iter().flat_map(of_service).map(|path| escaped(&path, IN_PATH)).collect()
        }
    }
}

/// The reserved characters that a path may have.
const IN_PATH: &str = "/%!$&'()*+,;=:@";

fn with_query(path: &str) -> String {
    format!("{path}?{OTHER}=1")
}

fn around(path: &str) -> Vec<String> {
    let path = escaped(path, IN_PATH);
    let stem = path.trim_end_matches('/');
    let mut all = vec![format!("{stem}/"), with_query(&format!("{stem}/{OTHER}"))];
    if !stem.is_empty() {
        all.extend([stem.to_owned(), format!("{stem}{OTHER}"), path.clone()]);
    }
    all
}

/// Percent-encodes all but the unreserved characters and those in `kept`.
fn escaped(text: &str, kept: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) || kept.as_bytes().contains(&byte) {
            escaped.push(byte.into());
        } else {
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}
