//! Builds the report of a conversion, and prints it.

use std::collections::BTreeSet;

use meshgate_api::translation::code;
use meshgate_core::compile::codes;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};
use meshgate_core::snapshot::Protocol;
use serde_json::Value;

use super::compare::Comparison;
use super::hosts::{Class, HostId};
use super::objects::Objects;
use super::plan::Plan;
use crate::failure::Failure;
use crate::flags::Format;
use crate::migrate::inventory::{self, items, name, namespace};
use crate::output::conversion::{Conversion, HostCounts, HostReport, HostVerdict};
use crate::output::diff::ALL_HOSTS;
use crate::output::migrate::{Severity, Step};
use crate::screen::{Screen, note};
use crate::table::{Cell, Tint, plain};
use crate::{diff, human};

/// The report on all hosts, or on those with an Ingress in the namespace `only`.
pub fn build(plan: &Plan<'_>, output: &Objects<'_>, comparison: Comparison, only: Option<&str>) -> Conversion {
    let Comparison { mut diff, differences, .. } = comparison;
    let mut selected: BTreeSet<HostId> = BTreeSet::new();
    let mut hosts = Vec::new();
    for class in &plan.classes {
        for (pattern, host) in &class.hosts {
            if only.is_some_and(|only| host.ingresses.iter().all(|ingress| *ingress.namespace != *only)) {
                continue;
            }
            let id = class.id(pattern);
            let kept = plan.kept.get(&id);
            let caveats = plan.converted.get(&id).into_iter().flat_map(|converted| &converted.caveats);
            let caveats = Vec::from_iter(caveats.cloned());
            let changes = differences.get(&id).cloned().unwrap_or_default();
            let verdict = match kept {
                Some(_) => HostVerdict::Stays,
                None if caveats.is_empty() && changes.is_empty() => HostVerdict::Converted,
                None => HostVerdict::Differs,
            };
            hosts.push(HostReport {
                host: pattern.to_string(),
                class: id.class.clone(),
                ingresses: host.ingresses.iter().map(inventory::path).collect(),
                verdict,
                reason: kept.map(|kept| kept.obstacle.0.clone()),
                cause: kept.and_then(|kept| kept.ingress.as_ref()).map(inventory::path),
                caveats,
                changes,
            });
            selected.insert(id);
        }
    }
    hosts.sort_by_key(|host| host.verdict);
    let count = |verdict| hosts.iter().filter(|host| host.verdict == verdict).count();
    let summary = HostCounts {
        hosts: hosts.len(),
        converted: count(HostVerdict::Converted),
        differs: count(HostVerdict::Differs),
        stays: count(HostVerdict::Stays),
    };
    let mut steps = plan.source.steps.clone();
    steps.extend(left_out(plan, only));
    steps.extend(without_effect(plan, only));
    let manifests = output.manifests(|id| selected.contains(id));
    if !manifests.is_empty() {
        steps.extend(advice(plan, &manifests));
    }
    steps.sort();
    steps.dedup();
    let names = BTreeSet::from_iter(hosts.iter().map(|host| host.host.as_str()).chain([ALL_HOSTS]));
    diff.changes.retain(|change| only.is_none() || names.contains(change.host.as_str()));
    diff.uncovered.retain(|uncovered| names.contains(uncovered.host.as_str()));
    Conversion { summary, steps, hosts, diff, manifests }
}

/// The Ingresses that belong to no host of the report.
fn left_out(plan: &Plan<'_>, only: Option<&str>) -> Vec<Step> {
    let source = plan.source;
    let hosts = plan.classes.iter().flat_map(|class| class.hosts.values());
    let known: BTreeSet<&ObjectRef> = hosts.flat_map(|host| &host.ingresses).collect();
    let all = source.inventory.all("Ingress").filter(|it| only.is_none_or(|only| only == namespace(it)));
    let all = all.map(|it| ObjectRef::new(ObjectKind::Ingress, namespace(it), name(it)));
    let step = |ingress: ObjectRef| match (source.blocked.get(&ingress), source.ingress(&ingress)) {
        (Some(obstacle), _) => Step::new(Severity::Error, ingress.to_string(), &obstacle.0),
        (None, None) => Step::new(Severity::Error, ingress.to_string(), "is invalid; see `meshctl analyze`"),
        (None, Some(_)) => {
            let message = "is left out, because no class of meshgate or ingress-nginx that was read serves it";
            Step::new(Severity::Note, ingress.to_string(), message)
        }
    };
    all.filter(|ingress| !known.contains(ingress)).map(step).collect()
}

