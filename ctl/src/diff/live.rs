//! Compares with a live peer, through the admin API's list of routes and its explanations of requests.
//!
//! Those name a rule's filters, but have few of their values. Files are then described in the same words, and the report
//! lists the filters whose values were not compared.

use std::path::Path;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use meshgate_core::local_reply;
use meshgate_core::snapshot::{HostPattern, HttpMatch, Key, Kind, PathMatch, StringMatch, ValueMatch};
use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_proto::admin::{self as pb, ExplainRequest, Header, ListRoutesRequest};
use meshgate_wire::admin_messages;
use tonic::transport::Channel;

use super::access_log::AccessLog;
use super::changes::Changes;
use super::config::Config;
use super::declared::{self, Declared};
use super::offers::{Entrance, Offer, Offers};
use super::outcome::{Aspect, BACKEND, Ending, Facts, Outcome};
use super::probes::Probe;
use super::sites::{Site, Sites};
use crate::connect::{MAX_RESPONSE_SIZE, Mesh, RESPONSE_TIMEOUT};
use crate::failure::Failure;
use crate::kinds;
use crate::output::diff::{ALL_HOSTS, Diff, Uncovered, UncoveredKind};

/// The requests that are explained at once.
const CONCURRENCY: usize = 16;

/// The beginnings of the summaries of filters that admit only some requests.
const RESTRICTIONS: [&str; 11] = [
    "blocklist",
    "client certificate",
    "clients by address",
    "limits by client",
    "external auth",
    "basic auth",
    "body up to",
    "JWT",
    "OIDC login",
    "API key",
    "rate limit",
];

/// The peer that a side names, unless it is a path.
pub fn peer(mesh: &Mesh, side: &Path) -> Option<Result<Mesh, Failure>> {
    match side.to_str()? {
        "live" => Some(Ok(mesh.clone())),
        other => other.strip_prefix("live:").map(|address| mesh.at(address)),
    }
}

enum Source {
    Peer(Box<AdminClient<Channel>>),
    Files(Box<Config>),
}

/// One side of the comparison.
pub struct Side {
    source: Source,
    routes: Vec<pb::Route>,
}

impl Side {
    /// Connects to a peer and lists its routes.
    pub async fn of_peer(mesh: &Mesh) -> Result<Self, Failure> {
        let list = async |mut peer: AdminClient<Channel>| peer.list_routes(ListRoutesRequest::default()).await;
        let routes = mesh.call(RESPONSE_TIMEOUT, list).await?.routes;
        let client = AdminClient::new(mesh.channel().await?).max_decoding_message_size(MAX_RESPONSE_SIZE);
        Ok(Side { source: Source::Peer(Box::new(client)), routes })
    }

    /// Lists the routes of files as a peer would.
    pub fn of_files(config: Config) -> Self {
        let addresses = Default::default();
        let routes = config.table.lines().into_iter().map(|line| admin_messages::route(line, &addresses)).collect();
        Side { source: Source::Files(Box::new(config)), routes }
    }

    /// The HTTP routes of Gateways, and the declarations of all others.
    fn inventory(&self, changes: &mut Changes) -> (Offers, Declared) {
        let mut offers = Offers::default();
        let mut declared = Declared::new();
        for route in &self.routes {
            let host = if route.host.is_empty() { ALL_HOSTS } else { &route.host };
            let is_on_gateway = route.gateway_kind != "Service";
            if !route.policies.is_empty() {
                let message = "a peer shows which filters a rule has, but not all of their values, such as headers, \
                               rewritten paths, redirect targets, address ranges and users";
                changes.note([Uncovered::new(UncoveredKind::Live, host, message.to_owned())]);
            }
            if is_on_gateway && matches!(route.protocol.as_str(), "HTTP" | "HTTPS") {
                let offer = offer(route);
                offers.gateways.insert(offer.gateway.clone());
                offers.add(HostPattern::of_gateway(host), offer);
            } else {
                let service = format!("{}.{}.svc", route.gateway_name, route.gateway_namespace);
                let host = if is_on_gateway { host.to_owned() } else { service };
                let what = format!(
                    "{} port {} {} {} {}",
                    route.protocol, route.port, route.path, route.matches, route.clients
                );
                describe_route(route, true, declared.entry((host, what.trim_end().to_owned())).or_default());
            }
        }
        if let Source::Files(config) = &self.source {
            changes.note(config.uncovered.iter().cloned());
        }
        (offers, declared)
    }

