//! Lists what one side serves over HTTP, and the paths and methods at which its behaviour can change.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::resource::Resource;
use meshgate_core::snapshot::rules::{LocationMatch, Statement, UNMATCHED};
use meshgate_core::snapshot::{
    Filter, Frontend, HostPattern, HttpMatch, Key, Kind, Listener, Parameters, PathMatch, PathRange, Protocol,
    RequestMatch, StringMatch, TlsHost, ValueMatch,
};
use meshgate_core::table::{DEFAULT_BACKEND_HOST, ServedMatch};

use super::config::Config;
use super::text;

/// Where a client connects to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entrance {
    /// Whether it uses TLS.
    pub tls: bool,
    /// The port.
    pub port: u16,
    /// The frontend of a Service, for a client in the mesh.
    pub frontend: Option<Key>,
}

impl Entrance {
    /// `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.tls { "https" } else { "http" }
    }
}

/// One match of a rule.
#[derive(Clone)]
pub struct Offer {
    /// The Gateway or frontend.
    pub gateway: Key,
    /// Where its clients connect to.
    pub entrance: Entrance,
    /// The path and the other conditions.
    pub conditions: HttpMatch,
    /// The rule, as `httproute/shop/cart#0`.
    pub rule: String,
    /// Further paths that its policies or snippets treat specially.
    pub paths: Vec<PathMatch>,
    /// Likewise, methods.
    pub methods: Vec<String>,
    /// Whether it has a redirect that a request skips if a trusted proxy has terminated its TLS.
    pub redirects_unless_tls: bool,
    /// Whether its Gateway names proxies that may report the client's scheme.
    pub trusts_proxies: bool,
}

impl Offer {
    /// The same at the address of a class, if that has left the host to its Gateway.
    fn at_class(&self, config: &Config, class: &Key, host: &HostPattern) -> Option<Offer> {
        let port = if self.entrance.tls { 443 } else { 80 };
        let successor = config.table.successor(class, port, &host.to_string())?;
        let entrance = Entrance { port, ..self.entrance.clone() };
        (successor.gateway == self.gateway && successor.port == self.entrance.port).then(|| Offer {
            gateway: class.clone(),
            entrance,
            ..self.clone()
        })
    }

    /// The regular expressions in its conditions.
    pub fn regexes(&self) -> impl Iterator<Item = &str> {
        let values = self.conditions.headers.iter().chain(&self.conditions.query).map(|it| &it.value);
        let names = match &self.conditions.path {
            PathMatch::Rpc(rpc) => [rpc.service.as_ref(), rpc.method.as_ref()],
            _ => [None, None],
        };
        let values = values.chain(names.into_iter().flatten()).filter_map(|value| match value {
            StringMatch::Regex(regex) => Some(regex.as_str()),
            StringMatch::Exact(_) => None,
        });
        path_regex(&self.conditions.path).into_iter().chain(values)
    }
}

/// The regular expression of a path, if it is one.
pub fn path_regex(path: &PathMatch) -> Option<&str> {
    match path {
        PathMatch::Regex(regex) | PathMatch::RegexPrefix(regex) => Some(regex),
        _ => None,
    }
}

/// The condition that a request's host is exactly one label below `parent`.
pub fn one_label_below(parent: &str) -> ValueMatch {
    let value = StringMatch::Regex(format!(r"(?i)^[^.]+\.{}\.?(:[0-9]*)?$", parent.replace('.', r"\.")));
    ValueMatch { name: "host".to_owned(), value }
}

/// A host pattern and its matches.
pub type Level<'o> = (&'o HostPattern, &'o Vec<Offer>);

/// The matches of one side.
#[derive(Default)]
pub struct Offers {
    /// By host, in order of precedence. A host that only a listener, a certificate or a policy names has none.
    pub hosts: BTreeMap<HostPattern, Vec<Offer>>,
    /// The HTTP and HTTPS listeners, by their hostname.
    pub listeners: BTreeMap<String, BTreeSet<(Entrance, Key)>>,
    /// The Gateways, with or without routes.
    pub gateways: BTreeSet<Key>,
}