/// What the output cannot do by itself.
fn advice(plan: &Plan<'_>, manifests: &[Value]) -> Vec<Step> {
    let mut steps = Vec::new();
    for class in &plan.classes {
        steps.extend(moving(plan, class, manifests));
        if class.trusts_proxies() {
            let message = "behind a Gateway, pods get no X-Original-Forwarded-For or X-Original-Forwarded-Host";
            steps.push(Step::new(Severity::Note, format!("IngressClass {}", class.name), message));
        }
        let mut listeners = class.gateway.iter().flat_map(|gateway| &gateway.listeners);
        if listeners.any(|listener| matches!(listener.protocol, Protocol::Tcp | Protocol::Udp)) {
            let message = "its TCP and UDP ports are not converted; keep the class, or write TCPRoutes and UDPRoutes";
            steps.push(Step::new(Severity::Warning, format!("IngressClass {}", class.name), message));
        }
    }
    for policy in plan.source.inventory.all("AuthorizationPolicy") {
        let sources = || items(&policy["spec"]["rules"]).iter().flat_map(|rule| items(&rule["sources"]));
        let subject = format!("AuthorizationPolicy {}/{}", namespace(policy), name(policy));
        let is_converted = |class: &Value| plan.classes.iter().any(|it| class == it.name);
        if sources().any(|source| is_converted(&source["ingressClass"]["name"])) {
            let message = "names the IngressClass as a source; add the new Gateway beside it before you move a host";
            steps.push(Step::new(Severity::Warning, subject, message));
        } else if sources().any(|source| source["type"] == "Gateway") {
            steps.push(Step::new(
                Severity::Note,
                subject,
                "admits Gateways by name, and may have to admit the new one",
            ));
        }
    }
    for manifest in manifests {
        let subject = format!("{} {}/{}", inventory::text(&manifest["kind"]), namespace(manifest), name(manifest));
        if items(&manifest["spec"]["rules"]).iter().any(|rule| !rule["sessionPersistence"].is_null()) {
            let message = "has sessionPersistence, which needs the experimental channel of the Gateway API";
            steps.push(Step::new(Severity::Note, &subject, message));
        }
        if manifest["kind"] == "AuthorizationPolicy" {
            let message = "is a copy of a policy of the IngressClass; change both while the class serves hosts";
            steps.push(Step::new(Severity::Note, &subject, message));
        }
        if !manifest["spec"]["service"]["annotations"].is_null() {
            let message = "has the annotations of the class's Service; remove any that claims an address";
            steps.push(Step::new(Severity::Note, &subject, message));
        }
    }
    steps
}

/// Says how the hosts of a class move to its Gateway without a change of DNS.
fn moving(plan: &Plan<'_>, class: &Class<'_>, manifests: &[Value]) -> Option<Step> {
    plan.converted.keys().find(|id| id.class == class.name)?;
    let is_its_gateway =
        |it: &&Value| it["kind"] == "Gateway" && name(it).starts_with(&format!("{}-gateway", class.name));
    let gateway = manifests.iter().find(is_its_gateway)?;
    let parameters = match &class.parameters {
        Some(parameters) => parameters.to_string(),
        None => format!("a GatewayParameters in {} that the class names", namespace(gateway)),
    };
    let message = format!(
        "to serve a host from the Gateway at this class's address, add it to spec.ingress.movedHosts: {{gateway: {}, \
         hosts: [...]}} in {parameters}",
        name(gateway)
    );
    Some(Step::new(Severity::Note, format!("IngressClass {}", class.name), message))
}

