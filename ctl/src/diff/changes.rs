//! Compares outcomes, and collects each difference once with the first request that shows it.

use std::collections::{BTreeMap, BTreeSet};

use super::clients::Clients;
use super::offers::Offers;
use super::outcome::{Aspect, BODY, Ending, Facts, INGRESS_HEADERS, LOCATION, Outcome, REQUEST_ID};
use super::probes::Probe;
use super::restrictions::OUTSIDE_ADDRESSES;
use super::settings::{NGINX_BEHAVIOR, TRACE};
use super::sites::{Site, Sites};
use crate::output::diff::{ALL_HOSTS, Change, ChangeKind, Diff, Example, Uncovered, UncoveredKind};

/// A difference without its place.
struct Difference {
    kind: ChangeKind,
    subject: String,
    values: [Option<String>; 2],
}

/// What makes two differences the same change.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    kind: ChangeKind,
    host: String,
    rules: [Option<String>; 2],
    subject: String,
    values: [Option<String>; 2],
}

/// The differences so far.
#[derive(Default)]
pub struct Changes {
    requests: usize,
    found: BTreeMap<Identity, Change>,
    /// The differences between requests that have no route on either side.
    unrouted: Vec<(String, Difference, Example)>,
    uncovered: BTreeSet<Uncovered>,
    /// The rules of each side that have served a request.
    reached: [BTreeSet<String>; 2],
    /// For the budgets of each side, the budgets that the first of their requests got on the other side.
    budgets: [BTreeMap<Vec<String>, Vec<String>>; 2],
    /// Whether anything was compared without requests.
    pub has_declarations: bool,
}

impl Changes {
    /// Records limits of the comparison.
    pub fn note(&mut self, uncovered: impl IntoIterator<Item = Uncovered>) {
        self.uncovered.extend(uncovered);
    }

    /// Compares what happens to one request.
    pub fn add(&mut self, site: &Site, probe: &Probe, before: &Outcome, after: &Outcome) {
        self.requests += 1;
        if [before, after].iter().all(|side| side.ending == Ending::NoRoute && side.has_listener) {
            let found = of_facts(&before.facts, &after.facts).into_iter();
            return self.unrouted.extend(found.map(|it| (site.host.clone(), it, site.example(probe))));
        }
        for (reached, outcome) in self.reached.iter_mut().zip([before, after]) {
            if let Some(rule) = outcome.rule.as_ref().filter(|rule| !reached.contains(*rule)) {
                reached.insert(rule.clone());
            }
        }
        if let Some(rule) = after.rule.as_ref().filter(|_| before.ending.is_failure() && after.ending.is_failure()) {
            let message = format!("{rule} responds with {} on both sides, which hides its changes", after.summary());
            self.uncovered.insert(Uncovered::new(UncoveredKind::Unserved, &site.host, message));
        }
        for difference in differences(site, before, after).into_iter().chain(self.regrouped_budget([before, after])) {
            let is_of_class = [NGINX_BEHAVIOR, TRACE].contains(&&*difference.subject);
            let common =
                is_of_class && before.is_ingress != after.is_ingress || is_ingress_header(&difference, before, after);
            let rules = [before.rule.clone(), after.rule.clone()];
            let change = self.entry(if common { ALL_HOSTS } else { &site.host }, difference, rules, common);
            change.requests += 1;
            change.example.get_or_insert_with(|| site.example(probe));
        }
    }

    /// Returns a difference if requests share the budget of a rate limit on only one side.
    fn regrouped_budget(&mut self, sides: [&Outcome; 2]) -> Option<Difference> {
        sides[0].budgets.first().and(sides[1].budgets.first())?;
        self.budgets.iter_mut().enumerate().find_map(|(side, known)| {
            let shared = &sides[side].budgets;
            let separate = &sides[1 - side].budgets;
            let first = known.entry(shared.clone()).or_insert_with(|| separate.clone());
            separate.iter().all(|budget| !first.contains(budget)).then(|| {
                let mut values = [
                    Some(format!("one budget, {}", shared.join(", "))),
                    Some(format!("{}, apart from {}", separate.join(", "), first.join(", "))),
                ];
                values.rotate_left(side);
                Difference { kind: ChangeKind::ChangedRestriction, subject: "rate limit".to_owned(), values }
            })
        })
    }

