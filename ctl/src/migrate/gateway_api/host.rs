//! Converts all rules of one host, and keeps the precedence among them.

use meshgate_core::compile::precedence::precedence;
use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::rules::UNMATCHED;
use meshgate_core::snapshot::{BackendTarget, HostPattern, PathMatch, Rule, SessionCookie};
use serde_json::json;

use super::class_settings::ClassSettings;
use super::defaults::Existing;
use super::hosts::{Class, Host, HostRule};
use super::obstacle::{Caveats, Obstacle, unsupported_if};
use super::paths::{NewPath, Path};
use super::rule::{Action, Entry, RuleConverter};
use super::source::{RewriteStyle, Source, ingress_of};

/// The fields of a RoutePolicy that admit only some requests.
const ACCESS_FIELDS: [&str; 6] =
    ["addresses", "maxBodySize", "basicAuth", "externalAuth", "rateLimits", "maxConcurrentRequests"];

/// A converted host.
pub struct Converted {
    /// Its rules, the one with the highest precedence first.
    pub entries: Vec<Entry>,
    /// The rules that must be in one route, because their order decides between them.
    pub order: Order,
    /// How it differs.
    pub caveats: Caveats,
}

/// Where the order of rules decides between them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Order {
    /// Nowhere.
    Free,
    /// Among the rules of one Ingress.
    InIngress,
    /// Also between the Ingresses of one namespace.
    InNamespace,
}

/// Why a host stays an Ingress.
#[derive(Clone)]
pub struct Kept {
    /// The Ingress that is the cause, if one is.
    pub ingress: Option<ObjectRef>,
    /// The reason.
    pub obstacle: Obstacle,
}

impl From<Obstacle> for Kept {
    fn from(obstacle: Obstacle) -> Self {
        Kept { ingress: None, obstacle }
    }
}

/// Converts a host of a class.
pub fn convert(
    source: &Source<'_>,
    class: &Class<'_>,
    settings: &ClassSettings,
    pattern: &HostPattern,
    host: &Host<'_>,
) -> Result<Converted, Kept> {
    if let Some((ingress, obstacle)) = host.blocked.clone() {
        return Err(Kept { ingress: Some(ingress), obstacle });
    }
    check_certificate(source, class, pattern)?;
    let with = |rewrites| convert_rules(source, class, settings, pattern, host, rewrites);
    // A prefix may open a restricted path, or rank differently.
    with(source.rewrites).or_else(|_| with(RewriteStyle::Regex))
}

fn convert_rules(
    source: &Source<'_>,
    class: &Class<'_>,
    settings: &ClassSettings,
    pattern: &HostPattern,
    host: &Host<'_>,
    rewrites: RewriteStyle,
) -> Result<Converted, Kept> {
    let mut caveats = settings.caveats.clone();
    let mut ranked = Vec::new();
    let mut redirects: Vec<Entry> = Vec::new();
    let mut locations = Vec::new();
    for compiled in &host.rules {
        let Some(name) = ingress_of(compiled.key) else { continue };
        let Some(ingress) = source.ingress(&name) else { continue };
        let mut converter = RuleConverter {
            source,
            name: &name,
            ingress,
            class: settings,
            host: (class, pattern),
            rewrites,
            caveats: &mut caveats,
        };
        let kept = |obstacle| Kept { ingress: Some(name.clone()), obstacle };
        // All rules of a host have the same ones.
        let own_locations = converter.locations(host, *compiled).map_err(kept)?;
        if locations.is_empty() {
            locations = own_locations;
        }
        for (index, matching) in compiled.rule.matches.iter().enumerate() {
            let entry = converter.convert(*compiled, matching).map_err(kept)?;
            converter.caveats.extend(lost_session(class, pattern, host, compiled.rule, &entry));
            let rank = precedence(matching, compiled.route.created, compiled.key, compiled.index, index);
            if !matches!(&matching.path, PathMatch::Exact(path) if path == UNMATCHED) {
                if let Some(redirect) = converter.to_last_slash(*compiled, &matching.path) {
                    redirects.push(redirect);
                }
                ranked.push((rank, entry));
            }
        }
    }
    ranked.sort_by(|a, b| a.0.cmp(&b.0));
    let mut entries = locations;
    for (_, entry) in ranked {
        if !entries.iter().any(|winner| shadows(winner, &entry)) {
            entries.push(entry);
        }
    }
    for redirect in redirects {
        if entries.iter().all(|entry| entry.path != redirect.path) {
            entries.insert(0, redirect);
        }
    }
    let first = entries.first().ok_or_else(|| Obstacle("no Ingress serves a path on it".to_owned()))?.ingress.clone();
    if !entries.iter().any(|entry| entry.path == Path::root() && entry.headers.is_empty()) {
        entries.extend(unmatched(source, class, pattern, &first)?.map(|action| Entry::catch_all(first, action)));
    }
    check_narrowed(&entries)?;
    let order = keep_precedence(&mut entries)?;
    for entry in &mut entries {
        let existing = Existing::of(source, &settings.defaults, entry);
        settings.defaults.adjust_body_size(source, &existing, entry);
        settings.defaults.add_redirect(class, pattern, &existing, entry);
        let kept = |obstacle| Kept { ingress: Some(entry.ingress.clone()), obstacle };
        existing.check(&entry.action.policy).map_err(kept)?;
    }
    Ok(Converted { entries, order, caveats })
}