    /// Returns `None` for an invalid request.
    async fn outcome(&self, site: &Site, gateway: Option<&Key>, probe: &Probe) -> Result<Option<Outcome>, Failure> {
        let Some(gateway) = gateway else { return Ok(Some(site.unserved(probe))) };
        let header = |(name, value): &(String, String)| Header { name: name.clone(), value: value.clone() };
        let request = ExplainRequest {
            method: probe.method.clone(),
            url: site.url(probe),
            headers: probe.headers.iter().map(header).collect(),
            ..ExplainRequest::default()
        };
        let failed = |problem: String| Failure::Refused { server: "the peer".to_owned(), problem };
        let response = match &self.source {
            Source::Files(config) => admin_messages::explain(&config.table, &request).ok(),
            Source::Peer(client) => {
                let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.clone().explain(request)).await;
                match response.map_err(|elapsed| failed(elapsed.to_string()))? {
                    Ok(response) => Some(response.into_inner()),
                    Err(status) if status.code() == tonic::Code::InvalidArgument => None,
                    Err(status) => return Err(failed(status.message().to_owned())),
                }
            }
        };
        Ok(response.map(|response| describe(&response, gateway, site.entrance.port)))
    }
}

/// Asks both sides about the derived requests, and about those of the log.
pub async fn compare(before: &Side, after: &Side, log: &AccessLog) -> Result<Diff, Failure> {
    let mut changes = Changes::default();
    let message = "a peer does not show certificates, the settings of Gateways and classes, or the policies of pods, and \
                   no requests were derived from exemptions, snippets or AuthorizationPolicies";
    changes.note(log.uncovered.iter().cloned().chain([Uncovered::new(
        UncoveredKind::Live,
        ALL_HOSTS,
        message.to_owned(),
    )]));
    let (old_offers, old_declared) = before.inventory(&mut changes);
    let (new_offers, new_declared) = after.inventory(&mut changes);
    declared::compare(&old_declared, &new_declared, &mut changes);
    let sites = Sites::of([&old_offers, &new_offers], log);
    for site in &sites.all {
        for [old_gateway, new_gateway] in &site.pairs {
            let ask = async |probe| {
                let old = before.outcome(site, old_gateway.as_ref(), probe).await?;
                let new = after.outcome(site, new_gateway.as_ref(), probe).await?;
                Ok::<_, Failure>((probe, old.zip(new)))
            };
            let mut answers = stream::iter(site.probes.iter()).map(ask).buffered(CONCURRENCY);
            while let Some((probe, outcomes)) = answers.try_next().await? {
                outcomes.inspect(|(old, new)| changes.add(site, probe, old, new));
            }
        }
    }
    Ok(changes.finish([&old_offers, &new_offers], sites))
}

fn rule(route: &pb::Route) -> String {
    format!("{}#{}", kinds::reference(&route.kind, &route.namespace, &route.name), route.rule)
}

