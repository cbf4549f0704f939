//! The admission plan: the ordered steps between a request's route and its backend.
//!
//! The table builds the plan of each rule once. A [`Run`] takes a request through it. Each step has one pure check,
//! which passes, ends the request with a local reply, or returns a [`Need`]. The proxy fulfils needs, and
//! `meshctl explain` lists the replies to which they can lead.

mod any_of;
mod check;
mod error_page;
mod exemption;
pub(crate) mod identity;
mod need;
mod order;
pub(crate) mod plain;
mod plan;
mod replies;
mod run;
#[cfg(test)]
mod tests;

pub(crate) use any_of::is_denied;
pub use any_of::method_of;
pub use check::check_unrouted;
pub use error_page::{ErrorResponse, Page};
pub use exemption::CHALLENGES;
pub(crate) use exemption::{ExemptionQuery, is_exempt, rewritten, why_not_exempt};
pub use identity::{Checkpoint, HeaderOwner};
pub use need::{Need, Outcome, Request};
pub(crate) use order::position;
pub use plan::GatewayPlan;
pub(crate) use plan::{Options, Plan};
pub use replies::{denied, invalid_certificate, missing_certificate, rule_reply};
pub use run::{Phase, Progress, Run};
