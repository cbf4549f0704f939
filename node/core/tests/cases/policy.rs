//! The compact form of pods and policies, and queries about them.
//!
//! ```text
//! namespace NAME [LABEL=VALUE...]
//! pod NS/NAME ADDRESS|host [node=NAME] [account=NAME] [port:NAME=NUMBER...] [LABEL=VALUE...]
//! network NS/NAME [LABEL=VALUE...]                     (labels of the pods that it is for)
//!   ingress | egress
//!     from|to pod:LABEL=VALUE [namespace:LABEL=VALUE]
//!     from|to RANGE [except=RANGE]
//!     port NUMBER|NAME
//! authorize NS/NAME pods:LABEL=VALUE|gateways:NAME
//!   rule [account:NS/NAME|gateway:NS/NAME] [METHOD|*] [PATH]
//! ```

use std::net::SocketAddr;

use meshgate_core::snapshot::*;
use meshgate_core::table::{Denial, Flow, Origin, Table};

use super::parse::{Line, key, number};

/// The labels among `words`, skipping the `OPTION=` words.
fn labels<'w>(words: &'w [&str], options: &'w [&str]) -> impl Iterator<Item = (&'w str, &'w str)> {
    let pairs = words.iter().filter_map(|word| word.split_once('='));
    pairs.filter(|(name, _)| !name.contains(':') && !options.contains(name))
}

fn selector<'w>(labels: impl Iterator<Item = (&'w str, &'w str)>) -> LabelSelector {
    let requirements = labels.map(|(name, value)| LabelRequirement::In(name.into(), vec![value.into()]));
    LabelSelector { requirements: requirements.collect() }
}

/// A selector from the words that start with `prefix`.
fn selected(line: &Line<'_>, prefix: &str) -> Option<LabelSelector> {
    let mut found = line.words.iter().filter_map(|word| word.strip_prefix(prefix)?.split_once('=')).peekable();
    found.peek().is_some().then(|| selector(found))
}

pub fn namespace(head: &Line<'_>) -> Resource {
    Resource::Namespace(labels(head.rest(2), &[]).collect())
}

pub fn pod(head: &Line<'_>) -> Resource {
    let ports = head.words.iter().filter_map(|word| word.strip_prefix("port:")?.split_once('='));
    let named = |(name, port): (&str, &str)| {
        let (name, port, transport) = (name.to_owned(), number(port), Transport::Tcp);
        NamedPort { name, port, transport }
    };
    Resource::Workload(Workload {
        addresses: Some(head.word(2)).filter(|address| *address != "host").map(number).into_iter().collect(),
        node: head.option("node").unwrap_or_default().into(),
        service_account: head.option("account").unwrap_or_default().into(),
        created: None,
        labels: labels(head.rest(3), &["node", "account"]).collect(),
        ports: ports.map(named).collect(),
        ..Workload::default()
    })
}

pub fn network(head: &Line<'_>, body: &[Line<'_>]) -> Resource {
    let rules = |direction: &str| {
        let at = body.iter().position(|line| line.word(0) == direction)?;
        let lines = || body[at + 1..].iter().take_while(|line| line.depth > body[at].depth);
        let rule = NetworkRule {
            peers: lines().filter(|line| line.word(0) != "port").map(peer).collect(),
            ports: lines().filter(|line| line.word(0) == "port").map(port).collect(),
        };
        Some(if lines().next().is_some() { vec![rule] } else { Vec::new() })
    };
    let pods = selector(labels(head.rest(2), &[]));
    Resource::NetworkPolicy(NetworkPolicy { pods, ingress: rules("ingress"), egress: rules("egress"), audit: false })
}

fn peer(line: &Line<'_>) -> NetworkPeer {
    let (namespaces, pods) = (selected(line, "namespace:"), selected(line, "pod:"));
    if namespaces.is_none() && pods.is_none() {
        let except = line.option("except").map(number).into_iter().collect();
        return NetworkPeer::Addresses { range: number(line.word(1)), except };
    }
    NetworkPeer::Pods { namespaces, pods: pods.unwrap_or_default() }
}

fn port(line: &Line<'_>) -> NetworkPort {
    match line.word(1).parse() {
        Ok(port) => NetworkPort::Numbers(Transport::Tcp, port, port),
        Err(_) => NetworkPort::Named(Transport::Tcp, line.word(1).into()),
    }
}

pub fn authorization(head: &Line<'_>, body: &[Line<'_>]) -> Resource {
    let gateways = head.words.iter().filter_map(|word| word.strip_prefix("gateways:")).map(Into::into);
    let target = match selected(head, "pods:") {
        Some(pods) => AuthorizationTarget::Pods(pods),
        None => AuthorizationTarget::Gateways(gateways.collect()),
    };
    let rule = |line: &Line<'_>| {
        let sources: Vec<_> = line.words.iter().filter_map(|word| source(word)).collect();
        let path = line.words.iter().find(|word| word.starts_with('/'));
        let methods = line.words.iter().filter(|word| word.chars().all(char::is_uppercase)).map(ToString::to_string);
        let paths = path.map(|path| PathRange::Prefix((*path).into())).into_iter().collect();
        let http = HttpAttributes { methods: methods.collect(), paths };
        AuthorizationRule {
            sources: (!sources.is_empty()).then_some(sources),
            ports: Vec::new(),
            http: path.map(|_| http.into()),
        }
    };
    Resource::AuthorizationPolicy(AuthorizationPolicy { target, rules: body.iter().map(rule).collect(), audit: false })
}

fn source(word: &str) -> Option<AuthorizationSource> {
    let (kind, rest) = word.split_once(':')?;
    let (namespace, name) = rest.split_once('/')?;
    let name = (name != "*").then(|| name.to_owned());
    Some(match kind {
        "account" => AuthorizationSource::ServiceAccount(namespace.into(), name),
        _ => AuthorizationSource::Gateway(namespace.into(), name),
    })
}

fn said(answer: Result<(), Denial>) -> String {
    answer.map_or_else(|denial| denial.name().into(), |()| "allowed".into())
}

/// `judge FROM TO[@NODE] [METHOD PATH]`. Nodes have the addresses 192.0.2.0/24.
pub fn judge(table: &Table, from: &str, to: &str, request: &[&str]) -> String {
    let gateway = from.strip_prefix("gateway:").map(|name| key(Kind::Gateway, name));
    let origin = match (&gateway, from.strip_prefix("node:")) {
        (Some(gateway), _) => Origin::Gateways(std::slice::from_ref(gateway)),
        (None, Some(node)) => Origin::Node(node, [192, 0, 2, 1].into()),
        (None, None) => Origin::Client(number(from)),
    };
    let (to, node) = to.split_once('@').map_or((to, None), |(to, node)| (to, Some(node)));
    let to: SocketAddr = number(to);
    let to_own_node = to.ip().to_string().starts_with("192.0.2.");
    let verdict = table.judge(&Flow { origin, to, transport: Transport::Tcp, node, to_own_node });
    said(match request {
        [method, path] => verdict.of_request(method, path),
        _ => verdict.of_bytes(),
    })
}

/// `enter NS/GATEWAY:PORT METHOD PATH`.
pub fn enter(table: &Table, gateway: &Key, port: u16, method: &str, path: &str) -> String {
    said(table.judge_entering(gateway, port).of_request(method, path))
}