/// The caveat for a rule without a session that gets the cookie of another rule with its backend. Only Ingresses share
/// sessions in this way.
fn lost_session(class: &Class<'_>, name: &HostPattern, host: &Host<'_>, rule: &Rule, entry: &Entry) -> Option<String> {
    let backend = &rule.backends.first().filter(|_| rule.session.is_none())?.target;
    let (Path::Exact(start) | Path::Prefix(start) | Path::Regex { start, .. }) = &entry.path;
    // On the cookie's own host, a shorter path does not count, because the sticky rule takes the requests with the cookie.
    let is_from_host = |cookie: &SessionCookie| {
        let rest = start.strip_prefix(cookie.path.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let is_from_domain = |cookie: &SessionCookie| {
        let covers_host = cookie.domain.iter().any(|domain| {
            HostPattern::Wildcard(domain.clone()).covers(name) || name.covers(&HostPattern::Exact(domain.clone()))
        });
        covers_host && Path::Prefix(cookie.path.clone()).may_overlap(&entry.path)
    };
    let own = Vec::from_iter(host.rules.iter().filter_map(|it| cookie_for(it.rule, backend)));
    let mut others = class.domain_sessions.iter().filter_map(|rule| cookie_for(rule, backend));
    let gets_cookie =
        own.iter().any(|it| is_from_host(it)) || others.any(|it| !own.contains(&it) && is_from_domain(it));
    gets_cookie
        .then(|| format!("the sticky session of another Ingress no longer holds on the paths of {}", entry.ingress))
}

/// The session cookie of a rule, if the rule has this backend.
fn cookie_for<'a>(rule: &'a Rule, backend: &BackendTarget) -> Option<&'a SessionCookie> {
    rule.session.as_ref()?.cookie.as_ref().filter(|_| rule.backends.first().is_some_and(|it| it.target == *backend))
}

/// Whether a rule of another Ingress takes all requests of `loser`. In the Gateway API, the age of the routes would
/// decide again.
fn shadows(winner: &Entry, loser: &Entry) -> bool {
    let is_only_path = |entry: &Entry| entry.headers.is_empty() && !entry.is_narrower;
    winner.path == loser.path && winner.ingress != loser.ingress && is_only_path(winner) && is_only_path(loser)
}

/// A host that `spec.tls` does not list has TLS only if the certificate covers it, which a stand-in cannot tell.
fn check_certificate(source: &Source<'_>, class: &Class<'_>, pattern: &HostPattern) -> Result<(), Obstacle> {
    let Some([secret, ..]) = class.certificates.get(pattern) else { return Ok(()) };
    let secret = ObjectRef::new(ObjectKind::Secret, &secret.namespace, &secret.name);
    let own = class.hosts.get(pattern).map(|host| &host.ingresses);
    let lists_host = |ingress: &ObjectRef| {
        let is_own = own.is_some_and(|own| own.contains(ingress));
        source.ingress(ingress).into_iter().flat_map(|ingress| &ingress.tls).any(|tls| {
            let mut names = tls.hosts.iter().chain(&tls.aliases);
            is_own && tls.hosts.is_empty() || names.any(|name| HostPattern::of_ingress(name) == *pattern)
        })
    };

    // Its own Ingresses come first, because they usually list it.
    if !source.assumed.contains(&secret) || own.into_iter().flatten().chain(source.objects.keys()).any(lists_host) {
        return Ok(());
    }
    Err(Obstacle(format!(
        "spec.tls does not list it, and {secret} was not read; list it there if the certificate covers it, or else \
         move it to an Ingress without spec.tls"
    )))
}

