//! `meshctl analyze`: lists the findings of a running mesh or of a directory of manifests.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use meshgate_api::{Batch, Directory, SourceError};
use meshgate_core::compile::{Allocations, Compiled, Compiler, ObjectChange, Settings};
use meshgate_core::intent::{IngressClass, Meta, Object, ObjectKind, ObjectRef, Spec};
use meshgate_proto::admin::ListFindingsRequest;

use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::human;
use crate::kinds;
use crate::output::{Finding, Findings};
use crate::screen::Screen;
use crate::table::{Cell, Tint, plain};

/// Flags of `meshctl analyze`.
#[derive(clap::Args)]
pub struct Args {
    /// Show only findings in this namespace
    #[arg(short = 'n', long)]
    namespace: Option<String>,
    /// Show findings in all namespaces (the default)
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    all_namespaces: bool,
    /// Check a directory of manifests offline, without contacting a peer
    #[arg(short = 'f', long = "file", value_name = "DIR")]
    file: Option<PathBuf>,
    /// With -f: check the Ingresses of this class as if meshgate served it
    #[arg(long, value_name = "CLASS", requires = "file")]
    ingress_class: Option<String>,
}

/// Prints the findings, errors first. Any finding results in exit code 1.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let namespace = args.namespace.unwrap_or_default();
    let mut findings = match &args.file {
        Some(directory) => offline(directory, &namespace, args.ingress_class)?,
        None => live(mesh, namespace).await?,
    };
    sort(&mut findings);
    let found = Findings { findings };
    print(screen, &found)?;
    Ok(Outcome::finding_if(!found.findings.is_empty()))
}

/// Reads, translates and compiles the directory with the leader's code, and returns the findings.
fn offline(directory: &Path, namespace: &str, ingress_class: Option<String>) -> Result<Vec<Finding>, Failure> {
    let Manifests { source, batch, compiled, .. } = Manifests::read_with(directory, ingress_class)?;
    let mut findings: Vec<_> = compiled.findings.into_iter().flat_map(|(_, findings)| findings).collect();
    source.locate(&mut findings);
    findings.extend(batch.findings.iter().cloned());
    let wanted = findings.iter().filter(|finding| {
        namespace.is_empty() || finding.object.as_ref().is_some_and(|object| *object.namespace == *namespace)
    });
    Ok(wanted.map(Finding::from).collect())
}

/// A directory of manifests, compiled as the leader would compile it.
pub struct Manifests {
    source: Directory,
    batch: Batch,
    compiled: Compiled,
    /// Holds the resources that peers would receive.
    pub compiler: Compiler,
}

impl Manifests {
    /// Reads and compiles a directory.
    pub fn read(directory: &Path) -> Result<Self, Failure> {
        Manifests::read_with(directory, None)
    }

    /// Like [`Self::read`], but also serves the Ingresses of `ingress_class`.
    fn read_with(directory: &Path, ingress_class: Option<String>) -> Result<Self, Failure> {
        let unreadable = |error: SourceError| Failure::Local(std::io::Error::other(error));
        let mut source = Directory::open(directory).map_err(unreadable)?;
        let mut batch = source.read().map_err(unreadable)?;
        let settings = Settings::default();
        if let Some(name) = ingress_class {
            count_ingresses(&batch.changes, directory, &name)?;
            let [theirs, ours] = adopted(&settings, name);
            let is_there = batch.changes.iter().any(|(object, _)| *object == theirs.0);
            batch.changes.extend((!is_there).then_some(theirs).into_iter().chain([ours]));
        }
        let mut compiler = Compiler::new(settings, Allocations::new());
        let compiled = compiler.apply(std::mem::take(&mut batch.changes));
        Ok(Manifests { source, batch, compiled, compiler })
    }
}

