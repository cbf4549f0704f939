//! Tracks the listed namespaces in which the API server denies access.
//!
//! A namespace that has a denial when the first batch is taken is *unread*. Its objects stay in the queue until all of
//! its kinds can be read, and the other namespaces are published without it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_api::manifests::Batch;
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};

use super::{Cache, CacheState};
use crate::kubernetes::watch_scope::Collection;
use crate::last_good::parameters_of_class;
use crate::references::TARGETS;
use crate::status_store::SOURCE_UNREADABLE;

/// How long a denial must last before a new leader goes on. An authorizer can fail briefly, and Helm replaces roles.
const LASTING_AFTER: Duration = Duration::from_secs(5);

/// The state of a collection that the API server denies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Denial {
    /// It was first denied at this time.
    Recent(Instant),
    /// It was still denied after [`LASTING_AFTER`].
    Lasting,
    /// Its namespace is deleted, so it is known to be empty.
    Deleted,
}

impl Cache {
    /// Takes the first batch of a term, without the unread namespaces. `knows_mesh_routes` says whether the caller can
    /// close their mesh routes.
    ///
    /// # Errors
    /// Leaving out a namespace could lift a restriction. The message is meant for operators.
    pub(in crate::kubernetes) fn take_first(&self, session: u64, knows_mesh_routes: bool) -> Result<Batch, String> {
        let mut state = self.lock();
        if state.session != session {
            return Ok(Batch::default());
        }
        if !state.taken {
            let unread = state.denied_namespaces();
            for namespace in &unread {
                let reason = match state.class_with_parameters_in(namespace) {
                    Some(class) => format!("it has parameters of {class}"),
                    None if knows_mesh_routes => continue,
                    None => "no earlier configuration shows which of its Services are restricted".to_owned(),
                };
                return Err(format!(
                    "{}. The leader waits for it, because {reason}",
                    state.describe_denials(namespace)
                ));
            }
            state.set_unread(unread);
        }
        Ok(state.take())
    }

    /// Whether the batches so far have left out a namespace. Nothing counts as read once `session` has ended.
    pub(in crate::kubernetes) fn is_unread(&self, session: u64, namespace: &str) -> bool {
        let state = self.lock();
        state.session != session || state.unread.contains(namespace)
    }
}

impl CacheState {
    /// Records that the API server denies a collection of one namespace. The next complete list ends that.
    pub(in crate::kubernetes) fn mark_denied(&mut self, collection: &Collection) {
        self.denied.entry(collection.clone()).or_insert_with(|| Denial::Recent(Instant::now()));
        self.set_read_error(collection, None);
    }

    /// Records that a denied collection's namespace exists, so a permission is missing.
    pub(in crate::kubernetes) fn mark_permission_missing(&mut self, collection: &Collection) {
        let Some(denial) = self.denied.get_mut(collection) else { return };
        match *denial {
            Denial::Deleted => *denial = Denial::Recent(Instant::now()),
            Denial::Recent(since) if since.elapsed() >= LASTING_AFTER => {
                *denial = Denial::Lasting;
                self.stale = true;
            }
            Denial::Recent(_) | Denial::Lasting => {}
        }
    }

    /// Empties a collection of a deleted namespace. It stays denied, because the namespace may be created again.
    pub(in crate::kubernetes) fn mark_namespace_deleted(&mut self, collection: &Collection, round: u64) {
        self.listed(collection, round, &BTreeSet::new());
        self.denied.insert(collection.clone(), Denial::Deleted);
    }

    /// Whether a round need not wait for a collection.
    pub(super) fn has_lasting_denial(&self, collection: &Collection) -> bool {
        self.denied.get(collection) == Some(&Denial::Lasting)
    }

    /// Whether an object is left out with its namespace. The kinds that are read everywhere are not, and neither are
    /// Secrets and ConfigMaps, which a class may need.
    pub(super) fn is_left_out(&self, object: &ObjectRef) -> bool {
        self.unread.contains(&object.namespace)
            && !object.kind.is_read_in_all_namespaces(self.scope.is_ambient)
            && !TARGETS.contains(&object.kind)
    }

    /// Lets the next batch have the unread namespaces that have no denial any more.
    pub(super) fn admit_readable_namespaces(&mut self) {
        if !self.unread.is_empty() {
            self.set_unread(&self.unread & &self.denied_namespaces());
        }
    }

    /// One finding for each namespace that is unread or has a lasting denial.
    pub(super) fn denial_findings(&self) -> Vec<Finding> {
        let finding = |namespace: &Arc<str>| {
            let effect = if self.unread.contains(namespace) {
                "its Gateways, routes and Ingresses are not served"
            } else if self.denied_in(namespace).any(|collection| self.has_lasting_denial(collection)) {
                "new and changed Gateways, routes and Ingresses there have no effect"
            } else {
                return None;
            };
            let denials = self.describe_denials(namespace);
            let message = format!("{denials}. Restore their Role and RoleBinding; until then, {effect}");
            Some(Finding::new(SOURCE_UNREADABLE, Severity::Error, message))
        };
        self.denied_namespaces().iter().filter_map(finding).collect()
    }

    fn set_unread(&mut self, namespaces: BTreeSet<Arc<str>>) {
        if self.unread != namespaces {
            self.view.set_unread(&namespaces);
            self.unread = namespaces;
            self.stale = true;
        }
    }

    /// The namespaces that have a denial and are not known to be deleted.
    fn denied_namespaces(&self) -> BTreeSet<Arc<str>> {
        let existing = self.denied.iter().filter(|(_, denial)| **denial != Denial::Deleted);
        existing.filter_map(|(collection, _)| collection.namespace.clone()).collect()
    }

    /// The denied collections of a namespace.
    pub(super) fn denied_in(&self, namespace: &str) -> impl Iterator<Item = &Collection> {
        self.denied.keys().filter(move |collection| collection.namespace.as_deref() == Some(namespace))
    }

    fn describe_denials(&self, namespace: &str) -> String {
        let resources = Vec::from_iter(self.denied_in(namespace).map(|it| it.kind.plural())).join(", ");
        format!("namespace {namespace} can't be read: the reconcilers lack the right to list and watch {resources}")
    }

    /// A queued class that has its parameters, or one of their ConfigMaps, in a namespace. Both can restrict the routes
    /// of all namespaces.
    fn class_with_parameters_in(&self, namespace: &str) -> Option<&ObjectRef> {
        let is_there = |parameters: ObjectRef| {
            let targets = self.changes.get(&parameters).into_iter().flatten().flat_map(|object| object.refers_to());
            let mut maps = targets.filter(|target| target.kind == ObjectKind::ConfigMap);
            *parameters.namespace == *namespace || maps.any(|map| *map.namespace == *namespace)
        };
        let class = self.changes.values().flatten().find(|object| parameters_of_class(object).is_some_and(is_there))?;
        Some(&class.meta.object)
    }
}
