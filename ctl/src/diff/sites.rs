//! Pairs the two sides by what a client sees: scheme, port and host.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use meshgate_core::snapshot::{Frontend, HostPattern, Key};

use super::access_log::AccessLog;
use super::offers::{Entrance, Level, Offer, Offers, path_regex};
use super::outcome::{Aspect, BACKEND, Ending, Outcome, PATH};
use super::probes::{self, OTHER, Probe, Probes};
use super::text;
use crate::human;
use crate::output::diff::{ALL_HOSTS, Example, Uncovered, UncoveredKind};

/// The most matches of wider hosts whose paths are tried on each narrower host.
const MAX_INHERITED: usize = 256;

/// One host at one entrance.
pub struct Site {
    /// The host as the configuration names it, which may be a wildcard.
    pub host: String,
    /// The name that requests use.
    pub name: String,
    /// Where they arrive.
    pub entrance: Entrance,
    /// The Gateways to compare, each from before and after. `None` means that none has a route for the host.
    pub pairs: Vec<[Option<Key>; 2]>,
    /// The requests.
    pub probes: Rc<[Probe]>,
}

impl Site {
    /// `https://shop.example`
    pub fn origin(&self) -> String {
        match (self.entrance.scheme(), self.entrance.port) {
            (scheme @ "http", 80) | (scheme @ "https", 443) => format!("{scheme}://{}", self.name),
            (scheme, port) => format!("{scheme}://{}:{port}", self.name),
        }
    }

    /// The URL of a request.
    pub fn url(&self, probe: &Probe) -> String {
        self.origin() + &probe.target
    }

    /// A request as the report shows it.
    pub fn example(&self, probe: &Probe) -> Example {
        let headers = probe.headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
        Example { method: probe.method.clone(), url: self.url(probe), headers }
    }

    /// The outcome on a side that has no route here. A Service without routes gets its requests unchanged.
    pub fn unserved(&self, probe: &Probe) -> Outcome {
        let Some(frontend) = self.entrance.frontend.as_ref().and_then(Frontend::of) else {
            return Outcome::new(Ending::NoRoute);
        };
        let mut outcome = Outcome::new(Ending::Forwarded);
        let service = format!("service/{}/{}:{}", frontend.namespace, frontend.service, self.entrance.port);
        outcome.facts.add(Aspect::Backend, BACKEND, service);
        outcome.facts.add(Aspect::Target, PATH, probe.target.clone());
        outcome
    }
}

/// All sites of two sides.
#[derive(Default)]
pub struct Sites {
    /// Sorted by name.
    pub all: Vec<Site>,
    /// What their requests leave out.
    pub uncovered: Vec<Uncovered>,
    /// The hosts that move between Gateways which both sides have, each with the old and the new Gateway.
    pub moves: BTreeSet<(String, String, String)>,
}

impl Sites {
    /// The sites for the hosts of both sides, and for those in the log.
    pub fn of(sides: [&Offers; 2], log: &AccessLog) -> Self {
        let mut names: BTreeMap<String, String> = log.hosts().map(|name| (name.clone(), name.clone())).collect();
        for pattern in sides.iter().flat_map(|side| side.hosts.keys()) {
            let samples = match pattern {
                HostPattern::Exact(name) => vec![name.clone()],
                HostPattern::Wildcard(suffix) | HostPattern::WildcardOneLabel(suffix) => {
                    vec![format!("{OTHER}.{suffix}"), format!("{OTHER}.{OTHER}.{suffix}")]
                }
                HostPattern::Any => vec![format!("{OTHER}.invalid")],
            };
            names.extend(samples.into_iter().map(|name| (name, pattern.to_string())));
        }
        let mut sites = Sites::default();
        let mut claims = Claims::default();
        for (name, host) in &names {
            let covering = sides.map(|side| side.covering(name));
            sites.note_regexes(host, &covering);
            let probes = sites.probes(host, &covering);
            let [before, after] = covering.each_ref().map(|levels| claims.of(levels));
            let entrances = before.keys().chain(after.keys()).copied();
            let mut paired = BTreeMap::from_iter(entrances.map(|it| (it, pairs([before.get(it), after.get(it)]))));
            // A listener responds even where it has no route.
            for (entrance, gateway) in common_listeners(sides, host) {
                let pairs = paired.entry(entrance).or_default();
                if !pairs.iter().flatten().flatten().any(|known| known == gateway) {
                    pairs.push([Some(gateway.clone()), Some(gateway.clone())]);
                }
            }
            for (entrance, pairs) in paired {
                pairs.iter().for_each(|pair| sites.note_move(host, pair, sides));
                let probes = probes.at(entrance.tls, log.requests(name, entrance.tls));
                sites.all.push(Site {
                    host: host.clone(),
                    name: name.clone(),
                    entrance: entrance.clone(),
                    pairs,
                    probes,
                });
            }
        }
        sites
    }

    fn note(&mut self, kind: UncoveredKind, host: &str, message: String) {
        self.uncovered.push(Uncovered::new(kind, host, message));
    }