impl Offers {
    /// The offers of a compiled side, whose matches are `served`.
    pub fn of(config: &Config, served: &[ServedMatch<'_>]) -> Self {
        let mut offers = Offers { gateways: config.table.gateways().cloned().collect(), ..Offers::default() };
        let classes = Vec::from_iter(config.table.gateways().filter(|it| config.table.moved_hosts(it).is_some()));
        for one in served.iter().filter(|one| matches!(one.listener.protocol, Protocol::Http | Protocol::Https)) {
            let frontend = Frontend::of(one.gateway);
            let tls = one.listener.protocol == Protocol::Https;
            let mut offer = Offer {
                gateway: one.gateway.clone(),
                entrance: Entrance { tls, port: one.listener.port, frontend: frontend.map(|_| one.gateway.clone()) },
                conditions: one.conditions.clone(),
                rule: text::rule(&one.rule),
                paths: Vec::new(),
                methods: Vec::new(),
                redirects_unless_tls: false,
                trusts_proxies: config.table.parameters(one.gateway).is_some_and(trusts_proxies),
            };
            add_policies(config, one, &mut offer);
            add_filters(one, &mut offer);
            let exempt = one.access.iter().flat_map(|access| &access.exemptions).flat_map(|it| &it.hosts);
            let authorized = authorized_requests(config, one).flat_map(|it| it.hosts.iter().chain(&it.not_hosts));
            exempt.chain(authorized).for_each(|host| offers.name(HostPattern::of_gateway(host)));
            let service = frontend.map(|it| HostPattern::Exact(format!("{}.{}.svc", it.service, it.namespace)));
            for at_class in classes.iter().filter_map(|class| offer.at_class(config, class, &one.host)) {
                offers.add(one.host.clone(), at_class);
            }
            offers.add(service.unwrap_or_else(|| one.host.clone()), offer);
        }
        for (key, resource) in &config.resources {
            match &**resource {
                Resource::Gateway(gateway) => gateway.listeners.iter().for_each(|it| offers.add_listener(key, it)),
                Resource::TlsHost(_) => TlsHost::place(key).into_iter().for_each(|(_, host)| offers.name(host)),
                _ => {}
            }
        }
        offers
    }

    /// Adds a match of a host.
    fn add(&mut self, host: HostPattern, mut offer: Offer) {
        if matches!(&offer.conditions.path, PathMatch::Exact(path) if path == UNMATCHED) {
            offer.conditions.path = PathMatch::Prefix("/".to_owned());
        }
        // A wildcard is visited with one label and with two, which is all that this condition tells apart.
        if let Some((_, parent)) = host.to_string().split_once('.') {
            offer.conditions.headers.retain(|header| *header != one_label_below(parent));
        }
        let is_default = matches!(&host, HostPattern::Exact(name) if name == DEFAULT_BACKEND_HOST);
        self.hosts.entry(if is_default { HostPattern::Any } else { host }).or_default().push(offer);
    }

    fn add_listener(&mut self, gateway: &Key, listener: &Listener) {
        self.name(listener.hostname.clone());
        if gateway.kind == Kind::Gateway && matches!(listener.protocol, Protocol::Http | Protocol::Https) {
            let entrance = Entrance { tls: listener.protocol == Protocol::Https, port: listener.port, frontend: None };
            self.listeners.entry(listener.hostname.to_string()).or_default().insert((entrance, gateway.clone()));
        }
    }

    fn name(&mut self, host: HostPattern) {
        self.hosts.entry(host).or_default();
    }

    /// The matches of each pattern that covers a name, starting with the most specific.
    pub fn covering(&self, name: &str) -> Vec<Level<'_>> {
        let mut patterns = vec![HostPattern::Exact(name.to_owned())];
        patterns.extend(name.split_once('.').map(|(_, suffix)| HostPattern::WildcardOneLabel(suffix.to_owned())));
        let suffixes = name.match_indices('.').filter_map(|(dot, _)| name.get(dot + 1..));
        patterns.extend(suffixes.map(|suffix| HostPattern::Wildcard(suffix.to_owned())));
        patterns.push(HostPattern::Any);
        patterns.iter().filter_map(|pattern| self.hosts.get_key_value(pattern)).collect()
    }
}

fn trusts_proxies(parameters: &Parameters) -> bool {
    let forwarding = parameters.traffic.as_ref().and_then(|traffic| traffic.forwarding.as_ref());
    parameters.trusted_proxies.as_ref().is_some_and(|ranges| !ranges.is_empty())
        && forwarding.is_none_or(|forwarding| !forwarding.address_only)
}

/// The conditions that AuthorizationPolicies put on the requests of a listener.
fn authorized_requests<'c>(config: &'c Config, served: &ServedMatch<'_>) -> impl Iterator<Item = &'c RequestMatch> {
    let port = served.listener.port;
    let rules = config.gateway_rules.get(served.gateway).into_iter().flat_map(move |rules| rules.on_port(port));
    rules.filter_map(|rule| rule.http.as_deref())
}

fn add_policies(config: &Config, served: &ServedMatch<'_>, offer: &mut Offer) {
    for exemption in served.access.iter().flat_map(|access| &access.exemptions) {
        offer
            .paths
            .extend(exemption.exact_paths.iter().chain(&exemption.path_prefixes).cloned().map(PathMatch::Prefix));
        offer.methods.extend(exemption.methods.iter().cloned());
    }
    for http in authorized_requests(config, served) {
        offer.methods.extend(http.methods.iter().chain(&http.not_methods).cloned());
        offer.paths.extend(http.paths.iter().chain(&http.not_paths).filter_map(|range| match range {
            PathRange::Exact(path) | PathRange::Prefix(path) => Some(PathMatch::Prefix(path.clone())),
            PathRange::Unknown => None,
        }));
    }
}

fn add_filters(served: &ServedMatch<'_>, offer: &mut Offer) {
    for filter in &served.rule.action.filters {
        offer.redirects_unless_tls |= filter.is_https_redirect();
        if let Filter::Rules(rules) = filter {
            add_statements(&rules.host, offer);
            add_statements(&rules.path, offer);
        }
    }
}

fn add_statements(block: &[Statement], offer: &mut Offer) {
    for statement in block {
        match statement {
            Statement::Location(LocationMatch::Regex(pattern), _) | Statement::Rewrite(Some(pattern), _) => {
                offer.paths.push(PathMatch::Regex(pattern.source.clone()));
                // It may match anywhere, such as at the end of a path below the rule's own.
                if let PathMatch::Prefix(own) | PathMatch::TextPrefix(own) = &offer.conditions.path
                    && !pattern.source.contains('^')
                {
                    let below = regex::escape(own.trim_end_matches('/'));
                    offer.paths.push(PathMatch::Regex(format!("{below}/a(?:{})", pattern.source)));
                }
            }
            Statement::Location(
                LocationMatch::Exact(path) | LocationMatch::Prefix(path) | LocationMatch::FinalPrefix(path),
                _,
            ) => offer.paths.push(PathMatch::TextPrefix(path.clone())),
            Statement::Methods(methods) => offer.methods.extend(methods.iter().cloned()),
            _ => {}
        }
        add_statements(statement.block(), offer);
    }
}
