//! `meshctl analyze`: lists the findings of a running mesh or of manifests in files.

pub mod file_errors;
pub mod grouped;
pub mod not_in_effect;

use std::collections::BTreeSet;
use std::path::PathBuf;

use meshgate_api::manifests::Summary;
use meshgate_api::translation::code;
use meshgate_core::compile::codes::{AUTHORIZATION_UNUSED, CLASS_NOT_FOUND, NO_INGRESS_CLASS, NO_NODE_SELECTED};
use meshgate_proto::admin::ListFindingsRequest;
use meshgate_wire::causes::EFFECT;

use self::file_errors::{is_file_error, once_per_file};
use self::grouped::{Group, grouped};
use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::describe::client;
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::human;
use crate::kinds;
use crate::listing::{self, Listing, Row, Scope, View, Watch};
use crate::manifests::Manifests;
use crate::output::{Finding, Findings};
use crate::screen::{Screen, note};
use crate::table::{Cell, Table, Tint, plain};

/// Flags of `meshctl analyze`.
#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    scope: Scope,
    /// Check manifests offline: a file, a folder at any depth, or - for standard input; may be repeated
    #[arg(short = 'f', long = "file", value_name = "PATH", conflicts_with = "watch")]
    file: Vec<PathBuf>,
    /// With -f: check the Ingresses of this class as if meshgate served it
    #[arg(long, value_name = "CLASS", requires = "file")]
    ingress_class: Option<String>,
    /// The lowest severity that results in exit code 1; MG0032 (no endpoints) never does, nor MG0356 (no pods) with -f
    #[arg(long, value_name = "SEVERITY", value_enum, default_value_t = FailOn::Warning)]
    fail_on: FailOn,
    /// Leave out the warnings with this code, such as MG0375 for a route that is meant to be public; may be repeated
    #[arg(long, value_name = "CODE")]
    ignore: Vec<String>,
    #[command(flatten)]
    watch: Watch,
}

/// How long other subcommands wait for the leader's findings.
const LEADER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// The lowest severity that results in exit code 1.
#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
pub enum FailOn {
    Warning,
    Error,
    Never,
}

/// The document of `-o json` and `-o yaml`.
#[derive(PartialEq, serde::Serialize)]
struct Report {
    #[serde(flatten)]
    found: Findings,
    /// What `-f` read.
    #[serde(skip_serializing_if = "Option::is_none")]
    read: Option<Summary>,
    #[serde(skip)]
    fail_on: FailOn,
    /// Says that `-n` may be misspelt.
    #[serde(skip)]
    namespace_note: Option<String>,
}

/// Prints the findings, errors first.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    listing::show(screen, args.watch, async || report(mesh, &args, screen.format).await).await
}

async fn report(mesh: &Mesh, args: &Args, format: Format) -> Result<Report, Failure> {
    let mut known = None;
    let mut namespace_note = None;
    let (mut findings, read) = if args.file.is_empty() {
        (live(mesh).await?, None)
    } else {
        let Manifests { findings, summary, namespaces, .. } = Manifests::read(&args.file, args.ingress_class.clone())?;
        known = Some(namespaces);
        (findings, Some(summary))
    };
    if let Some(namespace) = args.scope.namespace.as_ref().filter(|namespace| !namespace.is_empty()) {
        findings.retain(|finding| concerns(finding, namespace));
        if findings.iter().all(|finding| finding.object.namespace != *namespace) {
            let known = if args.file.is_empty() { live_namespaces(mesh).await } else { known };
            namespace_note = match known {
                Some(known) if known.contains(namespace) => None,
                Some(_) => Some(format!("No object is known in the namespace {namespace}; check its spelling.")),
                None => Some(format!("This peer cannot tell whether the namespace {namespace} exists.")),
            };
        }
    }
    findings.retain(|it| it.severity == "error" || !args.ignore.iter().any(|code| code.eq_ignore_ascii_case(&it.code)));
    sort(&mut findings);
    if format != Format::Name {
        findings = once_per_file(&findings);
    }
    Ok(Report { found: Findings { findings }, read, fail_on: args.fail_on, namespace_note })
}

/// The namespaces that the leader knows; `None` if it or the peer cannot list objects.
async fn live_namespaces(mesh: &Mesh) -> Option<BTreeSet<String>> {
    let references = client::references(mesh, "Namespace", "").await.ok()?;
    Some(references.iter().map(|it| kinds::name_of(it).to_owned()).collect())
}

/// Whether a finding may be about a namespace. An error without an object, of a file, or in a misspelt field near the
/// top, may be about any.
fn concerns(finding: &Finding, namespace: &str) -> bool {
    let (object, field) = (&finding.object, finding.field.as_deref().unwrap_or_default());
    object.namespace == namespace
        || is_file_error(finding)
        || (object.kind == "Namespace" && object.name == namespace)
        || (finding.code == code::UNKNOWN_FIELD
            && !field.starts_with("spec.")
            && !field.contains('[')
            && finding.severity == "error")
        || finding.code == code::OTHER_CONTROLLER
}

/// Fetches the leader's findings.
async fn live(mesh: &Mesh) -> Result<Vec<Finding>, Failure> {
    let request = ListFindingsRequest::default();
    let answer = mesh.call(RESPONSE_TIMEOUT, async |mut peer| peer.list_findings(request.clone()).await).await?;
    Ok(answer.findings.into_iter().map(Finding::from).collect())
}

