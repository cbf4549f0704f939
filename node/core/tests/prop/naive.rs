//! A naive model of the specification's precedence: scan every rule, keep those that match, and take the best.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use meshgate_core::sanitize::path::pattern;
use meshgate_core::snapshot::*;
use meshgate_core::table::RequestHead;
use regex::Regex;

use super::generate::HOSTS;

/// The decision: a status, or (listener, route, rule, matched prefix).
#[derive(Debug, PartialEq)]
pub enum Answer {
    Status(u16),
    Rule(String, Key, usize, Option<String>),
}

pub fn decide(resources: &BTreeMap<Key, Arc<Resource>>, gateway: &Key, port: u16, head: &RequestHead<'_>) -> Answer {
    let is_broken = |answer: &Answer| match answer {
        Answer::Rule(_, route, rule, _) => match &*resources[route] {
            Resource::Route(route) => Some(route.rules[*rule].broken),
            _ => None,
        },
        Answer::Status(_) => None,
    };
    let namespace = |answer: &Answer| match answer {
        Answer::Rule(_, route, ..) => Some(route.namespace.clone()),
        Answer::Status(_) => None,
    };
    let answer = serve(resources, gateway, port, head).swap_remove(0);
    // A protected path must not be reachable through another spelling, even if another namespace has taken that path.
    let plain = serve(resources, gateway, port, &RequestHead { path: &head.path.replace("//", "/"), ..*head });
    let is_own = |other: &&Answer| namespace(other) == namespace(&answer);
    let hidden = plain.iter().filter(is_own).filter(|_| !is_own(&&plain[0]));
    let is_protected = hidden.chain([&plain[0]]).any(|other| is_broken(other) == Some(true));
    if is_protected && is_broken(&answer) == Some(false) { Answer::Status(400) } else { answer }
}

/// Every rule that matches, the best first, and then the status without any.
fn serve(resources: &BTreeMap<Key, Arc<Resource>>, gateway: &Key, port: u16, head: &RequestHead<'_>) -> Vec<Answer> {
    let listeners = match resources.get(gateway).map(|resource| &**resource) {
        Some(Resource::Gateway(gateway)) => gateway.listeners.as_slice(),
        _ => &[],
    };
    let best = |host: &str| {
        let listeners = listeners.iter().enumerate().filter(|(_, listener)| listener.port == port);
        let ranked = listeners.filter_map(|(number, listener)| Some((rank(&listener.hostname, host)?, number)));
        ranked.min().map(|(_, number)| number)
    };
    let Some(chosen) = best(head.host) else { return vec![Answer::Status(404)] };
    let secure = listeners[chosen].protocol == Protocol::Https;
    if secure != head.sni.is_some() || head.sni.is_some_and(|sni| best(sni) != Some(chosen)) {
        return vec![Answer::Status(421)];
    }
    let listener = &listeners[chosen].name;
    let mut found = Vec::new();
    for (key, resource) in resources {
        let Resource::Route(route) = &**resource else { continue };
        for attachment in &route.attachments {
            if attachment.gateway != *gateway || attachment.listener != *listener {
                continue;
            }
            for (number, rule) in route.rules.iter().enumerate() {
                for (host, declared) in hosts(rule, attachment) {
                    let Some(host) = rank(host, head.host) else { continue };
                    // The hostname that attached the route covers the host, so it has a rank.
                    let Some(declared) = rank(declared, head.host) else { panic!("{declared} is not wider") };
                    for (index, m) in rule.matches.iter().enumerate().filter(|(_, m)| holds(m, head)) {
                        let counts = (m.method.is_none(), Reverse(m.headers.len()), Reverse(m.query.len()));
                        let age = route.created.unwrap_or(0);
                        let name = (key.namespace.clone(), key.name.clone(), key.kind);
                        found.push(((host, declared, path_rank(&m.path), counts, age, name, number, index), key, m));
                    }
                }
            }
        }
    }
    found.sort_by(|(a, ..), (b, ..)| a.cmp(b));
    let rules = found.into_iter().map(|((.., rule, _), key, m)| {
        let prefix = match &m.path {
            PathMatch::Prefix(prefix) => Some(pattern(prefix)),
            _ => None,
        };
        Answer::Rule(listener.clone(), key.clone(), rule, prefix)
    });
    rules.chain([Answer::Status(404)]).collect()
}

/// The hosts of an attachment that a rule serves, each with the hostname that attached the route. That is the rule's
/// own host if the attachment includes it, and otherwise the attachment's hosts that it includes.
fn hosts<'r>(rule: &'r Rule, attachment: &'r Attachment) -> Vec<(&'r HostPattern, &'r HostPattern)> {
    let all = attachment.hosts.iter().map(|host| (&host.served, &host.declared));
    let Some(only) = &rule.host else { return all.collect() };
    if all.clone().any(|(host, _)| includes(host, only)) {
        return vec![(only, only)];
    }
    all.filter(|(host, _)| includes(only, host)).collect()
}

