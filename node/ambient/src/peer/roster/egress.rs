//! What the roster does for the pods with an EgressPolicy: it keeps their DNS responses, and tells which rules are behind.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use meshgate_core::snapshot::Key;
use meshgate_core::table::EgressMode;

use super::{Entry, Roster, key, queue_of};
use crate::peer::connection::Helper;
use crate::protocol::{DesiredPod, State};

impl Roster {
    pub(super) fn maintain_lookups(&mut self, state: Option<&State>, reported: bool) {
        for (name, entry) in &mut self.pods {
            let now = self.report.pods.get(name);
            let desired = state.map_or(now.map(|now| &now.desired), |state| state.pods.get(name));
            entry.pod.lookups.set_recording(desired.is_some_and(|pod| pod.egress.is_some()));
            let now = now.filter(|now| reported && now.problem.is_none());
            let current = now.map(|now| (self.report.instance, now.listeners));
            if let Some((_, queue)) = entry.spare_queue.take_if(|(version, _)| current.is_some_and(|it| it != *version))
            {
                entry.pod.lookups.finish_queue(&queue);
            }
        }
        if let Some(state) = state.filter(|_| reported)
            && std::mem::take(&mut self.has_stale_journals)
        {
            self.lookups.remove_unless(|address| state.pods.values().any(|pod| pod.addresses.contains(&address)));
        }
    }

    pub(super) async fn fetch_spare_queues(&mut self) {
        for (name, entry) in &mut self.pods {
            let lacks_queue = entry.spare_queue.is_none() && entry.pod.lookups.is_recording();
            let Some(now) = self.report.pods.get(name).filter(|now| lacks_queue && now.problem.is_none()) else {
                continue;
            };
            match queue_of(&entry.pod, now).await {
                Ok(queue) => entry.spare_queue = queue.map(|it| ((self.report.instance, now.listeners), Arc::new(it))),
                Err(error) if error.kind() == io::ErrorKind::TimedOut => return,
                // The next update asks again.
                Err(_) => {}
            }
        }
    }

    /// Whether a passive process would lose DNS responses if it took over now.
    pub(super) fn lacks_spare_queues(&self, helper: &Helper) -> bool {
        let lacks_queue = |(name, entry): (&String, &Entry)| {
            let has_one = self.report.pods.get(name).is_some_and(|now| now.has_queue);
            has_one && entry.spare_queue.is_none() && entry.pod.lookups.is_recording()
        };
        match helper {
            Helper::Reported(_) => self.pods.iter().any(lacks_queue),
            Helper::Awaited | Helper::Unreachable(_) => self.lookups.has_journals(),
        }
    }

    /// Whether the helper ignores a pod's EgressPolicies.
    pub(super) fn has_dropped_egress(&self, name: &str, desired: &DesiredPod) -> bool {
        desired.egress.is_some() && !self.report.knows_egress && self.report.pods.contains_key(name)
    }

    /// The mode of each pod's EgressPolicies, by the helper's last report. A pod whose capture fails may lack the rules.
    pub(super) fn applied_egress(&self) -> HashMap<Key, EgressMode> {
        let captured = self.report.pods.iter().filter(|(_, now)| now.problem.is_none());
        captured.filter_map(|(name, now)| now.desired.egress.map(|mode| (key(name), mode))).collect()
    }
}