    /// Adds the differences that only requests without a route show.
    fn add_unrouted(&mut self) {
        let content = |it: &Change| (it.subject.clone(), [it.before.clone(), it.after.clone()]);
        let known = BTreeSet::from_iter(self.found.values().map(content));
        let on_hosts = BTreeSet::from_iter(self.found.values().map(|it| (it.host.clone(), it.subject.clone())));
        for (host, difference, example) in std::mem::take(&mut self.unrouted) {
            let is_known = known.contains(&(difference.subject.clone(), difference.values.clone()))
                && (host == ALL_HOSTS || on_hosts.contains(&(host.clone(), difference.subject.clone())));
            if !is_known {
                let change = self.entry(&host, difference, [None, None], false);
                change.requests += 1;
                change.example.get_or_insert(example);
            }
        }
    }

    /// Compares what two sides declare for something that no request was derived for.
    pub fn add_declared(&mut self, host: &str, what: &str, before: &Facts, after: &Facts) {
        for mut difference in of_facts(before, after) {
            difference.subject = format!("{} of {what}", difference.subject);
            self.entry(host, difference, [None, None], false);
        }
    }

    /// Records a change that concerns no particular host, with the values before and after.
    pub fn add_general(&mut self, kind: ChangeKind, subject: String, values: [Option<String>; 2]) {
        self.entry(ALL_HOSTS, Difference { kind, subject, values }, [None, None], false);
    }

    fn entry(&mut self, host: &str, difference: Difference, rules: [Option<String>; 2], common: bool) -> &mut Change {
        let Difference { kind, subject, values } = difference;
        // Values that depend on the request must not multiply a change, and neither must rules that share a setting.
        let depends_on_request =
            matches!(kind, ChangeKind::Target | ChangeKind::RequestHeader | ChangeKind::ResponseHeader);
        let stem = |value: &String| match kind {
            _ if depends_on_request => String::new(),
            _ if subject == STATUS => value.split(" to http").next().unwrap_or_default().to_owned(),
            _ => value.clone(),
        };
        let identity = Identity {
            kind,
            host: host.to_owned(),
            rules: if common || kind == ChangeKind::Setting { [None, None] } else { rules.clone() },
            subject: subject.clone(),
            values: values.each_ref().map(|value| value.as_ref().map(stem)),
        };
        let [before, after] = values;
        let [before_rule, after_rule] = rules;
        let host = host.to_owned();
        let change =
            Change { kind, host, subject, before, after, example: None, before_rule, after_rule, requests: 0, common };
        self.found.entry(identity).or_insert(change)
    }

    /// The report, once the requests of all sites have been compared.
    pub fn finish(mut self, sides: [&Offers; 2], sites: Sites) -> Diff {
        self.add_unrouted();
        self.uncovered.extend(sites.uncovered);
        for (host, from, to) in sites.moves {
            let values = [Some(from), Some(to)];
            let moved = Difference { kind: ChangeKind::ChangedRestriction, subject: "gateway".to_owned(), values };
            self.entry(&host, moved, [None, None], false);
        }
        for (side, reached) in sides.iter().zip(&self.reached) {
            for (host, offer) in side.hosts.iter().flat_map(|(host, all)| all.iter().map(move |offer| (host, offer))) {
                if let Some(regex) = offer.regexes().next().filter(|_| !reached.contains(&offer.rule)) {
                    let message = format!("no request was found that {} serves; it matches {regex}", offer.rule);
                    self.uncovered.insert(Uncovered::new(UncoveredKind::Regex, &host.to_string(), message));
                }
            }
        }
        let has_routes = sides.iter().flat_map(|side| side.hosts.values()).any(|offers| !offers.is_empty());
        if !has_routes && !self.has_declarations {
            let message = "neither side serves a route, so nothing was compared; include the classes".to_owned();
            self.uncovered.insert(Uncovered::new(UncoveredKind::Empty, ALL_HOSTS, message));
        }
        let uncovered = self.uncovered.into_iter().collect();
        Diff { requests: self.requests, changes: self.found.into_values().collect(), uncovered }
    }
}

/// The subject of a change in how a request ends.
const STATUS: &str = "response";

