//! Gets a pod into the tables of the other gateways before its containers start. See `docs/design/ambient-start.md`.

mod announcer;
mod checker;
mod client;
mod handler;
mod reporter;

pub(super) use client::Client;
pub(super) use handler::Handler;

use meshgate_identity::Workloads;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use tokio::sync::watch;

/// Runs a gateway's part until [`Phase::Cut`].
pub(super) async fn run(client: Client, workloads: Workloads, handover: Handover, drain: Drain) {
    let (sender, outcome) = watch::channel(reporter::Outcome::default());
    let (unconfirmed, to_announce) = watch::channel(None);
    tokio::select! {
        () = reporter::report(&client, &handover, unconfirmed, &sender) => {}
        () = announcer::run(&client, &handover, to_announce, &sender) => {}
        () = reporter::release(&client, &workloads, outcome) => {}
        () = checker::run(&client) => {}
        () = drain.reached(Phase::Cut) => {}
    }
}
