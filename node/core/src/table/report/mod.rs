//! Describes the table to people: `meshctl explain`, `diff` and `routes`, and the dashboard. No request uses this code.

mod absent_headers;
mod backend_paths;
mod conflicting_rules;
mod denied_requests;
mod egress;
mod exempt_requests;
mod explain;
mod forecast;
mod https_redirects;
mod ineffective_policies;
mod inventory;
mod lines;
mod needs;
mod policy_effects;
mod policy_report;
mod rewritten_paths;
mod sending_node;
mod served;
mod standbys;
mod targets;
mod trace;
mod trace_headers;
mod unprotected;
mod unverified_headers;

pub use backend_paths::BackendPath;
pub use egress::{EgressReport, EgressRuleLine};
pub use explain::{MatchOutcome, RouteExplanation, Sender};
pub use forecast::{Forecast, PossibleReply, Reply};
pub use inventory::{CertificateUse, ServingEndpoint};
pub use policy_report::{PolicyLine, PolicyReport};
pub use served::ServedMatch;
pub use targets::{DetailedExplanation, RewrittenRequest};
pub use trace::{Branch, Guards, Trace};
pub(crate) use unprotected::BypassKind;
