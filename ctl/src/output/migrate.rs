//! The output document of `migrate`.

use meshgate_api::translation::UNKNOWN_TO_NGINX;
use meshgate_core::compile::codes::SETTING_NOT_NEEDED;
use meshgate_core::{intent, object};
use serde::Serialize;
use serde_json::Value;

use super::some;

/// What a move from ingress-nginx takes.
#[derive(Debug, Serialize)]
pub struct Migration {
    /// The number of Ingresses with each verdict.
    pub summary: Counts,
    /// What concerns the input as a whole.
    pub steps: Vec<Step>,
    /// The controllers that were found.
    pub controllers: Vec<ControllerReport>,
    /// Their Ingresses, those that need the most work first.
    pub ingresses: Vec<IngressReport>,
    /// The objects that reproduce the controllers.
    pub manifests: Vec<Value>,
}

/// The number of Ingresses with each verdict.
#[derive(Debug, Serialize)]
pub struct Counts {
    /// All Ingresses in the report.
    pub ingresses: usize,
    /// Those that are [`Verdict::Ready`].
    pub ready: usize,
    /// Those that are [`Verdict::Differs`].
    pub differs: usize,
    /// Those that are [`Verdict::Blocked`].
    pub blocked: usize,
    /// Ingresses that are left out, because neither ingress-nginx nor the new classes serve them.
    pub other: usize,
}

/// One ingress-nginx controller.
#[derive(Debug, Serialize)]
pub struct ControllerReport {
    /// Such as `Deployment ingress-nginx/controller`; `null` if none was found and a default installation is assumed.
    pub workload: Option<String>,
    /// The classes that it serves.
    pub classes: Vec<String>,
    /// Its ConfigMap, as `namespace/name`.
    pub config_map: Option<String>,
    /// Its Service, as `namespace/name`.
    pub service: Option<String>,
    /// The IngressClass that replaces it.
    pub new_class: String,
    /// What to do about its flags, ConfigMaps and Service.
    pub steps: Vec<Step>,
}

/// One Ingress.
#[derive(Debug, Serialize)]
pub struct IngressReport {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The IngressClass that would serve it.
    pub new_class: String,
    /// Follows from the most severe step.
    pub verdict: Verdict,
    /// What to do before its traffic moves.
    pub steps: Vec<Step>,
}

/// Whether an Ingress can move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// It has an error.
    Blocked,
    /// It has a warning.
    Differs,
    /// It can move as it is.
    Ready,
}

/// How much a step matters, the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Something would not be served, or would be served to more clients than now.
    Error,
    /// Something would behave differently.
    Warning,
    /// Advice that does not change the exit code.
    Note,
}

/// A problem, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Step {
    /// How much it matters.
    pub severity: Severity,
    /// The code, if the step is a finding.
    pub code: Option<String>,
    /// The flag, field or other object that it is about.
    pub subject: Option<String>,
    /// The problem and its remedy.
    pub message: String,
    /// `file:line`.
    pub origin: Option<String>,
}

impl Step {
    /// A step that is not a finding. `subject` may be empty.
    pub fn new(severity: Severity, subject: impl Into<String>, message: impl Into<String>) -> Self {
        Step { severity, code: None, subject: some(subject.into()), message: message.into(), origin: None }
    }

    /// A finding as a step of `owner`. The subject names the finding's object if that is another one.
    pub fn of(finding: &object::Finding, owner: Option<&object::ObjectRef>) -> Self {
        let severity = match finding.severity {
            intent::Severity::Error => Severity::Error,
            intent::Severity::Warning if finding.code == SETTING_NOT_NEEDED.id => Severity::Note,
            intent::Severity::Warning if finding.message.ends_with(UNKNOWN_TO_NGINX) => Severity::Note,
            intent::Severity::Warning => Severity::Warning,
        };
        let other = finding.object.as_ref().filter(|object| Some(*object) != owner);
        let subject = format!("{} {}", other.map(ToString::to_string).unwrap_or_default(), finding.field);
        let step = Step::new(severity, subject.trim(), &finding.message);
        Step { code: Some(finding.code.to_owned()), origin: some(finding.origin.clone()), ..step }
    }
}