/// Reads a line of `meshctl routes`.
fn offer(route: &pb::Route) -> Offer {
    let path = &route.path;
    let path = (path.strip_prefix("~* ").or_else(|| path.strip_prefix("~ ")).map(|it| PathMatch::Regex(it.to_owned())))
        .or_else(|| path.contains("~(").then(|| PathMatch::Regex(path.replace("~(", "("))))
        .unwrap_or_else(|| PathMatch::Prefix(path.trim_end_matches('*').to_owned()));
    let mut conditions = HttpMatch { path, method: None, headers: Vec::new(), query: Vec::new() };
    // A word that starts no condition continues the value before it.
    let mut parts: Vec<String> = Vec::new();
    for word in route.matches.split(' ') {
        match parts.last_mut() {
            Some(last) if !word.contains([':', '~']) && !word.starts_with('?') => *last = format!("{last} {word}"),
            _ => parts.push(word.to_owned()),
        }
    }
    for part in parts.iter().filter(|part| !part.is_empty()) {
        let (list, rest, equals) = match part.strip_prefix('?') {
            Some(rest) => (&mut conditions.query, rest, '='),
            None => (&mut conditions.headers, part.as_str(), ':'),
        };
        let Some((name, text)) = rest.split_once([equals, '~']) else {
            conditions.method = Some(part.clone());
            continue;
        };
        let kind = if rest[name.len()..].starts_with('~') { StringMatch::Regex } else { StringMatch::Exact };
        list.push(ValueMatch { name: name.to_owned(), value: kind(text.to_owned()) });
    }
    Offer {
        gateway: Key::new(Kind::Gateway, &route.gateway_namespace, &route.gateway_name),
        entrance: Entrance { tls: route.protocol == "HTTPS", port: route.port.try_into().unwrap_or(0), frontend: None },
        conditions,
        rule: rule(route),
        paths: Vec::new(),
        methods: Vec::new(),
        redirects_unless_tls: false,
        trusts_proxies: false,
    }
}

fn describe(response: &pb::ExplainResponse, gateway: &Key, port: u16) -> Outcome {
    let ending = |status: u32, reason: &str| Ending::of(status.try_into().unwrap_or(0), reason);
    if response.refused != 0 {
        return Outcome::new(ending(response.refused, &response.reason));
    }
    let is_meant = |it: &&pb::Explained| {
        *it.gateway_namespace == *gateway.namespace && *it.gateway_name == *gateway.name && it.port == u32::from(port)
    };
    let Some(explained) = response.explained.iter().find(is_meant) else { return Outcome::new(Ending::NoRoute) };
    let taken = explained.tried.iter().find(|tried| tried.verdict == "taken").and_then(|tried| tried.route.as_ref());
    // As in a trace, the client has credentials and every Service has pods.
    let passed = [local_reply::NO_ENDPOINTS, local_reply::AUTH_FAILED, local_reply::LOGIN_STARTED];
    let is_passed = matches!(explained.status, 0 | 401) || passed.iter().any(|reply| reply.reason == explained.reason);
    let mut outcome = Outcome::new(match taken {
        Some(_) if is_passed => Ending::Forwarded,
        None if is_passed && explained.status != 0 => Ending::NoRoute,
        None if is_passed => Ending::Forwarded,
        _ => ending(explained.status, &explained.reason),
    });
    if let Some(route) = taken {
        outcome.rule = Some(rule(route));
        describe_route(route, is_passed, &mut outcome.facts);
    }
    for applied in explained.applied.iter().filter(|_| is_passed) {
        let restrictions = applied.policies.iter().flat_map(|policy| &policy.restrictions);
        restrictions.for_each(|restriction| outcome.facts.restriction("policy", restriction.clone()));
        applied.settings.iter().for_each(|setting| outcome.facts.setting(&setting.name, setting.value.clone()));
    }
    outcome
}

fn describe_route(route: &pb::Route, is_forwarded: bool, facts: &mut Facts) {
    if !is_forwarded {
        return;
    }
    facts.add(Aspect::Backend, BACKEND, super::text::set(route.qualified_backends.split(", ")));
    // The status shows a redirect.
    for filter in route.qualified_policies.split(", ").filter(|filter| !filter.starts_with("redirect")) {
        match RESTRICTIONS.iter().find(|start| filter.starts_with(**start)) {
            Some(name) => facts.restriction(name, filter.to_owned()),
            None => facts.setting("filters", filter.to_owned()),
        }
    }
}