/// Prints how many Ingresses have the class `name` or no class. Fails if there are none, because an empty report would
/// look like a clean one.
fn count_ingresses(objects: &[ObjectChange], directory: &Path, name: &str) -> Result<(), Failure> {
    let ingresses = objects.iter().filter_map(|(_, object)| match &object.as_ref()?.spec {
        Spec::Ingress(ingress) => Some(ingress.class.as_deref()),
        _ => None,
    });
    let (ours, others): (Vec<_>, Vec<_>) = ingresses.partition(|class| class.is_none_or(|class| class == name));
    if ours.is_empty() {
        let directory = directory.display();
        let there: BTreeSet<&str> = others.into_iter().flatten().collect();
        let there = match there.is_empty() {
            true => "or of any other class".to_owned(),
            false => format!("only of {}", there.into_iter().collect::<Vec<_>>().join(", ")),
        };
        return Err(Failure::Usage(format!("{directory} has no Ingress of class {name}, {there}")));
    }
    let (count, plural) = (ours.len(), if ours.len() == 1 { "" } else { "es" });
    eprintln!("{count} Ingress{plural} of class {name}.");
    Ok(())
}

/// Synthesizes the foreign IngressClass `name`, and a meshgate IngressClass that also serves it.
fn adopted(settings: &Settings, name: String) -> [ObjectChange; 2] {
    let class = |name: &str, controller: &str, also| {
        let object = ObjectRef::new(ObjectKind::IngressClass, "", name);
        let class = IngressClass { controller: controller.to_owned(), is_default: false, also, parameters: None };
        let spec = Spec::IngressClass(class);
        let meta = Meta { object: object.clone(), generation: 0, created: None, labels: BTreeMap::new() };
        (object, Some(Object { meta, spec }))
    };
    [class(&name, "", Vec::new()), class("meshgate-would-serve", &settings.ingress_controller, vec![name.clone()])]
}

/// Fetches the leader's findings.
async fn live(mesh: &Mesh, namespace: String) -> Result<Vec<Finding>, Failure> {
    let request = ListFindingsRequest { namespace };
    let answer = mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_findings(request.clone()).await).await?;
    Ok(answer.findings.into_iter().map(Finding::from).collect())
}

/// Errors first, then by object, then by field.
fn sort(findings: &mut [Finding]) {
    findings.sort_by(|a, b| {
        let key = |it: &Finding| (it.severity != "error", it.object.namespace.clone(), it.object.kind.clone());
        let rest = |it: &Finding| (it.object.name.clone(), it.field.clone(), it.code.clone());
        key(a).cmp(&key(b)).then_with(|| rest(a).cmp(&rest(b)))
    });
}

fn print(screen: &Screen, found: &Findings) -> Result<(), Failure> {
    let findings = &found.findings;
    match screen.format {
        Format::Json | Format::Yaml => screen.document(found),
        Format::Name => {
            let name = |it: &Finding| kinds::reference(&it.object.kind, &it.object.namespace, &it.object.name);
            screen.names(findings.iter().map(name))
        }
        Format::Table | Format::Wide if findings.is_empty() => {
            screen.lines(&[vec![Cell::new("No findings.", Tint::Good)]])
        }
        Format::Table | Format::Wide => {
            screen.lines(&findings.iter().map(line).collect::<Vec<_>>())?;
            let errors = findings.iter().filter(|finding| finding.severity == "error").count();
            let warnings = findings.len() - errors;
            eprintln!("{}, {}.", human::count(errors, "error"), human::count(warnings, "warning"));
            Ok(())
        }
    }
}

/// `Warning MG0102 HTTPRoute shop/all spec.rules[0]: shadowed by shop/cart rule 2 (routes.yaml:31)`
fn line(finding: &Finding) -> Vec<Cell> {
    let severity = match finding.severity.as_str() {
        "error" => Cell::new("Error", Tint::Bad),
        "warning" => Cell::new("Warning", Tint::Warn),
        other => plain(other),
    };
    let object = &finding.object;
    let name =
        if object.namespace.is_empty() { object.name.clone() } else { format!("{}/{}", object.namespace, object.name) };
    let field = finding.field.as_ref().map(|field| format!(" {field}")).unwrap_or_default();
    let mut line = vec![severity, plain(&finding.code), plain(&object.kind), plain(format!("{name}{field}:"))];
    line.push(plain(&finding.message));
    line.extend(finding.origin.as_ref().map(|origin| plain(format!("({origin})"))));
    line
}
