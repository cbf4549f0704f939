//! `meshctl migrate ingress-nginx`: finds the controllers, generates the objects that replace them, and compiles their
//! Ingresses together with those objects. `meshctl migrate gateway-api` shares its flags, and is in [`gateway_api`].

mod arguments;
mod assess;
mod cluster;
mod controller;
mod gateway_api;
mod generate;
mod inputs;
mod inventory;
mod log_format;
mod network_policies;
mod print;
mod service;
mod stand_ins;

use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;

use self::cluster::Cluster;
use self::inputs::Inputs;
use self::inventory::Inventory;
use crate::analyze::FailOn;
use crate::failure::{Failure, Outcome};
use crate::flags::Global;
use crate::listing::Scope;
use crate::output::migrate::{Migration, Severity};
use crate::screen::{self, Screen, note};

/// Flags of `meshctl migrate`.
#[derive(clap::Args)]
pub struct Args {
    /// The move to prepare
    #[arg(value_enum, value_name = "MIGRATION")]
    migration: Kind,
    #[command(flatten)]
    scope: Scope,
    /// Look for the controller only in this namespace
    #[arg(long, value_name = "NAMESPACE")]
    controller_namespace: Option<String>,
    /// Read manifests instead of a cluster: a file, a folder at any depth, or - for standard input; may be repeated
    #[arg(short = 'f', long = "file", value_name = "PATH", conflicts_with_all = ["context", "kubeconfig"])]
    file: Vec<PathBuf>,
    /// Write the manifests to this file, or for gateway-api to this folder; with -, print them instead of the report
    #[arg(long, value_name = "PATH")]
    write: Option<PathBuf>,
    /// Also write copies of the controller's ConfigMaps and use those, so that ingress-nginx can be uninstalled
    #[arg(long)]
    copy_config_maps: bool,
    /// For gateway-api: keep the regex of a rewrite that replaces a prefix, so that its path still ignores case
    #[arg(long)]
    exact: bool,
    /// The lowest severity that results in exit code 1
    #[arg(long, value_name = "SEVERITY", value_enum, default_value_t = FailOn::Warning)]
    fail_on: FailOn,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Kind {
    /// From ingress-nginx to an IngressClass of meshgate
    IngressNginx,
    /// From Ingresses to Gateways, HTTPRoutes and RoutePolicies
    GatewayApi,
}

/// Prints the report, and writes the manifests if asked to.
pub async fn run(global: &Global, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    match args.migration {
        Kind::IngressNginx => from_ingress_nginx(global, screen, args).await,
        Kind::GatewayApi => gateway_api::run(global, screen, args).await,
    }
}

async fn from_ingress_nginx(global: &Global, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let namespace = args.scope.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    let home = args.controller_namespace.as_deref();
    let cluster = args.file.is_empty().then(|| Cluster::new(global, namespace.into_iter().chain(home)));
    let mut inventory = match &cluster {
        Some(cluster) => cluster.read().await?,
        None => Inventory::from_files(&args.file)?,
    };
    let controllers = controller::find(&inventory, home);
    if let Some(cluster) = &cluster {
        // The controller's ConfigMap names further ones, so this takes two rounds.
        for _ in 0..2 {
            let named = controllers.iter().flat_map(|controller| controller.config_maps(&inventory));
            let wanted = named.chain(inventory.referenced_config_maps()).collect();
            cluster.read_config_maps(wanted, &mut inventory).await?;
        }
    }
    if args.exact {
        return Err(Failure::Usage("only `migrate gateway-api` has --exact".to_owned()));
    }
    let options = generate::Options { namespace: &global.system_namespace, copy_config_maps: args.copy_config_maps };
    let report = assess::assess(&inventory, &controllers, &options, namespace)?;
    match args.write.as_deref() {
        Some(path) if path == Path::new("-") => {
            screen.write(&yaml(&report.manifests)?)?;
            note(&print::summary(&report));
            print::general_problems(&report).for_each(|line| note(&format!("  {line}")));
        }
        Some(path) if Inputs::find(&args.file).contains(path) => {
            return Err(Failure::Usage(format!("{} is an input; give --write another file", path.display())));
        }
        Some(path) => {
            let failed = |error| Failure::Local(io::Error::other(format!("cannot write {}: {error}", path.display())));
            std::fs::write(path, yaml(&report.manifests)?).map_err(failed)?;
            print::print(screen, &report)?;
            note(&format!("Wrote {0}. Review it, then run: kubectl apply -f {0}", path.display()));
        }
        None => {
            print::print(screen, &report)?;
            note("Add --write FILE to get the IngressClass and GatewayParameters that this report assumes.");
        }
    }
    Ok(Outcome::finding_if(fails(&report, args.fail_on)))
}

fn fails(report: &Migration, fail_on: FailOn) -> bool {
    let of_controllers = report.controllers.iter().flat_map(|controller| &controller.steps);
    let of_ingresses = report.ingresses.iter().flat_map(|ingress| &ingress.steps);
    report.steps.iter().chain(of_controllers).chain(of_ingresses).any(|step| match fail_on {
        FailOn::Warning => step.severity <= Severity::Warning,
        FailOn::Error => step.severity == Severity::Error,
        FailOn::Never => false,
    })
}

fn yaml(manifests: &[Value]) -> Result<String, Failure> {
    let documents: Result<Vec<_>, _> = manifests.iter().map(screen::yaml).collect();
    Ok(documents?.join("---\n"))
}
