//! `meshctl migrate gateway-api`: turns Ingresses into objects of the Gateway API, one host at a time.
//!
//! It converts the compiled rules and not the annotations, so the defaults of the class and the canaries are already
//! applied. Whatever it does not recognize keeps the host an Ingress.

mod auth_service;
mod class_settings;
mod compare;
mod defaults;
mod drafts;
mod earlier;
mod files;
mod filters;
mod gateway;
mod headers;
mod host;
mod hosts;
mod layout;
mod locations;
mod objects;
mod obstacle;
mod paths;
mod plan;
mod policy;
mod report;
mod routes;
mod rule;
mod source;
mod statements;
mod verify;

use std::path::Path;

use self::plan::Plan;
use self::source::{RewriteStyle, Source};
use super::Args;
use super::cluster::Cluster;
use super::controller;
use super::inventory::Inventory;
use crate::analyze::FailOn;
use crate::failure::{Failure, Outcome};
use crate::flags::{Format, Global};
use crate::human;
use crate::output::conversion::Conversion;
use crate::output::migrate::Severity;
use crate::screen::{Screen, note};

/// The kinds that are read besides those of `migrate ingress-nginx`: what applies to Ingresses, and what has names that
/// the output must not take.
const KINDS: [(&str, &str); 8] = [
    ("GatewayParameters", "gatewayparameters.meshgate.dev"),
    ("RoutePolicy", "routepolicies.meshgate.dev"),
    ("AuthorizationPolicy", "authorizationpolicies.meshgate.dev"),
    ("BackendTLSPolicy", "backendtlspolicies.gateway.networking.k8s.io"),
    ("GatewayClass", "gatewayclasses.gateway.networking.k8s.io"),
    ("Gateway", "gateways.gateway.networking.k8s.io"),
    ("ListenerSet", "listenersets.gateway.networking.k8s.io"),
    ("HTTPRoute", "httproutes.gateway.networking.k8s.io"),
];

/// Prints the report, and writes the manifests if asked to.
pub async fn run(global: &Global, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    if args.copy_config_maps || screen.format == Format::Markdown {
        return Err(Failure::Usage("only `migrate ingress-nginx` has --copy-config-maps and -o markdown".to_owned()));
    }
    let only = args.scope.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    let inventory = read(global, &args).await?;
    let controllers = controller::find(&inventory, args.controller_namespace.as_deref());
    let mut source = Source::new(&inventory, controllers, &global.system_namespace)?;
    if args.exact {
        source.rewrites = RewriteStyle::Regex;
    }
    let report = convert(&source, &global.system_namespace, only);
    // An empty report would look like a clean one.
    if report.hosts.is_empty() && report.steps.iter().all(|step| step.severity == Severity::Note) {
        let problem = "no Ingress that was read has a class of meshgate or of ingress-nginx; with -f, include the \
                       IngressClass and its parameters";
        return Err(Failure::Usage(problem.to_owned()));
    }
    match args.write.as_deref() {
        Some(path) if path == Path::new("-") => {
            screen.write(&layout::yaml(&report.manifests)?)?;
            report::print_aside(&report);
        }
        Some(folder) => {
            let files = files::write(folder, &report.manifests, &args.file)?;
            report::print(screen, &report)?;
            note(&format!("Wrote {} to {}. Nothing was applied.", human::count(files.len(), "file"), folder.display()));
            for path in files::outdated(folder, &files).iter().filter(|_| only.is_none()) {
                let advice =
                    "Its routes lack any restriction that was added since; check it before you apply the folder";
                note(&format!("Warning: {} is from an earlier run. {advice}.", path.display()));
            }
        }
        None => {
            report::print(screen, &report)?;
            note("Add --write FOLDER to get the manifests.");
        }
    }
    Ok(Outcome::finding_if(fails(&report, args.fail_on)))
}

async fn read(global: &Global, args: &Args) -> Result<Inventory, Failure> {
    if !args.file.is_empty() {
        return Inventory::from_files(&args.file);
    }
    let home = args.controller_namespace.as_deref();
    let namespaces = args.scope.namespace.as_deref().into_iter().chain(home).filter(|namespace| !namespace.is_empty());
    let cluster = Cluster::new(global, namespaces);
    let mut inventory = cluster.read().await?;
    cluster.read_kinds(&KINDS, &mut inventory).await?;
    let controllers = controller::find(&inventory, home);
    // A controller's ConfigMap names further ones, so this takes two rounds.
    for _ in 0..2 {
        let named = controllers.iter().flat_map(|controller| controller.config_maps(&inventory));
        let wanted = named.chain(inventory.referenced_config_maps()).collect();
        cluster.read_config_maps(wanted, &mut inventory).await?;
    }
    Ok(inventory)
}

/// Converts all hosts, and takes back those whose objects fail a check until none does.
fn convert(source: &Source<'_>, home: &str, only: Option<&str>) -> Conversion {
    let mut plan = Plan::new(source, home);
    loop {
        let output = plan.objects();
        let mut rejected = earlier::clashes(source.inventory, &output);
        if rejected.is_empty() {
            rejected = verify::rejected(&plan, &output);
        }
        if rejected.is_empty() {
            let comparison = compare::compare(&plan, &output);
            if comparison.opened.is_empty() {
                return report::build(&plan, &output, comparison, only);
            }
            rejected = comparison.opened;
        }
        plan.keep(rejected);
    }
}

/// A host that stays counts as an error, and one that differs as a warning.
fn fails(report: &Conversion, fail_on: FailOn) -> bool {
    let has = |severity| report.steps.iter().any(|step| step.severity == severity);
    let has_error = report.summary.stays > 0 || has(Severity::Error);
    match fail_on {
        FailOn::Warning => {
            has_error
                || report.summary.differs > 0
                || report.diff.changes.iter().any(|it| !it.common)
                || has(Severity::Warning)
        }
        FailOn::Error => has_error,
        FailOn::Never => false,
    }
}