/// Tried on every host of the world.
fn includes(wide: &HostPattern, narrow: &HostPattern) -> bool {
    let more = ["z", "z.test", "z.z.test", "z.a.test", "z.z.a.test", "z.b.a.test", "z.z.b.a.test"];
    HOSTS.iter().chain(&more).all(|host| rank(narrow, host).is_none() || rank(wide, host).is_some())
}

/// The rank of a pattern for a host; smaller is more specific.
fn rank(pattern: &HostPattern, host: &str) -> Option<(u8, Reverse<usize>, u8)> {
    let labels = |name: &str| name.split('.').map(String::from).collect::<Vec<_>>();
    let below = |suffix: &str| {
        let (host, suffix) = (labels(host), labels(suffix));
        host.ends_with(&suffix).then(|| host.len() - suffix.len()).filter(|&more| more > 0)
    };
    match pattern {
        HostPattern::Exact(name) => (name == host).then_some((0, Reverse(0), 0)),
        HostPattern::WildcardOneLabel(suffix) => {
            below(suffix).filter(|&more| more == 1).map(|_| (1, Reverse(suffix.len()), 0))
        }
        HostPattern::Wildcard(suffix) => below(suffix).map(|_| (1, Reverse(suffix.len()), 1)),
        HostPattern::Any => Some((2, Reverse(0), 0)),
    }
}

/// Services rank before methods. An exact name ranks before a regex, and a regex before no name.
fn name_rank(name: &Option<StringMatch>) -> (u8, Reverse<usize>) {
    match name {
        Some(StringMatch::Exact(name)) => (0, Reverse(name.len())),
        Some(StringMatch::Regex(_)) => (1, Reverse(0)),
        None => (2, Reverse(0)),
    }
}

type PathRank = (u8, Reverse<usize>, [(u8, Reverse<usize>); 2]);

fn path_rank(path: &PathMatch) -> PathRank {
    let none = [(0, Reverse(0)); 2];
    match path {
        PathMatch::Exact(_) => (0, Reverse(0), none),
        PathMatch::Regex(_) => (1, Reverse(0), none),
        PathMatch::Rpc(rpc) => (2, Reverse(0), [name_rank(&rpc.service), name_rank(&rpc.method)]),
        PathMatch::Prefix(prefix) => (3, Reverse(pattern(prefix).trim_end_matches('/').len()), none),
        PathMatch::TextPrefix(text) => (3, Reverse(pattern(text).len()), none),
        PathMatch::RegexPrefix(expression) => (3, Reverse(expression.len()), none),
    }
}

fn holds(m: &HttpMatch, head: &RequestHead<'_>) -> bool {
    let path = match &m.path {
        PathMatch::Exact(path) => pattern(path) == head.path,
        PathMatch::Prefix(prefix) => {
            let (path, prefix): (Vec<&str>, String) = (head.path.split('/').collect(), pattern(prefix));
            path.starts_with(&prefix.trim_end_matches('/').split('/').collect::<Vec<_>>())
        }
        PathMatch::TextPrefix(text) => head.path.starts_with(&pattern(text)),
        PathMatch::Regex(expression) => whole(expression, head.path),
        PathMatch::RegexPrefix(expression) => is_match(&format!(r"\A(?i)({expression})"), head.path),
        PathMatch::Rpc(rpc) => {
            let name = |wanted: &Option<StringMatch>, name: &str| match wanted {
                Some(StringMatch::Exact(exact)) => exact == name,
                Some(StringMatch::Regex(expression)) => whole(expression, name),
                None => true,
            };
            match head.path.split('/').collect::<Vec<_>>()[..] {
                ["", service, method] if !service.is_empty() && !method.is_empty() => {
                    name(&rpc.service, service) && name(&rpc.method, method)
                }
                _ => false,
            }
        }
    };
    path && m.method.as_ref().is_none_or(|method| method == head.method.as_str())
        && m.headers.iter().all(|header| {
            let lines = head.headers.get_all(&header.name).iter().map(|line| line.to_str().unwrap());
            let lines: Vec<&str> = lines.collect();
            !lines.is_empty()
                && (lines.iter().any(|line| value_holds(&header.value, line))
                    || value_holds(&header.value, &lines.join(",")))
        })
        && m.query.iter().all(|parameter| {
            let query = head.query.unwrap_or_default().replace("%71", "q").replace("%32", "2");
            let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            pairs.find(|(name, _)| *name == parameter.name).is_some_and(|(_, text)| value_holds(&parameter.value, text))
        })
}

fn value_holds(value: &StringMatch, text: &str) -> bool {
    match value {
        StringMatch::Exact(exact) => exact == text,
        StringMatch::Regex(expression) => is_match(expression, text),
    }
}

/// Compiles each expression once, because compiling takes most of a test's time otherwise.
fn is_match(expression: &str, text: &str) -> bool {
    thread_local!(static COMPILED: RefCell<HashMap<String, Regex>> = RefCell::default());
    COMPILED.with_borrow_mut(|compiled| {
        compiled.entry(expression.to_owned()).or_insert_with(|| Regex::new(expression).unwrap()).is_match(text)
    })
}

/// Whether the regex matches the whole text.
fn whole(expression: &str, text: &str) -> bool {
    is_match(&format!(r"\A({expression})\z"), text)
}
