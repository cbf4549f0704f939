//! Repeats the dials that a pod refuses just after it has stopped being strict.
//!
//! Peers send plain text as soon as their table allows it, but the pod's rules refuse that until its helper replaces them.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::MeshMode;
use meshgate_core::table::Table;
use parking_lot::Mutex;

/// How long a pod's strict rules may outlast its mode.
const STRICT_RULES_LAG: Duration = Duration::from_secs(5);

const REDIAL_INTERVAL: Duration = Duration::from_millis(50);

/// The addresses of the pods that are leaving the strict mode, each with the time of that change.
#[derive(Default)]
pub(crate) struct LeavingPods(Mutex<HashMap<IpAddr, Instant>>);

impl LeavingPods {
    /// Records the change from one table to the next.
    pub(crate) fn update(&self, before: &Table, after: &Table) {
        let mut leaving = self.0.lock();
        for record in before.population().with_other_mode_in(&after.population()) {
            let Some(pod) = record.workload() else { continue };
            for &address in &pod.addresses {
                let is_present = after.workload(address).is_some_and(|(key, _)| key == record.key());
                if is_present && pod.mesh.mode == MeshMode::Strict {
                    leaving.insert(address, Instant::now());
                }
            }
        }
        let accepts_plain_text =
            |address| after.workload(address).is_some_and(|(_, pod)| pod.mesh.mode != MeshMode::Strict);
        leaving.retain(|address, since| since.elapsed() < STRICT_RULES_LAG && accepts_plain_text(*address));
    }

    /// Whether a pod at one of the addresses may still have strict rules.
    pub(crate) fn has_any(&self, addresses: impl IntoIterator<Item = IpAddr>) -> bool {
        let leaving = self.0.lock();
        let is_leaving =
            |address: IpAddr| leaving.get(&address).is_some_and(|since| since.elapsed() < STRICT_RULES_LAG);
        !leaving.is_empty() && addresses.into_iter().any(is_leaving)
    }

    /// Calls `dial` until its result cannot be due to outdated rules of the pod at `to`.
    pub(crate) async fn redial<T, F>(&self, to: IpAddr, dial: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        loop {
            let refusal = match dial().await {
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && self.has_any([to]) => error,
                result => return result,
            };
            tokio::time::sleep(REDIAL_INTERVAL).await;
            // The pod may be strict again, or gone.
            if !self.has_any([to]) {
                return Err(refusal);
            }
        }
    }
}
