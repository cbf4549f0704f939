//! What a new leader waits for before it publishes.

use std::time::{Duration, Instant};

use meshgate_api::manifests::Batch;
use meshgate_core::object::{ObjectKind, Spec};

use crate::ReconcileConfig;
use crate::elect::Term;
use crate::source::{ObjectSource, SourceConfig};

/// How long a new leader waits for its own replica to have what others announce.
pub(super) const CATCH_UP: Duration = Duration::from_secs(1);

/// How much longer it waits if that state may have enrolled namespaces that the source has not recorded yet.
const CATCH_UP_FOR_ENROLLMENT: Duration = Duration::from_secs(30);

/// How much longer it waits if that state may have key sets, whose providers may be down.
const CATCH_UP_FOR_KEY_SETS: Duration = Duration::from_secs(10);

/// How long a new leader waits for the list of Nodes.
const NODES_TIMEOUT: Duration = Duration::from_secs(30);

/// Poll interval during those waits.
const CATCH_UP_POLL: Duration = Duration::from_millis(5);

/// Waits for what the first `batch` of a term needs besides the source.
pub(super) fn wait_for_inputs(config: &ReconcileConfig, term: &Term, source: &dyn ObjectSource, batch: &Batch) {
    if !source.foreign_policies().is_empty() {
        catch_up(config, term, CATCH_UP_FOR_ENROLLMENT);
    } else if batch.changes.iter().any(|(object, _)| object.kind == ObjectKind::RoutePolicy) {
        catch_up(config, term, CATCH_UP_FOR_KEY_SETS);
    }
    wait_for_nodes(config, term, batch);
}

/// Waits until the local replica has the newest head that live peers announce, because address allocations and
/// generations continue from it. The wait is bounded, because announcements are unverified and may be false.
pub(super) fn catch_up(config: &ReconcileConfig, term: &Term, within: Duration) {
    wait_while(term, within, || config.replica.head() < config.replica.newest());
}

/// Waits for the Nodes if the source has a node selector. A leader without a snapshot would otherwise empty every set.
fn wait_for_nodes(config: &ReconcileConfig, term: &Term, batch: &Batch) {
    let mut objects = batch.changes.iter().filter_map(|(_, object)| object.as_ref());
    if let SourceConfig::Kubernetes(source) = &config.source
        && objects.any(|it| matches!(&it.spec, Spec::GatewayParameters(spec) if spec.node_selector.is_some()))
    {
        wait_while(term, NODES_TIMEOUT, || source.view().nodes().is_none());
    }
}

fn wait_while(term: &Term, within: Duration, is_waiting: impl Fn() -> bool) {
    let give_up = Instant::now() + within;
    while is_waiting() && term.holds() && Instant::now() < give_up {
        std::thread::sleep(CATCH_UP_POLL);
    }
}
