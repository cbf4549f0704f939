//! `meshctl policies`: lists the policies of every kind, and whether they are in effect.

use meshgate_proto::admin::{ListPoliciesRequest, PolicyInfo};
use serde::Serialize;

use crate::analyze::file_errors::is_file_error;
use crate::analyze::finding_text;
use crate::analyze::not_in_effect::{Checked, Subject, leader_findings};
use crate::connect::Mesh;
use crate::describe::client;
use crate::failure::{Failure, Outcome};
use crate::kinds;
use crate::listing::{self, Listing, Row, Scope, View, Watch};
use crate::output::Finding;
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, plain};

/// The state of an object that has an error.
pub const REJECTED: &str = "rejected";

/// Without `-o wide`, a row lists this many targets and effects.
const MAX_ITEMS: usize = 3;

const AFTER_HELP: &str = "\
An inactive policy is valid, but applies to nothing. A rejected one has an error, and the exit
code is then 1. PODS counts the pods that a selector matches.";

/// Flags of `meshctl policies`.
#[derive(clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct Args {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    watch: Watch,
}

/// The document of `meshctl policies`.
#[derive(PartialEq, Serialize)]
pub struct Policies {
    policies: Vec<Policy>,
}

/// `PolicyInfo` describes the fields.
#[derive(PartialEq, Serialize)]
struct Policy {
    kind: String,
    namespace: String,
    name: String,
    targets: Vec<String>,
    effects: Vec<String>,
    state: String,
    reason: Option<String>,
    pods: Option<u32>,
    findings: Vec<Finding>,
}

impl From<Vec<PolicyInfo>> for Policies {
    fn from(policies: Vec<PolicyInfo>) -> Self {
        let convert = |policy: PolicyInfo| Policy {
            kind: policy.kind,
            namespace: policy.namespace,
            name: policy.name,
            targets: policy.targets,
            effects: policy.effects,
            state: policy.state,
            reason: (!policy.reason.is_empty()).then_some(policy.reason),
            pods: policy.pods,
            findings: policy.findings.into_iter().map(Finding::from).collect(),
        };
        Self { policies: policies.into_iter().map(convert).collect() }
    }
}

/// Prints the policies. It is a finding if one is rejected.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    let mut request = ListPoliciesRequest::default();
    request.namespace = args.scope.namespace.unwrap_or_default();
    let fetch = async || {
        let response = client::call(mesh, async |mut peer| peer.list_policies(request.clone()).await).await?;
        Ok(Checked::new(Policies::from(response.policies), Subject::Files, leader_findings(mesh).await))
    };
    listing::show(screen, args.watch, fetch).await
}

impl Listing for Policies {
    fn view(&self, screen: &Screen) -> View {
        let mut view = View { table: Table::new(&["POLICY", "STATE", "TARGETS", "PODS", "EFFECT"]), ..View::default() };
        view.table.protect_first_column();
        if self.policies.iter().all(|policy| policy.pods.is_none()) {
            view.table.hide(&["PODS"]);
        }
        let list = |items: &[String], separator: &str| {
            if screen.is_wide() || items.len() <= MAX_ITEMS {
                return plain(items.join(separator));
            }
            plain(format!("{} and {} more", items[..MAX_ITEMS].join(separator), items.len() - MAX_ITEMS))
        };
        for policy in &self.policies {
            let name = kinds::reference(&policy.kind, &policy.namespace, &policy.name);
            let cells = vec![
                plain(&name),
                state_cell(&policy.state),
                list(&policy.targets, ", "),
                plain(policy.pods.map(|pods| pods.to_string()).unwrap_or_default()),
                list(&policy.effects, "; "),
            ];
            // A file's error is printed once, not for each of its policies.
            let own = policy.findings.iter().filter(|it| it.origin.is_none() || !is_file_error(it));
            view.notes.extend(own.map(|finding| format!("{name}: {}", finding_text(finding))));
            if !repeats_finding(policy.reason.as_deref(), &policy.findings) {
                view.notes.extend(policy.reason.iter().map(|reason| format!("{name}: {}", kinds::respell(reason))));
            }
            view.rows.push(Row::new(name.clone(), name, cells));
        }
        if view.rows.is_empty() {
            view.notes.push("No policies.".to_owned());
        }
        view
    }

    fn outcome(&self) -> Outcome {
        Outcome::finding_if(self.policies.iter().any(|policy| policy.state == REJECTED))
    }
}

/// Whether a reason says what one of the findings says.
pub fn repeats_finding(reason: Option<&str>, findings: &[Finding]) -> bool {
    reason.is_some_and(|reason| findings.iter().any(|finding| reason.contains(&finding.message)))
}

/// The state of an object, in its color.
pub fn state_cell(state: &str) -> Cell {
    let tint = match state {
        "active" => Tint::Good,
        REJECTED => Tint::Bad,
        _ => Tint::Warn,
    };
    Cell::new(state, tint)
}