/// What requests that match no path need. In the Gateway API, they would go on to the routes of a wider host.
fn unmatched(
    source: &Source<'_>,
    class: &Class<'_>,
    pattern: &HostPattern,
    owner: &ObjectRef,
) -> Result<Option<Action>, Obstacle> {
    let is_default =
        |it: &HostRule<'_>| it.rule.host.is_none() || it.rule.name.as_deref() == Some(Rule::DEFAULT_BACKEND);
    let has_wider_default = class.wider(pattern).flat_map(|host| &host.rules).any(is_default);
    unsupported_if(has_wider_default, "unmatched requests that go to the defaultBackend of another host's Ingress")?;
    let mut action = Action::default();
    match class.default_backend {
        Some(target) => action.backends.push(source.default_backend_ref(target, &owner.namespace)?),
        None if class.wider(pattern).next().is_none() => return Ok(None),
        None => action.policy.extend([("directResponse".to_owned(), json!({"status": 404}))]),
    }
    Ok(Some(action))
}

/// Fails if the paths that a restricted rule no longer matches, such as `/Admin`, would go to another rule.
fn check_narrowed(entries: &[Entry]) -> Result<(), Obstacle> {
    for (index, entry) in entries.iter().enumerate().filter(|(_, entry)| entry.is_narrower) {
        let Action { policy, attached, .. } = &entry.action;
        let restricts = !attached.is_empty() || ACCESS_FIELDS.iter().any(|field| policy.contains_key(*field));
        let is_open = |other: &Entry| {
            let is_as_strict = other.action.policy == *policy && other.action.attached == *attached;
            other.path.may_overlap(&entry.path) && !other.action.backends.is_empty() && !is_as_strict
        };
        let is_exposed = restricts && entries[index + 1..].iter().any(is_open);
        unsupported_if(is_exposed, "a restricted path that ignores case and has a rewrite with regex groups")?;
    }
    Ok(())
}

/// An Ingress ranks a regex among the prefixes by its length, and an HTTPRoute before all of them. So this turns a
/// prefix into a regex where it must win against one. Returns where the order of rules matters.
fn keep_precedence(entries: &mut [Entry]) -> Result<Order, Obstacle> {
    let mut order = Order::Free;
    for index in (0..entries.len()).rev() {
        let Some((winner, losers)) = entries[index..].split_first_mut() else { continue };
        let original = winner.path.clone();
        let rivals = || losers.iter().filter(|loser| loser.path.may_overlap(&original));
        if rivals().any(|loser| outranks(&loser.path, &original)) {
            let replaces_prefix = matches!(winner.action.filters.new_path, Some(NewPath::Prefix(_)));
            unsupported_if(replaces_prefix, "a rewrite with regex groups that takes precedence over a regex")?;
            winner.path = original.promoted();
        }
        for loser in rivals().filter(|it| is_tie(&winner.path, &it.path) && it.headers.len() >= winner.headers.len()) {
            if loser.ingress.namespace != winner.ingress.namespace || loser.headers.len() > winner.headers.len() {
                let problem = if loser.path == winner.path {
                    "have the same path, and the age of their HTTPRoutes would decide; remove it from the second"
                } else {
                    "have overlapping paths whose precedence HTTPRoutes would not keep"
                };
                return Err(Obstacle(format!("{} and {} {problem}", winner.ingress, loser.ingress)));
            }
            order = order.max(if loser.ingress == winner.ingress { Order::InIngress } else { Order::InNamespace });
        }
    }
    Ok(order)
}

/// Whether an HTTPRoute prefers one path to another that is a prefix.
fn outranks(path: &Path, other: &Path) -> bool {
    match (path, other) {
        (Path::Regex { .. }, Path::Prefix(_)) => true,
        (Path::Prefix(path), Path::Prefix(other)) => {
            path.trim_end_matches('/').len() > other.trim_end_matches('/').len()
        }
        _ => false,
    }
}

/// Whether an HTTPRoute prefers neither path.
fn is_tie(path: &Path, other: &Path) -> bool {
    match (path, other) {
        (Path::Regex { .. }, Path::Regex { .. }) => true,
        (Path::Prefix(path), Path::Prefix(other)) => path.trim_end_matches('/') == other.trim_end_matches('/'),
        _ => path == other,
    }
}