fn differences(site: &Site, before: &Outcome, after: &Outcome) -> Vec<Difference> {
    let is_same = before.ending.status() == after.ending.status();
    let are_replies = [before, after].iter().all(|side| matches!(side.ending, Ending::Reply { .. }));
    if is_same && (are_replies || before.ending == Ending::Forwarded) {
        return of_facts(&before.facts, &after.facts);
    }
    if is_same && before.fact(Aspect::Setting, BODY) == after.fact(Aspect::Setting, BODY) {
        return Vec::new();
    }
    let is_opened = after.ending == Ending::Forwarded && keeps_out(site, before);
    let kind = if is_opened { ChangeKind::LostRestriction } else { ChangeKind::Status };
    let values = [Some(before.summary()), Some(after.summary())];
    vec![Difference { kind, subject: STATUS.to_owned(), values }]
}

/// Whether a reply keeps a request from a backend on purpose, or keeps it from being sent in plain text.
fn keeps_out(site: &Site, outcome: &Outcome) -> bool {
    match outcome.ending {
        Ending::Reply { status: 300..400, .. } => {
            let secure = format!("https://{}", site.name);
            !site.entrance.tls && outcome.fact(Aspect::Target, LOCATION).is_some_and(|to| to.starts_with(&secure))
        }
        Ending::Reply { .. } => !outcome.ending.lacks_backend(),
        Ending::Forwarded | Ending::NoRoute => false,
    }
}

fn of_facts(before: &Facts, after: &Facts) -> Vec<Difference> {
    if before == after {
        return Vec::new();
    }
    let none = BTreeSet::new();
    let mut all = of_verified_headers(&before.clients, &after.clients);
    for name in before.values.keys().chain(after.values.keys()).collect::<BTreeSet<_>>() {
        let [old, new] = [before, after].map(|facts| facts.values.get(name).unwrap_or(&none));
        let (aspect, subject) = name;
        let kind = match aspect {
            _ if old == new => continue,
            // Only one side has the outside host, which is a change of its own.
            _ if subject.starts_with(OUTSIDE_ADDRESSES) && (old.is_empty() || new.is_empty()) => continue,
            Aspect::Restriction if new.is_subset(old) => ChangeKind::LostRestriction,
            Aspect::Restriction if old.is_subset(new) => ChangeKind::AddedRestriction,
            Aspect::Restriction => {
                before.clients.change_to(&after.clients, subject).unwrap_or(ChangeKind::ChangedRestriction)
            }
            Aspect::Backend => ChangeKind::Backend,
            Aspect::Target => ChangeKind::Target,
            Aspect::RequestHeader => ChangeKind::RequestHeader,
            Aspect::ResponseHeader => ChangeKind::ResponseHeader,
            Aspect::Setting => ChangeKind::Setting,
        };
        let spell = |values: &BTreeSet<String>| Vec::from_iter(values.iter().map(String::as_str)).join(" and ");
        let values = [old, new].map(|values| (!values.is_empty()).then(|| spell(values)));
        all.push(Difference { kind, subject: subject.clone(), values });
    }
    all
}

/// A difference for each header that policies read on both sides, and that a client can forge on only one side.
fn of_verified_headers(before: &Clients, after: &Clients) -> Vec<Difference> {
    const VERIFIED: &str = "the verified value";
    const FORGEABLE: &str = "the client's own value";
    let difference = |kind, name: &str, values: [&str; 2]| Difference {
        kind,
        subject: format!("{name} in AuthorizationPolicies"),
        values: values.map(|value| Some(value.to_owned())),
    };
    let lost = before.forgeable_in(after).map(|it| difference(ChangeKind::LostRestriction, it, [VERIFIED, FORGEABLE]));
    let added =
        after.forgeable_in(before).map(|it| difference(ChangeKind::AddedRestriction, it, [FORGEABLE, VERIFIED]));
    lost.chain(added).collect()
}

/// Whether a difference is only that one side is an Ingress.
fn is_ingress_header(difference: &Difference, before: &Outcome, after: &Outcome) -> bool {
    let value = match (&difference.values, before.is_ingress, after.is_ingress) {
        ([Some(value), None], true, false) | ([None, Some(value)], false, true) => value,
        _ => return false,
    };
    let is_implied = |(name, implied): &(&str, &str)| {
        *name == difference.subject
            && ["http", "https"].iter().any(|scheme| implied.replace("$scheme", scheme) == *value)
    };
    difference.kind == ChangeKind::RequestHeader && INGRESS_HEADERS.iter().chain([&REQUEST_ID]).any(is_implied)
}