    fn probes(&mut self, host: &str, covering: &[Vec<Level<'_>>; 2]) -> Probes {
        let mut offers: Vec<&Offer> = Vec::new();
        for levels in covering {
            for (pattern, level) in levels {
                let is_own = pattern.to_string() == host;
                let limit = if is_own { usize::MAX } else { MAX_INHERITED };
                offers.extend(level.iter().take(limit));
                if level.len() > limit {
                    let message =
                        format!("only {limit} matches of each wildcard host were tried on the hosts below it");
                    self.note(UncoveredKind::Combinations, ALL_HOSTS, message);
                }
            }
        }
        let probes = probes::of(&offers);
        if probes.lacks_pairs {
            let message = "a path has too many conditions to try every request that meets two of them".to_owned();
            self.note(UncoveredKind::Combinations, host, message);
        }
        probes
    }

    /// Samples cannot prove that other expressions, or the same in another order, select the same requests.
    fn note_regexes(&mut self, host: &str, covering: &[Vec<Level<'_>>; 2]) {
        let [before, after] = covering.each_ref().map(|levels| {
            let offers = levels.iter().filter(|(pattern, _)| pattern.to_string() == host).flat_map(|(_, level)| *level);
            let all = offers.flat_map(|offer| offer.regexes().chain(offer.paths.iter().filter_map(path_regex)));
            let mut seen = BTreeSet::new();
            Vec::from_iter(all.filter(|regex| seen.insert(*regex)))
        });
        if before != after {
            let [old, new] = [&before, &after].map(|all| all.iter().copied().collect::<BTreeSet<_>>());
            let differing = Vec::from_iter(old.symmetric_difference(&new).copied());
            let message = match differing.as_slice() {
                [] => "regular expressions are tried in another order, and were compared only by samples".to_owned(),
                some => {
                    format!("regular expressions differ, and were compared only by samples: {}", human::some_of(some))
                }
            };
            self.note(UncoveredKind::Regex, host, message);
        }
    }

    /// Two Gateways that exist side by side may be reachable by different clients.
    fn note_move(&mut self, host: &str, pair: &[Option<Key>; 2], sides: [&Offers; 2]) {
        let [Some(old), Some(new)] = pair else { return };
        let [before, after] = sides;
        if old == new || !before.gateways.contains(new) || !after.gateways.contains(old) {
            return;
        }
        let [from, to] = [old, new].map(text::gateway);
        // A class and a Gateway may share their address during a migration.
        if old.namespace.is_empty() == new.namespace.is_empty() {
            self.moves.insert((host.to_owned(), from, to));
        } else {
            self.note(
                UncoveredKind::Address,
                host,
                format!("moves from {from} to {to}; their addresses were not compared"),
            );
        }
    }
}

/// The listeners that have this hostname on both sides.
fn common_listeners<'o>(sides: [&'o Offers; 2], hostname: &str) -> impl Iterator<Item = &'o (Entrance, Key)> {
    let [before, after] = sides.map(|side| side.listeners.get(hostname));
    before.zip(after).into_iter().flat_map(|(before, after)| before.intersection(after))
}

/// The Gateways that serve a host, by entrance.
type Serving<'o> = BTreeMap<&'o Entrance, BTreeSet<&'o Key>>;

/// Caches the Gateways of each host pattern by the address of its matches, because many names share a wildcard.
#[derive(Default)]
struct Claims<'o>(BTreeMap<*const Offer, Serving<'o>>);

impl<'o> Claims<'o> {
    /// At each entrance, the Gateways whose routes name the host most specifically.
    fn of(&mut self, levels: &[Level<'o>]) -> Serving<'o> {
        let mut serving = Serving::new();
        for (_, level) in levels.iter().filter(|(_, level)| !level.is_empty()) {
            let own = self.0.entry(level.as_ptr()).or_insert_with(|| {
                let mut own = Serving::new();
                level.iter().for_each(|offer| _ = own.entry(&offer.entrance).or_default().insert(&offer.gateway));
                own
            });
            for (entrance, gateways) in own.iter() {
                serving.entry(entrance).or_insert_with(|| gateways.clone());
            }
        }
        serving
    }
}

/// Pairs Gateways of the same name. Each other one is compared with those of the other side that are left, or else with
/// the first there.
fn pairs(sides: [Option<&BTreeSet<&Key>>; 2]) -> Vec<[Option<Key>; 2]> {
    let none = BTreeSet::new();
    let [before, after] = sides.map(|side| side.unwrap_or(&none));
    let mut pairs = Vec::from_iter(before.intersection(after).map(|key| [Some((*key).clone()), Some((*key).clone())]));
    if before != after {
        let left = |own: &BTreeSet<&Key>, other: &BTreeSet<&Key>| {
            let left = Vec::from_iter(own.difference(other).map(|key| Some((*key).clone())));
            if left.is_empty() { vec![own.first().map(|key| (*key).clone())] } else { left }
        };
        for old in left(before, after) {
            pairs.extend(left(after, before).into_iter().map(|new| [old.clone(), new]));
        }
    }
    pairs
}