/// The findings about annotations that have no effect, and so are not converted.
fn without_effect(plan: &Plan<'_>, only: Option<&str>) -> Vec<Step> {
    let source = plan.source;
    let of_files = source.inventory.files.iter().flat_map(|files| &files.findings);
    let is_selected = |it: &ObjectRef| only.is_none_or(|only| *only == *it.namespace);
    let relevant = |finding: &&Finding| {
        [code::UNPROTECTED, codes::CANARY_UNUSED.id].contains(&finding.code)
            && finding.object.as_ref().is_none_or(is_selected)
    };
    let step = |finding: &Finding| {
        let subject = finding.object.as_ref().map_or_else(|| finding.origin.clone(), ToString::to_string);
        Step::new(Severity::Warning, subject, finding.describe(""))
    };
    of_files.chain(&source.compiled.findings).filter(relevant).map(step).collect()
}

/// Prints the report to standard error, for when the manifests take standard output.
pub fn print_aside(report: &Conversion) {
    for line in lines(report, Detail::Changes) {
        note(&Vec::from_iter(line.iter().map(|cell| cell.paint(false))).join(" "));
    }
}

/// What the list of hosts has besides those that need attention.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Nothing,
    AllHosts,
    Changes,
}

/// The hosts, the steps and the counts.
fn lines(report: &Conversion, detail: Detail) -> Vec<Vec<Cell>> {
    let mut lines = Vec::new();
    for host in report.hosts.iter().filter(|host| detail == Detail::AllHosts || host.verdict != HostVerdict::Converted)
    {
        let verdict = match host.verdict {
            HostVerdict::Stays => Cell::new("stays", Tint::Bad),
            HostVerdict::Differs => Cell::new("differs", Tint::Warn),
            HostVerdict::Converted => Cell::new("converted", Tint::Good),
        };
        lines.push(vec![verdict, plain(&host.host), plain(format!("({})", host.ingresses.join(", ")))]);
        let cause = host.cause.iter().filter(|_| host.ingresses.len() > 1).map(|cause| plain(format!("{cause}:")));
        lines.extend(
            host.reason.iter().map(|it| [plain(" ")].into_iter().chain(cause.clone()).chain([plain(it)]).collect()),
        );
        let changes = host.changes.iter().filter(|_| detail == Detail::Changes);
        lines.extend(host.caveats.iter().chain(changes).map(|difference| vec![plain(" "), plain(difference)]));
    }
    for step in &report.steps {
        let severity = match step.severity {
            Severity::Error => Cell::new("error", Tint::Bad),
            Severity::Warning => Cell::new("warning", Tint::Warn),
            Severity::Note => plain("note"),
        };
        let subject = step.origin.iter().chain(&step.subject).map(|subject| plain(format!("{subject}:")));
        lines.push([severity].into_iter().chain(subject).chain([plain(&step.message)]).collect());
    }
    let HostCounts { hosts, converted, differs, stays } = report.summary;
    let hosts = human::count(hosts, "host");
    lines.push(vec![plain(format!(
        "{hosts}: {converted} converted, {differs} converted with differences, {stays} not converted."
    ))]);
    lines
}

/// Prints the report in the format of `-o`. With `-o name`, that is the hosts that are converted.
pub fn print(screen: &Screen, report: &Conversion) -> Result<(), Failure> {
    if screen.is_document() {
        return screen.document(report);
    }
    if screen.format == Format::Name {
        let converted = report.hosts.iter().filter(|host| host.verdict != HostVerdict::Stays);
        return screen.names(converted.map(|host| host.host.clone()));
    }
    if report.diff.requests > 0 {
        diff::print(screen, &report.diff)?;
        screen.write("\n")?;
    }
    screen.lines(&lines(report, if screen.is_wide() { Detail::AllHosts } else { Detail::Nothing }))
}
