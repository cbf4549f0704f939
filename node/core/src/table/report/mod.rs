//! Describes the table to people: `meshctl explain`, `meshctl routes` and the dashboard. No request uses this code.

mod explain;
mod forecast;
mod inventory;
mod lines;
mod needs;
mod policy_report;

pub use explain::{MatchOutcome, RouteExplanation, Sender};
pub use forecast::{Forecast, PossibleReply, Reply};
pub use inventory::{CertificateUse, ServingEndpoint};
pub use policy_report::{PolicyLine, PolicyReport};
