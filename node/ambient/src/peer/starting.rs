//! Pods that run before the table has them at their addresses.
//!
//! Such a pod is served provisionally: it has no identity, so it reaches only what is outside the mesh.

use std::sync::Arc;

use meshgate_core::table::Table;

use crate::protocol::{DesiredPod, Report, State, pod_name};

/// Adds the starting pods that the table's `state` lacks, or has at the addresses of an earlier sandbox.
pub(super) fn with_starting_pods(mut state: Arc<State>, report: &Report) -> Arc<State> {
    for (name, sandbox) in report.sandboxes.iter().flatten() {
        let known = state.pods.get(name);
        let is_placed = known.is_some_and(|pod| pod.addresses.iter().any(|it| sandbox.all_addresses.contains(it)));
        if sandbox.starting.is_some() && !is_placed {
            let pod = DesiredPod {
                addresses: sandbox.addresses.clone(),
                rules: sandbox.starting.clone(),
                provisional: true,
                egress: state.starting_egress(name),
                ..known.cloned().unwrap_or_default()
            };
            Arc::make_mut(&mut state).pods.insert(name.clone(), pod);
        }
    }
    state
}

/// Whether the table now has a pod that is provisional in `state`.
pub(super) fn has_arrived(state: &State, table: &Table) -> bool {
    state.pods.iter().filter(|(_, pod)| pod.provisional).any(|(name, pod)| {
        let mut owners = pod.addresses.iter().filter_map(|address| table.workload(*address));
        owners.any(|(key, _)| pod_name(&key.namespace, &key.name) == *name)
    })
}