/// Prints to stderr the findings that make an answer about `manifests` incomplete or unexpected.
pub fn print_caveats(manifests: &Manifests) {
    let codes = [
        code::UNKNOWN_KIND,
        code::DENIES,
        code::UNKNOWN_FIELD,
        code::UNPROTECTED,
        code::OTHER_CONTROLLER,
        code::PORT_NAME,
        CLASS_NOT_FOUND.id,
        NO_INGRESS_CLASS.id,
    ];
    let matters = |finding: &&Finding| codes.contains(&finding.code.as_str()) || manifests.unread.contains(finding);
    manifests.findings.iter().filter(matters).for_each(print_to_stderr);
}

/// The leader's findings, as `explain` uses them.
pub struct LiveCaveats(Vec<Finding>);

impl LiveCaveats {
    /// Asks the leader. Peers serve without one, so it is no error if none responds.
    pub async fn fetch(mesh: &Mesh) -> Self {
        Self(not_in_effect::leader_findings(mesh).await.unwrap_or_default())
    }

    /// All of the leader's findings.
    pub fn findings(&self) -> &[Finding] {
        &self.0
    }

    /// The Gateways and classes that no node serves.
    pub fn unserved(&self) -> Vec<String> {
        self.0.iter().filter(|finding| finding.code == NO_NODE_SELECTED.id).map(object).collect()
    }

    /// Prints to stderr those about what the leader could not read, and about Gateways that no node serves.
    pub fn print(&self) {
        // The codes below MG0020 are those of reading.
        let is_unread = |finding: &Finding| {
            let in_file = finding.origin.is_some() && finding.code.as_str() < code::CERTIFICATE;
            finding.severity == "error" && (in_file || finding.object.kind.is_empty())
        };
        once_per_file(&self.0)
            .iter()
            .filter(|it| is_unread(it) || it.code == NO_NODE_SELECTED.id)
            .for_each(print_to_stderr);
    }
}

fn print_to_stderr(finding: &Finding) {
    note(&sentence(finding));
}

/// A finding as one line without color.
pub fn sentence(finding: &Finding) -> String {
    Vec::from_iter(line(finding).iter().map(|cell| cell.paint(false))).join(" ")
}

/// Errors first, then by object, then by field.
fn sort(findings: &mut [Finding]) {
    findings.sort_by(|a, b| {
        let key = |it: &Finding| (it.severity != "error", it.object.namespace.clone(), it.object.kind.clone());
        let rest = |it: &Finding| (it.object.name.clone(), it.field.clone(), it.code.clone());
        key(a).cmp(&key(b)).then_with(|| rest(a).cmp(&rest(b)))
    });
}

impl Listing for Report {
    fn view(&self, screen: &Screen) -> View {
        let findings = &self.found.findings;
        let groups = grouped(findings);
        let mut view = View { table: Table::text(), rows: groups.iter().flat_map(rows).collect(), notes: Vec::new() };
        if screen.format == Format::Name {
            view.notes.extend(findings.iter().filter(|finding| finding.object.kind.is_empty()).map(sentence));
        } else if findings.is_empty() {
            view.rows.push(Row { cells: vec![Cell::new("No findings.", Tint::Good)], ..Row::default() });
        } else {
            let errors = groups.iter().filter(|group| group.has_error()).count();
            let warnings = groups.len() - errors;
            view.notes.push(format!("{}, {}.", human::count(errors, "error"), human::count(warnings, "warning")));
        }
        view.notes.extend(self.namespace_note.clone());
        view
    }

    fn outcome(&self) -> Outcome {
        Outcome::finding_if(self.found.findings.iter().any(|finding| match self.fail_on {
            // On a cluster, Kubernetes creates the endpoints and pods that the files lack.
            FailOn::Warning if finding.code == AUTHORIZATION_UNUSED.id => self.read.is_none(),
            FailOn::Warning => finding.code != code::NO_ENDPOINTS,
            FailOn::Error => finding.severity == "error",
            FailOn::Never => false,
        }))
    }
}

/// The line of a cause, and an indented one for each of its effects.
fn rows(group: &Group<'_>) -> Vec<Row> {
    let row = |finding: &Finding, cells| Row::new(object(finding), sentence(finding), cells);
    let effects = group.effects.iter().map(|effect| {
        let mut cells = line(effect);
        cells[0] = plain(format!("{EFFECT} {}", effect.severity));
        row(effect, cells)
    });
    std::iter::once(row(group.cause, line(group.cause))).chain(effects).collect()
}

/// The reference to a finding's object; empty if it has none.
pub fn object(Finding { object, .. }: &Finding) -> String {
    if object.kind.is_empty() { String::new() } else { kinds::reference(&object.kind, &object.namespace, &object.name) }
}

/// `Warning MG0102 httproute/shop/all spec.rules[0]: httproute/shop/cart has the same match (routes.yaml:31)`
fn line(finding: &Finding) -> Vec<Cell> {
    let severity = match finding.severity.as_str() {
        "error" => Cell::new("Error", Tint::Bad),
        "warning" => Cell::new("Warning", Tint::Warn),
        other => plain(other),
    };
    vec![severity, plain(statement(finding, &object(finding)))]
}

/// A finding without its object.
pub fn finding_text(finding: &Finding) -> String {
    format!("{} {}", finding.severity, statement(finding, ""))
}

/// A finding without its severity. `object` may be empty.
pub fn statement(finding: &Finding, object: &str) -> String {
    let parts = [finding.code.as_str(), object, finding.field.as_deref().unwrap_or_default()];
    let subject = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" ");
    let colon = if finding.object.kind.is_empty() && finding.field.is_none() { "" } else { ":" };
    let origin = finding.origin.as_ref().map(|origin| format!(" ({origin})")).unwrap_or_default();
    format!("{subject}{colon} {}{origin}", kinds::respell(&finding.message))
}
